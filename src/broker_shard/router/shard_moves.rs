//! Routes the load reports of the shard, and the moves of partitions between shards.

use base::{Duration, Instant, ShardId};
use broker_replicas::context::Context;
use broker_replicas::replicas::{Mobility, MovingReplica};
use broker_replicas::setup::Setup;
use broker_services::cluster::Movable;
use broker_services::tiering::TieringHandover;
use shard_messages::{BusyReport, MoveNotice, PartitionKey, ReplicaSets, ShardMove};

use super::Router;
use crate::shard_mover::Departure;

/// What the source of a move sends to its target.
struct Moving {
    replica: MovingReplica,
    tiering: Option<TieringHandover>,
}

/// Load.
impl Router {
    /// Takes the core's total busy time.
    pub(crate) fn sample_busy_time(&mut self, setup: &Setup, now: Instant, total: Duration) {
        let busy = self.busy_time.sample(now, total);
        self.handlers.server_mut().set_busy(self.replicas.sample_load(setup, now, busy));
        self.busy_time.load.delegations = self.replicas.delegations();
        if self.busy_time.is_due() {
            self.background.wake();
        }
    }

    /// A follower has no clients, but its leaders wait for it.
    pub(crate) fn expects_requests(&self, now: Instant) -> bool {
        self.handlers.server().has_clients(now) || self.busy_time.was_busy()
    }

    pub(super) fn report_busy_time(&mut self, cx: &mut Context<'_>) {
        let connections = self.handlers.server_mut().take_work(cx.now.mono);
        let foreign_work = self.replicas.take_foreign_work();
        let report = self.busy_time.attribute(&self.replicas, connections, foreign_work);
        cx.setup.shared.recorder.set_busy(cx.setup.shard, self.busy_time.recorded(&report));
        if cx.setup.data_shards > 1 && cx.setup.config.simple.corelane_shard_balancing_enable {
            cx.notify_move(Setup::PRIMARY, MoveNotice::Busy(report));
        }
    }

    fn balance(&mut self, cx: &mut Context<'_>, from: ShardId, report: &BusyReport) {
        let band = |key: PartitionKey| {
            let partition = cx.image?.partition(key.topic, key.partition)?;
            Some(ReplicaSets::of(cx.image?).shards(partition, cx.setup.data_shards))
        };
        match self.balancer.on_report(cx.now.mono, from, report, band) {
            Some((Movable::Partition(key), target)) => {
                cx.notify_move(cx.setup.quorum, MoveNotice::Propose(key, target));
            }
            Some((Movable::Connection(connection), target)) => {
                cx.notify_move(from, MoveNotice::MoveConnection(connection, target));
            }
            None => {}
        }
    }
}

/// Moves.
impl Router {
    pub(super) fn on_move_notice(
        &mut self,
        cx: &mut Context<'_>,
        from: ShardId,
        notice: MoveNotice,
    ) {
        match notice {
            MoveNotice::Busy(report) => self.balance(cx, from, &report),
            MoveNotice::MoveConnection(connection, target) => {
                let is_started =
                    self.handlers.server_mut().move_connection(cx.now.mono, connection, target);
                self.busy_time.load.connection_moves += u64::from(is_started);
            }
            MoveNotice::Expect(change) if self.can_adopt(cx, change) => {
                let offset = self.publisher.applied_offset();
                self.mover.expect(change, offset);
                cx.notify_move(change.source, MoveNotice::Release(change, offset));
            }
            MoveNotice::Expect(_) | MoveNotice::Refused => self.end_move(cx, true),
            MoveNotice::Release(change, offset) => self.mover.prepare(cx.now.mono, change, offset),
            // The source leaves the log to the recovery of the next start.
            MoveNotice::Arrive(..) if !self.lifecycle.is_active() => {}
            MoveNotice::Arrive(moving, offset) => {
                let Moving { replica, tiering } = *moving.downcast().expect("the source sent it");
                self.replicas.adopt(cx, replica);
                if let Some((own, handover)) = self.tiering.as_mut().zip(tiering) {
                    let change = self.mover.change().expect("this shard is the target");
                    own.adopt(cx.now.mono, change.key, handover);
                }
                self.mover.on_arrived(offset);
                self.apply_changes(cx);
            }
            MoveNotice::Rerouted => {
                let change = self.mover.change().expect("this shard is the source");
                cx.notify_move(change.target, MoveNotice::Forwarded(from));
                if self.replicas.on_rerouted(cx, from) {
                    self.end_move(cx, false);
                }
            }
            MoveNotice::Forwarded(home) => {
                if self.replicas.on_rerouted(cx, home) {
                    self.end_move(cx, true);
                }
            }
            MoveNotice::Propose(..) | MoveNotice::Adopted | MoveNotice::Ended => {
                base::unexpected(&notice)
            }
        }
    }

