//! Deletes a whole log: renames its directory, and removes it after `file.delete.delay.ms`.
//!
//! The new name can need space. If a full disk refuses it, the segments are unlinked until it fits:
//! the newest first, and each durably, so that a crash leaves a prefix of the log.

use std::path::{Path, PathBuf};

use base::{Duration, Instant, Now};
use io_api::{FileEffect, FileRef, IoErrorKind, IoResult};

use crate::deleter::SegmentDeleter;
use crate::segments::Segments;
use crate::step::{LogEffects, LogStep, RETRY_BACKOFF, Step, ignore_missing};

const STEP: LogStep = LogStep(Step::DeleteLog);

#[derive(Debug)]
pub(crate) struct Deletion {
    /// The new path of the directory.
    path: PathBuf,
    stage: Stage,
    /// How many of the newest segments were unlinked to make room for the rename.
    unlinked: usize,
    has_failed_before: bool,
    /// Whether the disk needs the space at once.
    is_urgent: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Effects are still in flight. A late one could hit the files of a new log of the same name.
    Draining,
    Renaming,
    UnlinkingSegment,
    SyncingUnlink,
    Scheduled(Instant),
    /// The rename must be durable before any file is unlinked. Otherwise a power loss could restore
    /// the old name without `partition.metadata`, and the next topic of that name would adopt it.
    SyncingParent,
    Unlinking,
}

pub(crate) enum DeletionProgress {
    Pending,
    /// The disk is full, and [`Deletion::rename`] must be called again.
    Postponed,
    Renamed,
    Done,
}

impl Deletion {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self {
            path,
            stage: Stage::Draining,
            unlinked: 0,
            has_failed_before: false,
            is_urgent: false,
        }
    }

    /// For a directory that already has the name of a deleted log.
    pub(crate) fn scheduled(path: PathBuf, due: Instant) -> Self {
        Self { stage: Stage::Scheduled(due), ..Self::new(path) }
    }

    pub(crate) fn due(&self) -> Option<Instant> {
        if let Stage::Scheduled(due) = self.stage { Some(due) } else { None }
    }

    /// Whether [`Self::due`] is the end of a backoff.
    pub(crate) fn has_failed_before(&self) -> bool {
        self.has_failed_before
    }

    /// Renames the directory, unless that has started. The log must have no effect in flight.
    pub(crate) fn rename(
        &mut self,
        segments: &Segments,
        deleter: &mut SegmentDeleter,
        out: &mut LogEffects,
    ) {
        if self.stage == Stage::Draining {
            self.stage = self.start_rename(segments, deleter.take_files(), out);
        }
    }

    fn start_rename(
        &self,
        segments: &Segments,
        deleted_files: impl IntoIterator<Item = FileRef>,
        out: &mut LogEffects,
    ) -> Stage {
        let files = segments.log_files().chain(deleted_files).collect();
        let (from, to) = (segments.directory().into(), self.path.clone());
        out.push(FileEffect::Rename { token: STEP, from, to, files });
        Stage::Renaming
    }

    pub(crate) fn unlink_if_due(&mut self, due_by: Instant, is_urgent: bool, out: &mut LogEffects) {
        if self.due().is_some_and(|due| due <= due_by) {
            (self.stage, self.is_urgent) = (Stage::SyncingParent, is_urgent);
            let directory = self.path.parent().map(Path::to_path_buf).unwrap_or_default();
            out.push(FileEffect::SyncDirectory { token: STEP, directory });
        }
    }

    pub(crate) fn on_done(
        &mut self,
        now: Now,
        delay: Duration,
        segments: &Segments,
        result: IoResult<()>,
        out: &mut LogEffects,
    ) -> IoResult<DeletionProgress> {
        let is_refused = match ignore_missing(result) {
            Err(cause) if cause.kind == IoErrorKind::NoSpace => {
                let partition = segments.partition();
                tracing::warn!(%partition, %cause, "log deletion failed; retrying");
                true
            }
            result => result.map(|()| false)?,
        };
        let (stage, progress) = match self.stage {
            Stage::Draining | Stage::Scheduled(_) => {
                unreachable!("no deletion effect is in flight")
            }
            Stage::Renaming if is_refused && self.unlinked < segments.len() => {
                let file = segments.log_of(&segments[segments.len() - 1 - self.unlinked]);
                file.revoke();
                let path = file.path().to_path_buf();
                out.push(FileEffect::Remove { token: STEP, path, files: vec![file] });
                (Stage::UnlinkingSegment, DeletionProgress::Pending)
            }
            Stage::Renaming | Stage::UnlinkingSegment | Stage::SyncingUnlink if is_refused => {
                (Stage::Draining, DeletionProgress::Postponed)
            }
            Stage::UnlinkingSegment => {
                let directory = segments.directory().into();
                out.push(FileEffect::SyncDirectory { token: STEP, directory });
                (Stage::SyncingUnlink, DeletionProgress::Pending)
            }
            Stage::SyncingUnlink => {
                self.unlinked += 1;
                (self.start_rename(segments, [], out), DeletionProgress::Pending)
            }
            Stage::Renaming => (Stage::Scheduled(now.mono + delay), DeletionProgress::Renamed),
            _ if is_refused => {
                self.has_failed_before = true;
                (Stage::Scheduled(now.mono + RETRY_BACKOFF), DeletionProgress::Pending)
            }
            Stage::SyncingParent => {
                let (path, files) = (self.path.clone(), segments.log_files().collect());
                out.push(match self.is_urgent {
                    true => FileEffect::Remove { token: STEP, path, files },
                    false => FileEffect::Discard { token: STEP, path, files },
                });
                (Stage::Unlinking, DeletionProgress::Pending)
            }
            Stage::Unlinking => (Stage::Unlinking, DeletionProgress::Done),
        };
        self.stage = stage;
        Ok(progress)
    }
}
