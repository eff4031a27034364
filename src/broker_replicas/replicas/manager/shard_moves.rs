//! The replica manager's port for moves of partitions between shards (decision 0067).

use std::ops::Range;

use base::{ShardId, Token};
use protocol::ErrorCode;
use shard_messages::{AppendRequest, Operation, PartitionKey, Progress, Reply, Request};

use super::{LogChange, ReplicaManager};
use crate::context::Context;
use crate::files::ReplicaStep;
use crate::logs::ManagedLog;
use crate::mail::Requester;
use crate::rejections::Rejections;
use crate::replicas::acks::{AckSink, Slot, Waiter};
use crate::replicas::append::ClientBatch;
use crate::replicas::blocker::Blocker;
use crate::replicas::diversion::{Diverted, Origin};
use crate::replicas::guards::MovedGuards;
use crate::replicas::partition::Partition;
use crate::replicas::produce_purgatory::PartState;
use crate::replicas::waiters::Waiters;
use crate::replicas::waiting_batches::Wait;
use crate::topics::is_internal;

/// Going through a log's records takes about this many times as long as appending them.
const SCAN_COST: usize = 4;

/// Whether a replica can leave its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mobility {
    /// Something that lasts keeps it here.
    Fixed,
    /// File operations or requests are in progress.
    Busy,
    /// Batches wait to be validated or appended, and a new one would wait behind them.
    AppendsQueued,
    Free,
}

/// A replica between two shards. Its appends keep their places in the queue for acknowledgements.
#[derive(Debug)]
pub struct MovingReplica {
    log: Box<ManagedLog>,
    partition: Partition,
    guards: MovedGuards,
    rejections: Rejections<PartitionKey>,
}

/// The source.
impl ReplicaManager {
    /// The estimated work of each replica that has had any since the last call. It visits only
    /// these of the [slots](Self::slot_count).
    pub fn take_work(&self, slots: Range<usize>) -> impl Iterator<Item = (Token, u64)> {
        let visited = self.partitions.slice(slots);
        visited.map(|(token, it)| (token, it.take_work())).filter(|it| it.1 > 0)
    }

    /// The number of places for replicas, used or not. A scan that spans turns continues by these.
    pub fn slot_count(&self) -> usize {
        self.partitions.slots()
    }

    /// Whether a replica that a scan has visited is still here.
    pub fn has_replica(&self, token: Token) -> bool {
        self.partitions.get(token).is_some()
    }

    /// Counts what a log has read for a compaction, a recovery or a search.
    #[cold]
    pub(super) fn count_read(&self, step: ReplicaStep, bytes: usize) {
        if let ReplicaStep::Log(token, _) = step
            && let Some(partition) = self.partitions.get(token)
        {
            partition.count_work(bytes * SCAN_COST);
        }
    }

    /// Whether [`Mobility::Fixed`] applies. The state of coordinators and of share partitions is
    /// not part of the replica, and would be lost.
    pub fn is_fixed(&self, token: Token) -> bool {
        let log = &self.logs()[token];
        is_internal(&log.partition().topic)
            || self.share_feed.follows(token)
            || log.is_loading()
            || log.is_cleaning()
            || self.storage.settled_directory(log.key()).is_none()
    }

    /// Ends the log's need for the journal. Repeat it until the replica has moved.
    pub fn prepare_release(&mut self, cx: &mut Context<'_>, key: PartitionKey) {
        if let Some(token) = self.logs().find(key) {
            self.storage.logs_mut().leave_journal(cx, token);
        }
    }

    pub fn mobility(&self, cx: &Context<'_>, key: PartitionKey) -> Mobility {
        let Some(token) = self.logs().find(key).filter(|it| !self.is_fixed(*it)) else {
            return Mobility::Fixed;
        };
        let wait = self.waiting.holds(self.logs(), token);
        if wait == Some(Wait::Queue) {
            return Mobility::AppendsQueued;
        }
        let is_busy = wait.is_some()
            || self.operations.waits_for(token)
            || self.partitions[token].weak.is_held()
            || self.partitions[token].followers().is_some_and(|it| it.has_pending_change())
            || self.logs()[token].batches_to_search() > 0
            || self.logs()[token].awaits_maintenance()
            || self.logs()[token].oldest_journal_entry().is_some()
            || self.storage.has_updates()
            || cx.files.has_steps_of(token);
        if is_busy { Mobility::Busy } else { Mobility::Free }
    }

    /// Holds new appends until [`Self::release`] or [`Self::resume_appends`].
    pub fn pause_appends(&mut self, key: PartitionKey) {
        self.waiting.diversion.pause(key);
    }

    /// The replica stays.
    pub fn resume_appends(&mut self, cx: &mut Context<'_>) {
        let held = self.waiting.diversion.end();
        self.append_held(cx, held);
    }

