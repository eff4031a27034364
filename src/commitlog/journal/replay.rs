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
use io_api::{DirectoryEntry, FileEffect, FileOutcome, FileRef, IoErrorKind, IoResult};
use io_api::{ExpectedRead, IoError, ListedSizes, Tunable, Tuning};

use super::format::{MarkerId, PAGE_BYTES, journal_entries};
use super::targets::{Durable, MarkedSegment, marked_segments};
use crate::names;

const EFFECTS_MAX: Tunable = Tunable::new("effects of a replay", 1, 64);
/// The entries of one read are joined into as few writes as possible.
const READ_PAGES: Tunable = Tunable::new("pages of a journal read", 1, 2048);

/// The index of an effect among those of its stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReplayStep(usize);

#[derive(Debug)]
pub(crate) struct Replay {
    journals: Vec<PathBuf>,
    sizes: ListedSizes,
    tuning: Tuning,
    stage: Stage,
    /// The effects of the stage, and the indexes of those that have yet to start.
    effects: Vec<FileEffect<()>>,
    waiting: VecDeque<usize>,
    in_flight: usize,
    /// The error of a full disk. No effect starts until it is reported.
    refusal: Option<IoError>,
    /// An id has several segments if someone has copied the directory of a log.
    segments: SortedMap<MarkerId, Vec<Target>>,
    changed: SortedSet<MarkerId>,
    /// The index of a journal, and a position in it.
    next_read: (usize, u64),
    writes: Vec<FileEffect<()>>,
}

/// An unsealed segment that entries may be written to.
#[derive(Debug)]
struct Target {
    file: FileRef,
    /// The bytes below this position are durable in the segment itself.
    durable_to: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Listing,
    Reading,
    Writing,
    Syncing,
    Removing,
}

impl Replay {
    /// `logs` are the directories of the logs and future replicas.
    pub(crate) fn new(
        journals: Vec<PathBuf>,
        sizes: ListedSizes,
        logs: Vec<PathBuf>,
        tuning: Tuning,
    ) -> Self {
        let list = |directory| FileEffect::List { token: (), directory };
        Self {
            journals,
            sizes,
            tuning,
            stage: Stage::Listing,
            waiting: (0..logs.len()).collect(),
            effects: logs.into_iter().map(list).collect(),
            in_flight: 0,
            refusal: None,
            segments: SortedMap::new(),
            changed: SortedSet::new(),
            next_read: (0, 0),
            writes: Vec::new(),
        }
    }

    /// Starts further effects. Returns whether the replay has ended instead. The removal of the
    /// journals must then be made durable before a log is opened.
    pub(crate) fn advance(&mut self, mut submit: impl FnMut(FileEffect<ReplayStep>)) -> bool {
        while self.waiting.is_empty() && self.in_flight == 0 {
            let Some(next) = self.next_stage() else { return true };
            (self.stage, self.effects) = next;
            self.waiting = (0..self.effects.len()).collect();
        }
        while self.refusal.is_none()
            && self.in_flight < EFFECTS_MAX.count(self.tuning)
            && let Some(index) = self.waiting.pop_front()
        {
            self.in_flight += 1;
            submit(self.effects[index].clone().map(|()| ReplayStep(index)));
        }
        false
    }

    /// Takes an outcome. After [`IoErrorKind::NoSpace`], nothing is in flight, and
    /// [`Self::advance`] retries the refused effects.
    pub(crate) fn on_file(&mut self, step: ReplayStep, outcome: FileOutcome) -> IoResult<()> {
        self.in_flight -= 1;
        let result = match self.stage {
            Stage::Listing => outcome.listed().map(|entries| self.on_listed(step, &entries)),
            Stage::Reading => {
                let expected = self.sizes.observe(&self.effects[step.0]);
                ExpectedRead::check(expected, outcome).read().map(|content| self.on_read(&content))
            }
            // A failed sync must not be repeated, whatever its cause.
            Stage::Syncing => {
                outcome.done().map_err(|it| IoError { kind: IoErrorKind::Other, ..it })
            }
            Stage::Writing | Stage::Removing => outcome.done(),
        };
        match result {
            Err(cause) if cause.kind == IoErrorKind::NoSpace => {
                self.waiting.push_back(step.0);
                self.refusal = Some(cause);
            }
            result => result?,
        }
        self.refusal.take_if(|_| self.in_flight == 0).map_or(Ok(()), Err)
    }

