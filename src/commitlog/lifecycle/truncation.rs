//! Truncates the end of a log on disk. The log is reloaded afterwards.
//!
//! Segments are deleted newest first, each durably before the next, and only then is the last
//! remaining one truncated. A power loss therefore leaves no gap, and cannot bring old batches back
//! after new ones.
//!
//! A log with remote records keeps its first segment, because nothing else records where they end.
//! If no batch of it remains, an empty file atomically replaces it.
//!
//! A full disk can refuse any step. A file that it cannot rename is unlinked at once, and any other
//! step is repeated later.

use base::{Duration, Instant, Now, Offset};
use io_api::{FileEffect, FileRef, IoError, IoErrorKind, IoResult};

use crate::deleter::SegmentDeleter;
use crate::names;
use crate::searcher::Searcher;
use crate::segment::{Segment, mark_file_deleted};
use crate::segments::Segments;
use crate::set_aside::Piece;
use crate::step::{LogEffects, LogStep, Step, ignore_missing};

const STEP: LogStep = LogStep(Step::Truncate);

#[derive(Clone, Copy, Debug)]
pub(crate) struct TruncationTarget {
    pub(crate) offset: Offset,
    /// Whether every record is deleted, and the log restarts at `offset`.
    pub(crate) is_full: bool,
}

/// Keeps the oldest `keep` segments, the last of them up to `position`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TruncationPlan {
    pub(crate) offset: Offset,
    keep: usize,
    position: u32,
}

#[derive(Debug)]
pub(crate) struct Truncation {
    stage: Stage,
    /// The segments that remain to be deleted, newest last.
    removed: Vec<Segment>,
    position: u32,
    /// The base offset of the oldest removed segment, if an empty one replaces it. Its producer
    /// snapshot stays: a replay of compacted segments could not reproduce that state.
    emptied: Option<Offset>,
    /// The effects of the stage, each of which may be repeated.
    effects: LogEffects,
    outstanding: usize,
    /// The error if the disk had no space for one of them.
    refusal: Option<IoError>,
    /// Whether a step was refused, and no later one has succeeded.
    waits_for_space: bool,
    /// The base offset of the segment that [`Self::next_piece`] has returned last.
    offered: Option<Offset>,
}

/// What follows the outcome of an effect.
#[derive(Debug)]
pub(crate) enum TruncationProgress {
    Pending,
    /// [`Truncation::advance`] must follow.
    StageDone,
    /// [`Truncation::retry`] must follow after a pause.
    Postponed(IoError),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    RenamingFiles,
    /// The renames of one segment become durable. This is also the initial stage.
    SyncingRenames,
    RecreatingSegment,
    /// The empty file that replaces the first segment is created and synced.
    CreatingReplacement,
    TruncatingSegment,
    SyncingSegment,
    SyncingNewSegment,
    /// The files are complete, and the log is not reloaded yet.
    Done,
}

impl TruncationTarget {
    /// `None` if the file position of the offset must be looked up first.
    pub(crate) fn plan(self, segments: &Segments, searcher: &Searcher) -> Option<TruncationPlan> {
        let mut offset = self.offset;
        let containing = segments.index_containing(offset);
        let whole = |keep: usize| (keep, segments[..keep].last().map_or(0, |last| last.bytes));
        let (keep, position) = if self.is_full || offset <= segments[0].base {
            whole(0)
        } else if segments.is_empty_from(containing) {
            (containing + 1, 0)
        } else {
            match searcher.position_of(segments, offset).transpose()? {
                // The offset lies in the gap at the end of its segment.
                Ok((index, _)) if index > containing => whole(containing + 1),
                Ok((index, position)) if position > 0 => (index + 1, position),
                Ok((0, _)) => {
                    // The file is deleted, since an emptied one would be refilled.
                    offset = offset.min(segments.log_start_offset());
                    whole(0)
                }
                Ok((index, _)) => whole(index),
                Err(_) => whole(containing),
            }
        };
        let first = segments[0].base;
        if keep == 0 && !self.is_full && segments.log_start_offset() < first && first <= self.offset
        {
            return Some(TruncationPlan { offset: first, keep: 1, position: 0 });
        }
        Some(TruncationPlan { offset, keep, position })
    }
}