    /// Gives the replica to the target once nothing is in progress for it.
    #[inline(never)]
    pub(super) fn advance_departure(&mut self, cx: &mut Context<'_>, change: ShardMove) {
        let ShardMove { key, target, .. } = change;
        self.background.wake();
        self.replicas.prepare_release(cx, key);
        let mut mobility = match self.lifecycle.is_active() {
            true => self.replicas.mobility(cx, key),
            false => Mobility::Fixed,
        };
        if let Some(tiering) = self.tiering.as_mut().filter(|it| !it.is_movable(key)) {
            // The next proposal can then find it free.
            tiering.hold_for_move(cx.now.mono, key);
            mobility = Mobility::Fixed;
        }
        let offset = self.publisher.applied_offset();
        match self.mover.advance(
            cx.now.mono,
            mobility,
            self.is_metadata_applied().then_some(offset),
        ) {
            None => {}
            Some(Departure::Pause) => self.replicas.pause_appends(key),
            Some(Departure::Refuse) => {
                self.replicas.resume_appends(cx);
                cx.notify_move(target, MoveNotice::Refused);
                self.advance_deletions(cx);
            }
            Some(Departure::Release) => {
                self.fetcher.remove(key);
                self.fetcher.close_idle(cx, &mut self.client);
                let tiering = self.tiering.as_mut().map(|it| it.release(key));
                self.replicas.release(cx, key, target, |cx, replica| {
                    cx.notify_move(
                        target,
                        MoveNotice::Arrive(Box::new(Moving { replica, tiering }), offset),
                    );
                });
            }
        }
    }

    /// Applies this shard's metadata to a replica that has arrived, once that is new enough.
    pub(super) fn advance_arrival(&mut self, cx: &mut Context<'_>) {
        let Some(((key, offset), view)) = self.mover.arrived().zip(cx.view) else { return };
        if self.publisher.adopt(key, offset, &self.config) {
            self.mover.on_adopted();
            self.publisher.lift_limit();
            self.apply_due_changes(cx, view);
            self.fetcher.fetch_at_once(key);
            cx.notify_move(cx.setup.quorum, MoveNotice::Adopted);
        }
    }

    /// The shard's requests follow a new placement from now on.
    pub(super) fn on_placement(&mut self, cx: &mut Context<'_>) {
        let change = cx.view.and_then(|view| self.mover.on_placement(&view.placement));
        let Some(ShardMove { key, source, target }) = change else { return };
        cx.notify_move(source, MoveNotice::Rerouted);
        if cx.setup.is_primary() {
            self.balancer.on_moved(cx.now.mono, key);
        }
        if target == cx.setup.shard {
            self.busy_time.load.partition_moves += 1;
            let (topic, partition) = (cx.topic_name(key.topic), key.partition.0);
            tracing::info!(topic, partition, %source, %target, "moved a partition between shards");
            // It may have been reassigned away and back while the placement named the source.
            self.publisher.defer(key);
            self.publisher.wake();
        }
    }

    fn can_adopt(&self, cx: &Context<'_>, change: ShardMove) -> bool {
        let owner = cx.view.and_then(|view| view.placement.owner(change.key));
        self.lifecycle.is_active() && self.is_metadata_applied() && owner == Some(change.source)
    }

    fn is_metadata_applied(&self) -> bool {
        self.publisher.has_registered()
            && !self.publisher.has_work()
            && self.publisher.drain_deadline().is_none()
            && self.deletions.has_fresh_checkpoints()
    }

    fn end_move(&mut self, cx: &mut Context<'_>, is_target: bool) {
        self.mover.end();
        self.advance_deletions(cx);
        if is_target {
            cx.notify_move(cx.setup.quorum, MoveNotice::Ended);
        }
    }
}
