//! The owner of every produced batch that has reached this shard, but not yet its log.
//!
//! A batch passes these stages in order, and normally waits in none.
//!
//! | Stage | The batch waits for | Its replica may leave the shard | If the replica stops leading |
//! |---|---|---|---|
//! | `diversion` | a move between shards | yes, and the batch follows | it is judged later |
//! | `backlog` | its share of a turn | no | it is judged later |
//! | `held` | the image in which this broker leads | no | the latest image decides |
//! | `verifier` | its transaction coordinator | no | it is refused |
//! | `appender` | the log, the disk or its validation | no | it is refused |
//!
//! The role of the replica is first checked after the backlog. Until then, a batch is like one that
//! is still in the network.

use base::{Instant, Token};
use protocol::ErrorCode;

use super::append::LeaderAppender;
use super::append_backlog::AppendBacklog;
use super::diversion::Diversion;
use super::held_batches::HeldBatches;
use super::produce_purgatory::ProducePurgatory;
use super::verifier::Verifier;
use crate::context::Context;
use crate::logs::LogSet;
use crate::setup::Setup;

/// The methods that concern a partition name every field, so that a new stage needs a decision in
/// each of them.
#[derive(Debug)]
pub(super) struct WaitingBatches {
    pub(super) diversion: Diversion,
    pub(super) backlog: AppendBacklog,
    pub(super) held: HeldBatches,
    pub(super) verifier: Verifier,
    pub(super) appender: LeaderAppender,
}

/// What the batches of a partition wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    /// This shard's turns or its disk. Every new batch of the partition would wait behind them.
    Queue,
    /// A transaction coordinator, or a change of metadata.
    Decision,
}

impl WaitingBatches {
    pub(super) fn new(setup: &Setup) -> Self {
        Self {
            diversion: Diversion::default(),
            backlog: AppendBacklog::default(),
            held: HeldBatches::default(),
            verifier: Verifier::new(setup.tuning),
            appender: LeaderAppender::new(setup),
        }
    }

    /// Whether the partition has batches that would stay behind if its replica left the shard.
    pub(super) fn holds(&self, logs: &LogSet, token: Token) -> Option<Wait> {
        let Self { diversion: _, backlog, held, verifier, appender } = self;
        let key = logs[token].key();
        if backlog.contains(key) || appender.has_queue(token) {
            return Some(Wait::Queue);
        }
        (held.contains(key) || verifier.holds_batches(token)).then_some(Wait::Decision)
    }

    /// Refuses the batches of a replica that takes no more writes.
    pub(super) fn reject(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        purgatory: &mut ProducePurgatory,
        token: Token,
        error: ErrorCode,
    ) {
        let Self { diversion: _, backlog: _, held, verifier, appender } = self;
        for slot in [appender.discard(logs, token), verifier.discard(token)].concat() {
            purgatory.reject(cx, slot, error);
        }
        // The cause can be a change from an image that precedes this broker's election.
        for batch in held.take(logs[token].key()) {
            held.hold_or_reject(cx, purgatory, batch, error);
        }
    }

    /// Whether the next turn has work even if no event arrives.
    #[inline]
    pub(super) fn has_work(&self) -> bool {
        self.appender.has_work() || !self.backlog.is_empty() || self.verifier.has_requests()
    }

    #[inline]
    pub(super) fn next_timer(&self) -> Option<Instant> {
        Instant::earliest([self.verifier.next_timer(), self.appender.next_timer()])
    }
}
