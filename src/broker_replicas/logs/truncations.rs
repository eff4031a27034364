//! Truncations that wait until the checkpoints of their logs are lowered.
//!
//! A truncated log reuses offsets. If it crashed with the old checkpoints, recovery would delete
//! the new records below the old log start offset, and trust those below the old recovery point.
//!
//! A truncation of committed records waits twice: the high watermark is lowered only after they are
//! set aside, and before the log takes new records.

use base::{Offset, Token};

use super::log_set::LogSet;
use super::managed_log::Extent;
use crate::context::Context;

#[derive(Debug)]
pub(super) struct Truncation {
    pub(super) token: Token,
    pub(super) offset: Offset,
    pub(super) extent: Extent,
}

impl Truncation {
    /// Does nothing if the log was deleted, closed or taken offline meanwhile.
    pub(super) fn run(self, cx: &mut Context<'_>, logs: &mut LogSet) {
        if logs.get(self.token).is_some_and(|log| log.is_open()) {
            let log = &mut logs[self.token];
            let files = cx.setup.shared.set_aside.for_topic(log.key().topic, cx.expiry_guard());
            if let Some(end) = log.committed_end() {
                log.set_truncated_aside(self.offset..end, files);
            } else if !matches!(self.extent, Extent::Restart(_))
                && self.offset < log.unconfirmed_end()
            {
                let offsets = self.offset..log.unconfirmed_end();
                log.set_truncated_aside(offsets, files.for_unconfirmed());
            }
            logs.run(cx, self.token, |log, now, effects, events| match self.extent {
                Extent::Full => log.truncate_fully_and_start_at(now, self.offset, effects, events),
                Extent::Restart(point) => log.restart_at(now, *point, effects, events),
                Extent::Tail => log.truncate_to(now, self.offset, effects, events),
            });
        }
    }
}

/// The part of a truncation that waits for a checkpoint.
#[derive(Debug)]
pub(super) enum Deferred {
    Start(Truncation),
    Finish(Token),
}

impl Deferred {
    pub(super) fn run(self, cx: &mut Context<'_>, logs: &mut LogSet) {
        match self {
            Self::Start(truncation) => truncation.run(cx, logs),
            Self::Finish(token) if logs.get(token).is_some() => {
                logs.run(cx, token, |log, _, effects, _| log.finish_truncation(effects));
            }
            Self::Finish(_) => {}
        }
    }
}

/// At most one truncation per log. One checkpoint is requested at a time and serves many.
#[derive(Debug, Default)]
pub(super) struct Truncations {
    /// Those that the requested checkpoint covers.
    requested: Vec<Deferred>,
    next: Vec<Deferred>,
}

impl Truncations {
    /// Returns whether a checkpoint must be requested.
    pub(super) fn defer(&mut self, truncation: Deferred) -> bool {
        let is_first = self.requested.is_empty();
        if is_first { &mut self.requested } else { &mut self.next }.push(truncation);
        is_first
    }

    /// Starts the covered truncations. Returns whether another checkpoint must be requested.
    pub(super) fn on_checkpointed(&mut self, cx: &mut Context<'_>, logs: &mut LogSet) -> bool {
        let covered = std::mem::replace(&mut self.requested, std::mem::take(&mut self.next));
        covered.into_iter().for_each(|truncation| truncation.run(cx, logs));
        !self.requested.is_empty()
    }
}
