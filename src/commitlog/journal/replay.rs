//! Replays the journals of a log directory before its logs are opened, and then removes them.
//!
//! The replay finds the markers, writes the entries that name one unless their bytes are known to
//! be durable, and syncs those segments. It can be interrupted and repeated at any point. An entry
//! that follows a lost one leaves a hole, at which recovery truncates the segment. Neither of the
//! two was acknowledged.

use std::collections::VecDeque;
use std::path::PathBuf;

use base::{SortedMap, SortedSet};
use bytes::Bytes;
use io_api::{FileEffect, FileOutcome, FileRef, IoError, IoErrorKind, IoResult, Tunable, Tuning};

use super::format::{MarkerId, PAGE_BYTES, journal_entries};
use super::targets::{Durable, MarkedSegment, marked_segments};
use crate::names;
use crate::procedure::{Files, Group, directory_sync, removal};

const EFFECTS_MAX: Tunable = Tunable::new("effects of a replay", 1, 64);
/// The entries of one read are joined into as few writes as possible.
const READ_PAGES: Tunable = Tunable::new("pages of a journal read", 1, 2048);

/// `logs` are the directories of the logs and future replicas. Returns the number of segments that
/// were written to. The removal of the journals must be made durable before a log is opened.
pub(crate) async fn replay_journals(
    files: &Files,
    journals: Vec<PathBuf>,
    logs: Vec<PathBuf>,
    tuning: Tuning,
) -> IoResult<usize> {
    let mut replay =
        Replay { files, tuning, segments: SortedMap::new(), changed: SortedSet::new() };
    replay.find_marked_segments(logs).await?;
    if !replay.segments.is_empty() {
        for journal in &journals {
            replay.write_entries(&FileRef::new(journal)).await?;
        }
    }
    replay.sync_changed_segments().await?;
    replay.run(journals.into_iter().map(removal).collect(), |_, outcome| outcome.done()).await?;
    Ok(replay.changed.len())
}

#[derive(Debug)]
struct Replay<'a> {
    files: &'a Files,
    tuning: Tuning,
    /// An id has several segments if someone has copied the directory of a log.
    segments: SortedMap<MarkerId, Vec<Target>>,
    changed: SortedSet<MarkerId>,
}

/// An unsealed segment that entries may be written to.
#[derive(Debug)]
struct Target {
    file: FileRef,
    /// The bytes below this position are durable in the segment itself.
    durable_to: u32,
}

impl Replay<'_> {
    async fn find_marked_segments(&mut self, logs: Vec<PathBuf>) -> IoResult<()> {
        let mut segments = SortedMap::<_, Vec<_>>::new();
        let lists = logs.iter().map(|it| FileEffect::List { token: (), directory: it.clone() });
        let take = |index: usize, outcome: FileOutcome| {
            for MarkedSegment { marker, base, durable } in marked_segments(&outcome.listed()?) {
                if let Durable::Below(durable_to) = durable {
                    let file = FileRef::new(names::segment_file(&logs[index], base, names::LOG));
                    segments.entry(marker).or_default().push(Target { file, durable_to });
                }
            }
            Ok(())
        };
        self.run(lists.collect(), take).await?;
        self.segments = segments;
        Ok(())
    }

    /// Reads a journal piece by piece, and writes the entries of each piece to their segments.
    async fn write_entries(&mut self, journal: &FileRef) -> IoResult<()> {
        let (mut position, length) = (0, READ_PAGES.count(self.tuning) * PAGE_BYTES);
        loop {
            let content = match self.files.read(journal, position, length as u32).await {
                Ok(content) => content,
                Err(cause) => {
                    self.files.wait_for_space(cause).await?;
                    continue;
                }
            };
            let (is_last, writes) = (content.len() != length, self.join_entries(content));
            self.run(writes, |_, outcome| outcome.done()).await?;
            if is_last {
                return Ok(());
            }
            position += length as u64;
        }
    }

    /// The writes for the entries in `content` whose bytes a segment may lack.
    fn join_entries(&mut self, content: Bytes) -> Group {
        let entries = journal_entries(&content).filter(|entry| {
            let end = entry.position as usize + entry.bytes.len();
            let mut targets = self.segments.get(&entry.marker).into_iter().flatten();
            targets.any(|target| end > target.durable_to as usize)
        });
        let (mut entries, mut writes) = (Vec::from_iter(entries), Group::new());
        entries.sort_unstable_by_key(|entry| (entry.marker, entry.position));
        let runs = entries.chunk_by(|entry, next| {
            entry.marker == next.marker
                && entry.position as usize + entry.bytes.len() == next.position as usize
        });
        for run in runs {
            let (marker, start) = (run[0].marker, run[0].position);
            let bytes = Bytes::from(Vec::from_iter(run.iter().map(|it| it.bytes)).concat());
            writes.extend(self.segments[&marker].iter().filter_map(|it| it.write(start, &bytes)));
            self.changed.insert(marker);
        }
        writes
    }

    async fn sync_changed_segments(&self) -> IoResult<()> {
        let mut syncs = Group::new();
        for Target { file, .. } in self.changed.iter().flat_map(|id| &self.segments[id]) {
            syncs.push(FileEffect::Sync { token: (), file: file.clone() });
            // A write creates a segment that is missing.
            syncs.push(directory_sync(file.path().parent().expect("a segment is in a directory")));
        }
        // A failed sync must not be repeated, whatever its cause.
        let as_fatal = |cause| IoError { kind: IoErrorKind::Other, ..cause };
        self.run(syncs, |_, outcome| outcome.done().map_err(as_fatal)).await
    }

    /// Runs a limited number of `effects` at a time, and gives `take` the index and the outcome of
    /// each. If a full disk refuses some, it waits for space and repeats them.
    async fn run(
        &self,
        effects: Group,
        mut take: impl FnMut(usize, FileOutcome) -> IoResult<()>,
    ) -> IoResult<()> {
        let (mut waiting, mut refusal) = (VecDeque::from_iter(0..effects.len()), None);
        loop {
            if refusal.is_none() {
                let next = std::iter::from_fn(|| waiting.pop_front());
                self.files.fill(EFFECTS_MAX.count(self.tuning), next, |it| effects[it].clone());
            }
            let Some((index, outcome)) = self.files.next().await else {
                let Some(cause) = refusal.take() else { return Ok(()) };
                self.files.wait_for_space(cause).await?;
                continue;
            };
            match take(index, outcome) {
                Err(cause) if cause.kind == IoErrorKind::NoSpace => {
                    waiting.push_back(index);
                    refusal = Some(cause);
                }
                result => self.files.settle(result).await?,
            }
        }
    }
}

impl Target {
    /// Writes what the segment may lack of the `bytes` at `start`.
    fn write(&self, start: u32, bytes: &Bytes) -> Option<FileEffect<()>> {
        let position = start.max(self.durable_to);
        let skipped = Some((position - start) as usize).filter(|it| *it < bytes.len())?;
        let (file, parts) = (self.file.clone(), vec![bytes.slice(skipped..)]);
        Some(FileEffect::Write { token: (), file, position: position.into(), parts })
    }
}
