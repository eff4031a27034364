//! The replica manager's side of a planned change of leader (decision 0101).

use base::{Offset, Token};
use protocol::ErrorCode;
use replication_rules::DrainRole;
use shard_messages::PartitionKey;

use super::ReplicaManager;
use crate::context::Context;
use crate::replicas::acks::Waiter;
use crate::replicas::append::ClientBatch;
use crate::replicas::partition::Drain;
use crate::replicas::waiters::Waiters;

const NOT_LEADER: ErrorCode = ErrorCode::NOT_LEADER_OR_FOLLOWER;

impl ReplicaManager {
    /// Starts a drain. [`Self::update_partition`] or [`Self::delete_partition`] must end it.
    pub fn begin_drain(&mut self, cx: &mut Context<'_>, key: PartitionKey, role: DrainRole) {
        let Some(token) = self.logs().find(key) else { return };
        match role {
            DrainRole::Leader => {
                self.partitions[token].drain = Drain::Refusing;
                self.reject_queued(cx, token);
            }
            DrainRole::Successor => self.partitions[token].drain = Drain::Holding,
            DrainRole::Follower => {}
        }
    }

    /// Whether a leader has nothing left to replicate.
    pub fn is_drained(&self, key: PartitionKey) -> bool {
        let log = self.logs().find(key).map(|token| &self.logs()[token]);
        log.is_none_or(|log| !log.is_open() || log.high_watermark() >= log.end_offset())
    }

    /// Refuses a batch for a partition that this broker does not lead, unless it is about to.
    #[cold]
    pub(super) fn hold_or_reject(
        &mut self,
        cx: &mut Context<'_>,
        batch: ClientBatch,
        error: ErrorCode,
    ) {
        match self.logs().find(batch.part.key) {
            Some(token) if self.partitions[token].drain == Drain::Holding => {
                self.drains.hold(token, batch);
            }
            _ => self.produces.reject(cx, batch.slot, error),
        }
    }

    /// Ends the writes of a replica that follows, given its state before the latest change.
    ///
    /// A producer without sequences would store a batch twice if it retried one that the successor
    /// has. Such a batch therefore waits until this replica, as a follower, learns its outcome.
    pub(super) fn end_writes(&mut self, cx: &mut Context<'_>, token: Token, before: Drain) {
        if !matches!(before, Drain::Refusing | Drain::AwaitingOutcomes) {
            return self.fail_writes(cx, token, NOT_LEADER);
        }
        let Self { partitions, produces, operations, feed, .. } = self;
        let failed = partitions[token].remove_appends_unless(
            |ack| matches!(ack.waiter, Waiter::Produce(slot) if produces.lacks_sequence(slot)),
        );
        Waiters { produces, operations, feed, token }.fail(cx, failed, NOT_LEADER);
        self.operations.fail_deletions(cx, token);
        if self.partitions[token].has_waiters() {
            self.partitions[token].drain = Drain::AwaitingOutcomes;
            self.drains.await_confirmation(cx.now.mono, token);
        }
    }

    /// The leader has confirmed this follower's log, and reported its high watermark.
    #[cold]
    pub(super) fn acknowledge_committed(&mut self, cx: &mut Context<'_>, token: Token) {
        let Self { storage, partitions, produces, operations, feed, .. } = self;
        let waiters = &mut Waiters { produces, operations, feed, token };
        partitions[token].complete_committed(cx, &storage.logs()[token], waiters);
    }

    /// Fails the batches that a truncation to `end` is about to remove.
    pub(super) fn fail_beyond(&mut self, cx: &mut Context<'_>, token: Token, end: Offset) {
        let Self { partitions, produces, operations, feed, .. } = self;
        let failed = partitions[token].remove_appends_unless(|ack| ack.end_offset <= end);
        Waiters { produces, operations, feed, token }.fail(cx, failed, NOT_LEADER);
    }

    pub(super) fn fail_unconfirmed(&mut self, cx: &mut Context<'_>) {
        while let Some(token) = self.drains.next_expired(cx.now.mono) {
            if let Some(partition) = self.partitions.get(token)
                && partition.drain == Drain::AwaitingOutcomes
                && partition.leader_high_watermark().is_none()
            {
                self.partitions[token].drain = Drain::None;
                self.fail_writes(cx, token, NOT_LEADER);
            }
        }
    }
}