impl TruncationPlan {
    /// Every batch that ends below this offset stays, if any does.
    pub(crate) fn kept_end(self, segments: &Segments) -> Option<Offset> {
        let last = self.keep.checked_sub(1)?;
        let end = if self.position == 0 { segments[last].base } else { segments.end_of(last) };
        Some(end.min(self.offset))
    }
}

impl Truncation {
    /// Removes the segments from the log. [`Self::advance`] starts on their files.
    pub(crate) fn new(segments: &mut Segments, plan: TruncationPlan) -> Self {
        let TruncationPlan { offset, keep, position } = plan;
        tracing::info!(partition = %segments.partition(), %offset, keep, "truncating log");
        let removed = segments.split_off(keep, offset);
        debug_assert!(
            segments.last().is_none_or(|last| position <= last.bytes),
            "a truncation never extends a segment"
        );
        let emptied = removed.first().map(|it| it.base).filter(|base| keep > 0 && *base <= offset);
        Self {
            stage: Stage::SyncingRenames,
            removed,
            position,
            emptied,
            effects: Vec::new(),
            outstanding: 0,
            refusal: None,
            waits_for_space: false,
            offered: None,
        }
    }

    pub(crate) fn is_renaming_files(&self) -> bool {
        self.stage == Stage::RenamingFiles && !self.is_stalled()
    }

    pub(crate) fn waits_for_space(&self) -> bool {
        self.waits_for_space
    }

    /// Whether it waits for space and has no effect in flight.
    pub(crate) fn is_stalled(&self) -> bool {
        self.waits_for_space && self.outstanding == 0
    }

    pub(crate) fn is_done(&self) -> bool {
        self.stage == Stage::Done
    }

    /// The batches that [`Self::advance`] is about to remove. Each piece is returned once.
    pub(crate) fn next_piece(&mut self, segments: &Segments) -> Option<Piece> {
        let is_movable = !self.removed.is_empty();
        let segment = self.removed.last().or(segments.last())?;
        let (base, range) =
            (segment.base, if is_movable { 0 } else { self.position }..segment.bytes);
        let is_due = self.stage == Stage::SyncingRenames
            && !range.is_empty()
            && self.offered.replace(base) != Some(base);
        is_due.then(|| Piece { base, log: segments.log_of(segment), range, is_movable })
    }

    /// Takes the outcome of one effect.
    pub(crate) fn on_done(
        &mut self,
        result: IoResult<()>,
        out: &mut LogEffects,
    ) -> IoResult<TruncationProgress> {
        self.outstanding -= 1;
        match ignore_missing(result) {
            // After a failed sync, the kernel may have dropped the records that remain.
            Err(it) if it.kind == IoErrorKind::NoSpace && self.stage != Stage::SyncingSegment => {
                self.refusal = Some(it);
            }
            result => result?,
        }
        if self.outstanding > 0 {
            return Ok(TruncationProgress::Pending);
        }
        let Some(cause) = self.refusal.take() else {
            self.waits_for_space = false;
            return Ok(TruncationProgress::StageDone);
        };
        if self.is_renaming_files() && matches!(self.effects[0], FileEffect::Rename { .. }) {
            self.effects = self.effects.drain(..).filter_map(removal_instead_of).collect();
            self.send(out);
            return Ok(TruncationProgress::Pending);
        }
        self.waits_for_space = true;
        Ok(TruncationProgress::Postponed(cause))
    }

    /// Repeats the stage that the disk has refused, if there is one.
    pub(crate) fn retry(&mut self, out: &mut LogEffects) {
        if self.is_stalled() {
            self.send(out);
        }
    }

    /// Starts the first or the next stage. Returns whether the truncation has finished instead.
    pub(crate) fn advance(
        &mut self,
        now: Now,
        delete_delay: Duration,
        segments: &mut Segments,
        deleter: &mut SegmentDeleter,
        out: &mut LogEffects,
    ) -> bool {
        let mut effects = LogEffects::new();
        let has_finished =
            self.next_stage(now.mono + delete_delay, now, segments, deleter, &mut effects);
        self.effects = effects;
        self.send(out);
        has_finished
    }

