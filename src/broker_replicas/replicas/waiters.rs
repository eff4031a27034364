//! Passes the progress and the results of a partition's appends to their waiters.

use base::{NodeId, Token};
use shard_messages::{AppendResult, Appended, OperationOutput, Reply};

use super::acks::{AckSink, Milestone, Waiter};
use super::coordinator_feed::{CoordinatorFeed, PartitionEvent};
use super::operations::Operations;
use super::produce_purgatory::{PartState, ProducePurgatory};
use crate::context::Context;

/// The components in which appends to the log `token` can wait.
pub(super) struct Waiters<'a> {
    pub(super) produces: &'a mut ProducePurgatory,
    pub(super) operations: &'a mut Operations,
    pub(super) feed: &'a mut CoordinatorFeed,
    pub(super) token: Token,
}

impl AckSink for Waiters<'_> {
    #[inline]
    fn reach(&mut self, cx: &Context<'_>, waiter: Waiter, milestone: Milestone) {
        if let Waiter::Produce(slot) = waiter {
            self.produces.mark(cx.now.mono, slot, milestone);
        }
    }

    #[inline]
    fn replicated_by(&mut self, follower: NodeId) {
        self.produces.replicated_by(follower);
    }

    #[inline(always)]
    fn complete(&mut self, cx: &mut Context<'_>, waiter: Waiter, appended: Appended) {
        match waiter {
            Waiter::Produce(slot) => self.produces.update(cx, slot, PartState::Done(appended)),
            _ => self.complete_other(cx, waiter, appended),
        }
    }
}

impl Waiters<'_> {
    #[inline(never)]
    fn complete_other(&mut self, cx: &mut Context<'_>, waiter: Waiter, appended: Appended) {
        let result = if appended.error.is_error() { Err(appended.error) } else { Ok(()) };
        match waiter {
            Waiter::Produce(_) => unreachable!("the caller completes Produce requests"),
            Waiter::Marker(slot) => {
                self.operations.complete(cx, slot, result.map(OperationOutput::WriteMarker));
            }
            Waiter::Remote(requester) => {
                let result = AppendResult { partitions: vec![appended], times: None };
                cx.reply(requester, Reply::Append(result));
            }
            Waiter::MarkerListener { producer_id, committed } if result.is_ok() => {
                let offset = appended.base_offset;
                let event = PartitionEvent::MarkerWritten { producer_id, committed, offset };
                self.feed.publish(self.token, event);
            }
            Waiter::MarkerListener { .. } => {}
            Waiter::Coordinator { tag, last_offset } => {
                let result = result.map(|()| last_offset);
                self.feed.publish(self.token, PartitionEvent::Appended { tag, result });
            }
        }
    }
}
