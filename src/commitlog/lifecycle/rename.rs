//! Renames the directory of a log that moves between log directories.

use std::path::PathBuf;

use io_api::{FileEffect, IoErrorKind, IoResult};

use crate::deleter::SegmentDeleter;
use crate::segments::Segments;
use crate::step::{LogEffects, LogStep, Step};

const STEP: LogStep = LogStep(Step::Rename);

#[derive(Debug)]
pub(crate) struct Rename {
    to: PathBuf,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Not started, or refused by a full disk.
    Stalled,
    Renaming,
    SyncingParent,
    /// The log stays paused until its owner resumes it.
    Done,
}

pub(crate) enum RenameProgress {
    Pending,
    /// The disk is full, and [`Rename::start`] must be called again.
    Postponed,
    Done,
}

impl Rename {
    pub(crate) fn new(to: PathBuf) -> Self {
        Self { to, stage: Stage::Stalled }
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.stage == Stage::Stalled
    }

    pub(crate) fn is_done(&self) -> bool {
        self.stage == Stage::Done
    }

    /// Issues the rename, if it is stalled.
    pub(crate) fn start(
        &mut self,
        segments: &Segments,
        deleter: &SegmentDeleter,
        out: &mut LogEffects,
    ) {
        if self.is_stalled() {
            self.stage = Stage::Renaming;
            let files = segments.log_files().chain(deleter.files()).collect();
            let (from, to) = (segments.directory().into(), self.to.clone());
            out.push(FileEffect::Rename { token: STEP, from, to, files });
        }
    }

    pub(crate) fn on_done(
        &mut self,
        segments: &mut Segments,
        result: IoResult<()>,
        out: &mut LogEffects,
    ) -> IoResult<RenameProgress> {
        match (self.stage, result) {
            (Stage::Renaming, Err(cause)) if cause.kind == IoErrorKind::NoSpace => {
                let partition = segments.partition();
                tracing::warn!(%partition, %cause, "log rename failed; retrying");
                self.stage = Stage::Stalled;
                Ok(RenameProgress::Postponed)
            }
            (_, Err(cause)) => Err(cause),
            (Stage::Renaming, Ok(())) => {
                self.stage = Stage::SyncingParent;
                segments.set_directory(self.to.clone());
                let directory = self.to.parent().expect("a log is in a log directory").into();
                out.push(FileEffect::SyncDirectory { token: STEP, directory });
                Ok(RenameProgress::Pending)
            }
            (_, Ok(())) => {
                self.stage = Stage::Done;
                Ok(RenameProgress::Done)
            }
        }
    }
}
