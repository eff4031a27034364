//! Connects a log to its recovery, and repeats the attempts of that until one ends.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{LeaderEpoch, Locked, Now, Offset, SortedSet};
use bytes::Bytes;
use io_api::{FileEffect, FileOutcome, IoError, IoErrorKind, IoResult};

use super::{Attempt, Inputs, Learned, Mode, Recovered, Replication, Stop};
use crate::config::{Checkpoints, LogParams};
use crate::procedure::{Files, Procedure};
use crate::restart::RestartPoint;
use crate::set_aside::SetAsideFiles;
use crate::step::{LogEffects, LogStep, Step};

#[derive(Debug)]
pub(crate) struct Recovery {
    procedure: Procedure<LogStep, IoResult<Progress>>,
    inputs: Arc<Locked<Inputs>>,
    mode: Mode,
}

#[derive(Debug)]
pub(crate) enum Progress {
    Pending,
    Done(Box<Recovered>),
    /// The log has files that must not be changed.
    Unreadable(String),
    /// The directory belonged to another topic, and was renamed.
    Stray,
    /// The disk is full, and [`Recovery::retry`] must follow. The error is reported once.
    NoSpace(Option<IoError>),
}

/// What every attempt starts from.
struct Request {
    params: LogParams,
    mode: Mode,
    found: Checkpoints,
    restart: Option<Box<RestartPoint>>,
    inputs: Arc<Locked<Inputs>>,
}

impl Recovery {
    pub(crate) fn create(
        params: LogParams,
        log_start_offset: Offset,
        restart: Option<Box<RestartPoint>>,
        out: &mut LogEffects,
    ) -> Self {
        let found = Checkpoints { log_start_offset, ..Checkpoints::default() };
        Self::start(params, Mode::Create, found, restart, out)
    }

    pub(crate) fn open(params: LogParams, found: Checkpoints, out: &mut LogEffects) -> Self {
        Self::start(params, Mode::Open, found, None, out)
    }

    pub(crate) fn reload(
        params: LogParams,
        found: Checkpoints,
        restart: Option<Box<RestartPoint>>,
        out: &mut LogEffects,
    ) -> Self {
        Self::start(params, Mode::Reload, found, restart, out)
    }

    fn start(
        params: LogParams,
        mode: Mode,
        found: Checkpoints,
        restart: Option<Box<RestartPoint>>,
        out: &mut LogEffects,
    ) -> Self {
        let inputs = Arc::<Locked<Inputs>>::default();
        inputs.with(|it| it.replication.is_replicated = params.config.is_replicated);
        let request = Request { params, mode, found, restart, inputs: Arc::clone(&inputs) };
        let body = |files| async move { request.repeat_attempts(&files).await };
        let procedure = Procedure::start(|tag| LogStep(Step::Recovery(tag)), body, out);
        Self { procedure, inputs, mode }
    }

    pub(crate) fn set_replicated(&mut self, is_replicated: bool, epoch: LeaderEpoch) {
        let is_sole_replica = !is_replicated && !self.is_reload();
        let epoch = is_replicated.then_some(epoch);
        let replication = Replication { is_replicated, is_sole_replica, epoch };
        self.inputs.with(|it| it.replication = replication);
    }

    pub(crate) fn set_corrupt_aside(&mut self, files: SetAsideFiles, high_watermark: Offset) {
        self.inputs.with(|it| it.set_aside = Some((files, high_watermark)));
    }

    pub(crate) fn use_summary(&mut self, stored: Bytes) {
        self.inputs.with(|it| it.summary = Some(stored));
    }

    /// Takes an outcome and issues the next effects. After an error the log cannot open.
    pub(crate) fn on_file(
        &mut self,
        now: Now,
        tag: usize,
        outcome: FileOutcome,
        out: &mut LogEffects,
    ) -> IoResult<Progress> {
        let was_waiting = self.waits_for_space();
        self.inputs.with(|it| it.now = Some(now));
        if let Some(result) = self.procedure.on_file(tag, outcome, out) {
            return result;
        }
        match self.procedure.error() {
            None => Ok(Progress::Pending),
            Some(cause) if cause.kind == IoErrorKind::NoSpace => {
                Ok(Progress::NoSpace((!was_waiting).then_some(cause)))
            }
            Some(cause) => Err(cause),
        }
    }

    /// Starts over if the disk was full. The log's retry timer also fires for other reasons.
    pub(crate) fn retry(&mut self, out: &mut LogEffects) {
        if self.is_stalled() {
            self.procedure.resume(out);
        }
    }

    /// Whether a full disk has refused an effect. Others of its group may still be in flight.
    pub(crate) fn waits_for_space(&self) -> bool {
        self.procedure.error().is_some()
    }

    /// Whether it waits for disk space, with no effect in flight.
    pub(crate) fn is_stalled(&self) -> bool {
        self.procedure.is_paused()
    }

    pub(crate) fn is_reload(&self) -> bool {
        self.mode == Mode::Reload
    }

    #[cfg(test)]
    pub(super) fn queued_bytes(&self) -> usize {
        size_of::<Self>() + size_of::<Inputs>() + self.procedure.state_bytes()
    }
}

impl Request {
    async fn repeat_attempts(&self, files: &Files) -> IoResult<Progress> {
        let mut learned = Learned::default();
        loop {
            match self.attempt(files, &mut learned).await {
                Ok(recovered) => return Ok(Progress::Done(recovered)),
                Err(Stop::Unreadable(message)) => return Ok(Progress::Unreadable(message)),
                Err(Stop::Stray) => return Ok(Progress::Stray),
                Err(Stop::StartOver) => {}
                Err(Stop::Io(cause)) => {
                    files.wait_for_space(cause).await?;
                    learned = Learned { misplaced: learned.misplaced, ..Learned::default() };
                }
            }
        }
    }

    async fn attempt(&self, files: &Files, learned: &mut Learned) -> Result<Box<Recovered>, Stop> {
        let directory = &self.params.directory;
        if self.mode == Mode::Create {
            let path = directory.clone();
            files.one(FileEffect::MakeDirectory { token: (), path }).await.done()?;
        }
        // The directory of a new log may be left over from an earlier topic of the same name.
        let listing = files.list(directory).await?;
        // Thousands of logs can be queued for their first effect, so the rest is allocated now.
        let mut attempt = Box::new(Attempt::new(self, files, learned));
        Box::pin(attempt.run(listing)).await?;
        Ok(Box::new(attempt.into_recovered()))
    }
}

impl<'a> Attempt<'a> {
    fn new(request: &'a Request, files: &'a Files, learned: &'a mut Learned) -> Self {
        Self {
            files,
            params: &request.params,
            mode: request.mode,
            restart: request.restart.as_deref(),
            inputs: &request.inputs,
            learned,
            found: request.found,
            summary: None,
            has_metadata: false,
            has_epochs: false,
            epochs: Default::default(),
            epochs_text: Bytes::new(),
            epochs_changed: false,
            flips: Default::default(),
            rebuild: Default::default(),
            checkpoints: Default::default(),
            waiting: VecDeque::new(),
            segments: Vec::new(),
            last: Default::default(),
            recovers_from: Offset(0),
            recovered: Vec::new(),
            deleted_files: Vec::new(),
            leftovers: Vec::new(),
            kept_start: None,
            has_deleted_start: false,
            findings: SortedSet::new(),
            record: Default::default(),
            shortened: SortedSet::new(),
        }
    }
}
