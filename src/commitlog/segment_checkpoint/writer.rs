//! Writes and removes the segment checkpoints of an open log.

use base::Offset;
use bytes::Bytes;
use io_api::{FileEffect, FileRef, IoErrorKind, IoResult};

use super::CheckpointName;
use crate::names;
use crate::segments::Segments;
use crate::step::{LogEffects, LogStep, Step};

const STEP: LogStep = LogStep(Step::Checkpoint);
const INDEXES: [&str; 3] = [names::INDEX, names::TIME_INDEX, names::TRANSACTION_INDEX];

/// The entries in the files of [`INDEXES`].
pub(crate) type StoredEntries = [u32; 3];

#[derive(Debug, Default)]
pub(crate) struct CheckpointWriter {
    /// In offset order.
    files: Vec<CheckpointName>,
    /// Files that may exist, or return after a power loss.
    obsolete: Vec<CheckpointName>,
    /// The segment of the last checkpoint that was written, and the entries that it has synced.
    synced: (Offset, StoredEntries),
    work: Option<Box<Work>>,
}

/// A checkpoint whose batches and index entries are not durable yet.
#[derive(Debug)]
pub(crate) struct Draft {
    pub(crate) name: CheckpointName,
    pub(crate) segment: Offset,
    pub(crate) stored: StoredEntries,
    pub(crate) content: Bytes,
}

#[derive(Debug)]
struct Work {
    stage: Stage,
    outstanding: usize,
    /// Whether the disk was full, or a file was missing.
    is_refused: bool,
    /// Whether [`CheckpointWriter::take_sync`] has returned the draft's offset.
    is_sync_requested: bool,
    /// Without one, the work only removes the obsolete files.
    draft: Option<Draft>,
}

/// The stages follow in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The obsolete files are removed, and the indexes are synced.
    Preparing,
    /// No effect is in flight, until the log has synced its segment.
    AwaitingSegment,
    Writing,
    SyncingDirectory,
}

impl CheckpointWriter {
    pub(crate) fn new(files: Vec<CheckpointName>) -> Self {
        Self { files, ..Self::default() }
    }

    pub(crate) fn newest(&self) -> Option<CheckpointName> {
        self.files.last().copied()
    }

    /// The lowest offset of any file that a later start could find.
    pub(crate) fn lowest_offset(&self) -> Option<Offset> {
        self.files.iter().chain(&self.obsolete).map(|it| it.offset).min()
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.work.is_none()
    }

    pub(crate) fn is_in_flight(&self) -> bool {
        self.work.as_ref().is_some_and(|work| work.outstanding > 0)
    }

    /// The offset up to which the segment must be synced before [`Self::write`], if that is next.
    pub(crate) fn awaited_offset(&self) -> Option<Offset> {
        let work = self.work.as_ref().filter(|work| work.stage == Stage::AwaitingSegment)?;
        work.draft.as_ref().filter(|_| work.is_sync_requested).map(|draft| draft.name.offset)
    }

    /// Begins a checkpoint. One earlier checkpoint stays, for a truncation below the new one: the
    /// newest that is `committed`, or else the oldest.
    pub(crate) fn start(
        &mut self,
        draft: Draft,
        committed: Offset,
        segments: &Segments,
        out: &mut LogEffects,
    ) {
        assert!(self.is_idle(), "a log writes one checkpoint at a time");
        if !self.obsolete.is_empty() {
            // Each refused attempt would add another.
            return self.remove_obsolete(segments, out);
        }
        let kept = self.files.iter().rfind(|it| it.offset <= committed).or(self.files.first());
        let (kept, before) = (kept.copied(), out.len());
        self.obsolete.extend(self.files.extract_if(.., |it| Some(*it) != kept));
        let synced = if self.synced.0 == draft.segment { self.synced.1 } else { [0; 3] };
        for ((extension, stored), synced) in INDEXES.into_iter().zip(draft.stored).zip(synced) {
            if stored > synced {
                let file = segments.file(segments.len() - 1, extension);
                out.push(FileEffect::Sync { token: LogStep(Step::CheckpointIndex), file });
            }
        }
        self.prepare(Some(draft), out.len() - before, segments, out);
    }

