//! Truncates the end of a log on disk. The log is reloaded afterwards.
//!
//! Segments are deleted newest first, each durably before the next, and only then is the last
//! remaining one truncated. A power loss therefore leaves no gap, and cannot bring old batches back
//! after new ones.
//!
//! A log with remote records keeps its first segment, because nothing else records where they end.
//! If no batch of it remains, an empty file atomically replaces it.

use api::{FileEffect, FileRef};
use base::{Duration, Now, Offset};

use crate::deleter::SegmentDeleter;
use crate::names;
use crate::searcher::Searcher;
use crate::segment::{Segment, mark_file_deleted};
use crate::segments::Segments;
use crate::step::{LogEffects, LogStep, Step};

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
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    RenamingFiles {
        outstanding: usize,
    },
    /// The renames of one segment become durable. This is also the initial stage.
    SyncingRenames,
    RecreatingSegment {
        outstanding: usize,
    },
    /// The empty file that replaces the first segment is created and synced.
    CreatingReplacement {
        outstanding: usize,
    },
    TruncatingSegment,
    SyncingSegment,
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

impl Truncation {
    /// Removes the segments from the log. [`Self::advance`] starts on their files.
    pub(crate) fn new(segments: &mut Segments, plan: TruncationPlan) -> Self {
        let TruncationPlan { offset, keep, position } = plan;
        tracing::info!(partition = %segments.partition(), %offset, keep, "truncating log");
        let removed = segments.split_off(keep, offset);
        let emptied = removed.first().map(|it| it.base).filter(|base| keep > 0 && *base <= offset);
        Self { stage: Stage::SyncingRenames, removed, position, emptied }
    }

    pub(crate) fn is_renaming_files(&self) -> bool {
        matches!(self.stage, Stage::RenamingFiles { .. })
    }

    /// Call it at the start and after each successful effect. Returns whether it has finished.
    pub(crate) fn advance(
        &mut self,
        now: Now,
        delete_delay: Duration,
        segments: &mut Segments,
        deleter: &mut SegmentDeleter,
        out: &mut LogEffects,
    ) -> bool {
        match &mut self.stage {
            Stage::RenamingFiles { outstanding }
            | Stage::RecreatingSegment { outstanding }
            | Stage::CreatingReplacement { outstanding }
                if *outstanding > 1 =>
            {
                *outstanding -= 1;
            }
            Stage::RenamingFiles { .. } | Stage::RecreatingSegment { .. } => {
                let is_last = !self.is_renaming_files();
                self.stage = if is_last { Stage::SyncingSegment } else { Stage::SyncingRenames };
                let directory = segments.directory().into();
                out.push(FileEffect::SyncDirectory { token: STEP, directory });
            }
            Stage::SyncingRenames if let Some(segment) = self.removed.pop() => {
                let files = segment.files(segments.directory(), self.emptied != Some(segment.base));
                let files: Vec<_> = files.into_iter().map(|(_, file)| file).collect();
                files.iter().for_each(|file| mark_file_deleted(file, STEP, out));
                self.stage = Stage::RenamingFiles { outstanding: files.len() };
                deleter.revoke_replaced_by(&files);
                deleter.schedule(now.mono + delete_delay, files);
            }
            Stage::SyncingRenames if let Some(base) = self.emptied => {
                let mut segment = Segment::empty(segments.directory(), base, now.wall_ms);
                let outstanding = segment.create_files(segments.directory(), STEP, out) as usize;
                self.stage = Stage::RecreatingSegment { outstanding };
                segments.push(segment);
            }
            Stage::SyncingRenames
                if self.position == 0 && segments.last().is_some_and(|it| it.bytes > 0) =>
            {
                let file = replacement(segments);
                out.push(FileEffect::Truncate { token: STEP, file: file.clone(), length: 0 });
                out.push(FileEffect::Sync { token: STEP, file });
                self.stage = Stage::CreatingReplacement { outstanding: 2 };
            }
            Stage::CreatingReplacement { .. } => {
                let empty =
                    Segment::empty(segments.directory(), segments.active().base, now.wall_ms);
                let (from, to) =
                    (replacement(segments).path().to_path_buf(), empty.log.path().to_path_buf());
                std::mem::replace(segments.active_mut(), empty).log.revoke();
                out.push(FileEffect::Rename { token: STEP, from, to, files: Vec::new() });
                self.stage = Stage::RecreatingSegment { outstanding: 1 };
            }
            Stage::SyncingRenames if !segments.is_empty() => {
                segments.active_mut().bytes = self.position;
                let (file, length) = (segments.active().log.clone(), u64::from(self.position));
                out.push(FileEffect::Truncate { token: STEP, file, length });
                self.stage = Stage::TruncatingSegment;
            }
            Stage::TruncatingSegment => {
                out.push(FileEffect::Sync { token: STEP, file: segments.active().log.clone() });
                self.stage = Stage::SyncingSegment;
            }
            Stage::SyncingRenames | Stage::SyncingSegment => return true,
        }
        false
    }
}

/// Recovery, also Kafka's, removes a leftover of this name.
fn replacement(segments: &Segments) -> FileRef {
    segments.file(segments.len() - 1, &[names::LOG, names::CLEANED].concat())
}