    /// Gives a [free](Mobility::Free) replica to `send`, and forwards its requests from now on.
    pub fn release(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        target: ShardId,
        send: impl FnOnce(&mut Context<'_>, MovingReplica),
    ) {
        let token = self.logs().find(key).expect("a free replica is hosted");
        let held = self.waiting.diversion.depart(key, target, token);
        self.on_log_changed(token, LogChange::Any);
        self.abandon_reads(cx, token, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        self.followers.forget(token);
        let mut partition = self.partitions.remove(token).expect("a current log has a partition");
        for waiter in partition.waiters_mut().filter(|it| !matches!(it, Waiter::Remote(_))) {
            let id = self.waiting.diversion.await_reply(target, Origin::Append(*waiter));
            *waiter = Waiter::Remote(Requester { shard: cx.setup.shard, id });
        }
        let guards = self.partitions.guards_mut().split_off(token);
        let rejections = self.produces.rejections().split_off(key);
        let log = self.storage.release(token);
        send(cx, MovingReplica { log, partition, guards, rejections });
        held.into_iter().for_each(|batch| self.forward_append(cx, batch));
        self.retry(cx, token, None);
    }

    /// Whether the partition has left this shard, although the placement may not show that yet.
    pub fn has_released(&self, key: PartitionKey) -> bool {
        self.waiting.diversion.target_of(key).is_some()
    }

    /// The target has replied to a forwarded request, or completed an append that has moved.
    pub fn on_forwarded_reply(&mut self, cx: &mut Context<'_>, id: Token, reply: Reply) {
        if let Reply::Progress(progress) = reply {
            return self.on_forwarded_progress(cx, id, &progress);
        }
        match (self.waiting.diversion.on_reply(id), reply) {
            (None, Reply::Append(_) | Reply::Partitions(_)) => {}
            (Some(Origin::Append(waiter)), Reply::Append(result)) => {
                let Self { produces, operations, feed, .. } = self;
                let mut waiters = Waiters { produces, operations, feed, token: Token::NONE };
                waiters.replicated_by(result.times.map_or(base::NodeId::NONE, |it| it.follower));
                result.partitions.into_iter().for_each(|it| waiters.complete(cx, waiter, it));
            }
            (Some(Origin::Operation(slot)), Reply::Partitions(mut results)) => {
                self.operations.complete(cx, slot, results.pop().expect("it had one operation"));
            }
            (_, reply) => base::unexpected(&reply),
        }
    }

    /// A forwarded batch stays queued, and so in its home shard's budget, until it is stored.
    fn on_forwarded_progress(&mut self, cx: &mut Context<'_>, id: Token, progress: &Progress) {
        if let Progress::Parked { .. } = progress
            && let Some(Origin::Append(Waiter::Produce(slot))) = self.waiting.diversion.origin(id)
        {
            // No log has this token, so the request can time out as if it waited for followers.
            self.produces.update(cx, slot, PartState::InLog(Token::NONE, base::Offset(0)));
        }
    }

    #[cold]
    pub(super) fn forward_operation(
        &mut self,
        cx: &mut Context<'_>,
        target: ShardId,
        (slot, key, operation): (Slot, PartitionKey, Operation),
    ) {
        let id = self.waiting.diversion.await_reply(target, Origin::Operation(slot));
        cx.request(target, id, Request::Partitions(vec![(key, operation)]));
    }

    fn forward_append(
        &mut self,
        cx: &mut Context<'_>,
        ClientBatch { part, slot, .. }: ClientBatch,
    ) {
        let target =
            self.waiting.diversion.target_of(part.key).expect("the partition has departed");
        let id = self.waiting.diversion.await_reply(target, Origin::Append(Waiter::Produce(slot)));
        cx.request(target, id, Request::Append(AppendRequest { partitions: vec![part] }));
    }
}

/// The target, and both.
impl ReplicaManager {
    pub fn adopt(&mut self, cx: &mut Context<'_>, replica: MovingReplica) {
        let MovingReplica { log, partition, guards, rejections } = replica;
        self.waiting.diversion.arrive(log.key());
        let token = self.storage.adopt(cx, log);
        *self.partitions.add(token) = partition;
        self.partitions.guards_mut().merge(token, guards);
        self.produces.rejections().merge(rejections);
        self.tier_feed.wake(&self.storage.logs()[token]);
        self.apply_log_updates(cx);
    }

    /// No further append of `home` passes through the source. Returns whether that now holds for
    /// every shard, which ends the move.
    pub fn on_rerouted(&mut self, cx: &mut Context<'_>, home: ShardId) -> bool {
        let (held, is_last) = self.waiting.diversion.reroute(home, cx.setup.data_shards);
        self.append_held(cx, held);
        if let Some(log) =
            self.waiting.diversion.departed_log().filter(|_| self.waiting.diversion.is_forwarding())
        {
            self.retry(cx, log, Some(Blocker::Moved(home)));
        }
        if is_last {
            let held = self.waiting.diversion.end();
            debug_assert!(held.is_empty(), "a move ends although it holds appends");
            self.storage.end_departure();
        }
        is_last
    }

    #[cold]
    pub(super) fn divert_append(
        &mut self,
        cx: &mut Context<'_>,
        from: Requester,
        batch: ClientBatch,
    ) {
        match self.waiting.diversion.divert(from, batch) {
            Diverted::Held => {}
            Diverted::Forward(batch) => self.forward_append(cx, batch),
            Diverted::Append(batch) => self.append_held(cx, [batch]),
        }
    }

    fn append_held(
        &mut self,
        cx: &mut Context<'_>,
        batches: impl IntoIterator<Item = ClientBatch>,
    ) {
        for batch in batches {
            if let Some(batch) = self.waiting.backlog.admit(batch, 1, cx.setup.tuning) {
                self.verify_and_append(cx, batch);
            }
        }
    }
}