    fn next_stage(&mut self) -> Option<(Stage, Vec<FileEffect<()>>)> {
        let (token, (journal, position)) = ((), self.next_read);
        let unread = self.journals.get(journal).filter(|_| !self.segments.is_empty());
        Some(match self.stage {
            Stage::Listing | Stage::Writing if let Some(path) = unread => {
                let (file, length) = (FileRef::new(path), self.read_bytes());
                let read = FileEffect::Read { token, file, position, length: length as u32 };
                (Stage::Reading, vec![read])
            }
            Stage::Reading => (Stage::Writing, std::mem::take(&mut self.writes)),
            Stage::Listing | Stage::Writing => (Stage::Syncing, self.syncs()),
            Stage::Syncing => {
                let remove = |path| FileEffect::Remove { token, path, files: Vec::new() };
                (Stage::Removing, self.journals.drain(..).map(remove).collect())
            }
            Stage::Removing => return None,
        })
    }

    /// The number of segments that were written to.
    pub(crate) fn replayed_segments(&self) -> usize {
        self.changed.len()
    }

    fn on_listed(&mut self, step: ReplayStep, entries: &[DirectoryEntry]) {
        let FileEffect::List { directory, .. } = &self.effects[step.0] else {
            unreachable!("the logs are being listed");
        };
        for MarkedSegment { marker, base, durable } in marked_segments(entries) {
            if let Durable::Below(durable_to) = durable {
                let file = FileRef::new(names::segment_file(directory, base, names::LOG));
                self.segments.entry(marker).or_default().push(Target { file, durable_to });
            }
        }
    }

    fn on_read(&mut self, content: &[u8]) {
        let (limit, (journal, position)) = (self.read_bytes(), self.next_read);
        self.next_read = match content.len() == limit {
            true => (journal, position + limit as u64),
            false => (journal + 1, 0),
        };
        let entries = journal_entries(content).filter(|entry| {
            let end = entry.position as usize + entry.bytes.len();
            let mut targets = self.segments.get(&entry.marker).into_iter().flatten();
            targets.any(|target| end > target.durable_to as usize)
        });
        let mut entries = Vec::from_iter(entries);
        entries.sort_unstable_by_key(|entry| (entry.marker, entry.position));
        let runs = entries.chunk_by(|entry, next| {
            entry.marker == next.marker
                && entry.position as usize + entry.bytes.len() == next.position as usize
        });
        for run in runs {
            let (marker, start) = (run[0].marker, run[0].position);
            let bytes = Bytes::from(Vec::from_iter(run.iter().map(|it| it.bytes)).concat());
            let writes = self.segments[&marker].iter().filter_map(|it| it.write(start, &bytes));
            self.writes.extend(writes);
            self.changed.insert(marker);
        }
    }

    /// The directories are synced because a write creates a segment that is missing.
    fn syncs(&self) -> Vec<FileEffect<()>> {
        let syncs = self.changed.iter().flat_map(|id| &self.segments[id]).flat_map(|target| {
            let (token, file) = ((), target.file.clone());
            let directory = file.path().parent().expect("a segment is in a directory").into();
            [FileEffect::Sync { token, file }, FileEffect::SyncDirectory { token, directory }]
        });
        syncs.collect()
    }

    fn read_bytes(&self) -> usize {
        READ_PAGES.count(self.tuning) * PAGE_BYTES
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