    fn send(&mut self, out: &mut LogEffects) {
        self.outstanding = self.effects.len();
        out.extend(self.effects.iter().cloned());
    }

    fn next_stage(
        &mut self,
        unlink_at: Instant,
        now: Now,
        segments: &mut Segments,
        deleter: &mut SegmentDeleter,
        out: &mut LogEffects,
    ) -> bool {
        match self.stage {
            Stage::RenamingFiles | Stage::RecreatingSegment => {
                let is_last = self.stage == Stage::RecreatingSegment;
                self.stage = if is_last { Stage::SyncingNewSegment } else { Stage::SyncingRenames };
                let directory = segments.directory().into();
                out.push(FileEffect::SyncDirectory { token: STEP, directory });
            }
            Stage::SyncingRenames if let Some(segment) = self.removed.pop() => {
                let files = segment.files(segments.directory(), self.emptied != Some(segment.base));
                let mut files: Vec<_> = files.into_iter().map(|(_, file)| file).collect();
                // The `.log` may have been set aside.
                files.retain(|file| file.path().starts_with(segments.directory()));
                files.iter().for_each(|file| mark_file_deleted(file, STEP, out));
                self.stage = Stage::RenamingFiles;
                deleter.revoke_replaced_by(&files);
                deleter.schedule(unlink_at, files);
            }
            Stage::SyncingRenames if let Some(base) = self.emptied => {
                let mut segment = Segment::empty(base, now.wall_ms);
                segment.create_files(segments.directory(), STEP, out);
                self.stage = Stage::RecreatingSegment;
                segments.push(segment);
            }
            Stage::SyncingRenames
                if self.position == 0 && segments.last().is_some_and(|it| it.bytes > 0) =>
            {
                let file = replacement(segments);
                out.push(FileEffect::Truncate { token: STEP, file: file.clone(), length: 0 });
                out.push(FileEffect::Sync { token: STEP, file });
                self.stage = Stage::CreatingReplacement;
            }
            Stage::CreatingReplacement => {
                let empty = Segment::empty(segments.active().base, now.wall_ms);
                let (from, to) = (
                    replacement(segments).path().to_path_buf(),
                    segments.log_of(&empty).path().to_path_buf(),
                );
                std::mem::replace(segments.active_mut(), empty).revoke();
                out.push(FileEffect::Rename { token: STEP, from, to, files: Vec::new() });
                self.stage = Stage::RecreatingSegment;
            }
            Stage::SyncingRenames if !segments.is_empty() => {
                segments.active_mut().bytes = self.position;
                let (file, length) = (segments.log_of(segments.active()), u64::from(self.position));
                out.push(FileEffect::Truncate { token: STEP, file, length });
                self.stage = Stage::TruncatingSegment;
            }
            Stage::TruncatingSegment => {
                out.push(FileEffect::Sync {
                    token: STEP,
                    file: segments.log_of(segments.active()),
                });
                self.stage = Stage::SyncingSegment;
            }
            Stage::SyncingRenames
            | Stage::SyncingSegment
            | Stage::SyncingNewSegment
            | Stage::Done => self.stage = Stage::Done,
        }
        self.is_done()
    }
}

/// A cancelled truncation no longer tracks the paths of the segments that it has not reached.
impl Drop for Truncation {
    fn drop(&mut self) {
        self.removed.iter().for_each(Segment::revoke);
    }
}

/// The removal of a file whose rename has not succeeded.
fn removal_instead_of(rename: FileEffect<LogStep>) -> Option<FileEffect<LogStep>> {
    let FileEffect::Rename { token, from, files, .. } = rename else { return None };
    let is_refused = files.iter().any(|file| *file.path() == *from);
    is_refused.then(|| {
        files.iter().for_each(FileRef::revoke);
        FileEffect::Remove { token, path: from, files }
    })
}

/// Recovery, also Kafka's, removes a leftover of this name.
fn replacement(segments: &Segments) -> FileRef {
    segments.file(segments.len() - 1, &[names::LOG, names::CLEANED].concat())
}