    /// Returns the offset to sync, once, when `is_ready` holds for its segment and file position.
    pub(crate) fn take_sync(&mut self, is_ready: impl Fn((Offset, u32)) -> bool) -> Option<Offset> {
        let work = self.work.as_mut().filter(|work| !work.is_sync_requested)?;
        let draft = work.draft.as_ref().filter(|it| is_ready((it.segment, it.name.position)))?;
        work.is_sync_requested = true;
        Some(draft.name.offset)
    }

    /// Writes the file, now that the segment is synced.
    pub(crate) fn write(&mut self, segments: &Segments, out: &mut LogEffects) {
        let work = self.work.as_mut().expect("a checkpoint awaits its segment");
        let Draft { name, segment, stored, content } = work.draft.take().expect("it has a draft");
        let file = FileRef::new(name.path(segments.directory()));
        let parts = vec![content];
        out.push(FileEffect::Write { token: STEP, file: file.clone(), position: 0, parts });
        out.push(FileEffect::Sync { token: STEP, file });
        (work.stage, work.outstanding) = (Stage::Writing, 2);
        self.synced = (segment, stored);
        self.files.push(name);
    }

    /// Drops a checkpoint that is not being written yet.
    pub(crate) fn cancel(&mut self) {
        self.work.take_if(|work| work.stage == Stage::AwaitingSegment);
        self.work.iter_mut().for_each(|work| work.draft = None);
    }

    /// Marks checkpoints for [`Self::remove_obsolete`]. Returns whether nothing is left to remove.
    pub(crate) fn retire(&mut self, is_obsolete: impl Fn(Offset) -> bool) -> bool {
        assert!(self.is_idle(), "running work knows every obsolete checkpoint");
        self.obsolete.extend(self.files.extract_if(.., |it| is_obsolete(it.offset)));
        self.obsolete.is_empty()
    }

    pub(crate) fn remove_obsolete(&mut self, segments: &Segments, out: &mut LogEffects) {
        if self.is_idle() && !self.obsolete.is_empty() {
            self.prepare(None, 0, segments, out);
        }
    }

    /// Takes an outcome. Returns whether the work has ended because an effect was refused.
    pub(crate) fn on_done(
        &mut self,
        segments: &Segments,
        result: IoResult<()>,
        out: &mut LogEffects,
    ) -> IoResult<bool> {
        let work = self.work.as_mut().expect("a checkpoint has an effect in flight");
        match result {
            Err(it) if matches!(it.kind, IoErrorKind::NoSpace | IoErrorKind::NotFound) => {
                work.is_refused = true;
            }
            result => result?,
        }
        work.outstanding -= 1;
        match work.stage {
            _ if work.outstanding > 0 => {}
            stage if work.is_refused => {
                self.obsolete.extend(self.files.pop_if(|_| stage == Stage::Writing));
                self.work = None;
                return Ok(true);
            }
            Stage::Preparing if work.draft.is_some() => work.stage = Stage::AwaitingSegment,
            Stage::Preparing | Stage::AwaitingSegment | Stage::Writing => {
                let directory = segments.directory().into();
                out.push(FileEffect::SyncDirectory { token: STEP, directory });
                (work.stage, work.outstanding) = (Stage::SyncingDirectory, 1);
            }
            Stage::SyncingDirectory => (self.obsolete, self.work) = (Vec::new(), None),
        }
        Ok(false)
    }

    fn prepare(
        &mut self,
        draft: Option<Draft>,
        syncs: usize,
        segments: &Segments,
        out: &mut LogEffects,
    ) {
        for name in &self.obsolete {
            let path = name.path(segments.directory());
            out.push(FileEffect::Remove { token: STEP, path, files: Vec::new() });
        }
        let outstanding = syncs + self.obsolete.len();
        let stage = if outstanding == 0 { Stage::AwaitingSegment } else { Stage::Preparing };
        let work = Work { stage, outstanding, is_refused: false, is_sync_requested: false, draft };
        self.work = Some(Box::new(work));
    }
}
