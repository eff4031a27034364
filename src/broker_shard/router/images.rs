//! Applies metadata images to the components.

use base::{Instant, Uuid};
use broker_replicas::context::Context;
use broker_replicas::logs::{NewLog, StoredLog};
use broker_replicas::throttle::Side;
use broker_services::cluster::{AssignedReplica, DeletionTracker, DynamicConfig, ReplicaChange};
use broker_services::tiering::report_unserved_topics;
use metadata::{Change, Image};
use replication_rules::DrainRole;
use shard_messages::{PartitionKey, Published, Request};

use super::Router;

impl Router {
    pub(crate) fn on_metadata(&mut self, cx: &mut Context<'_>, old_view: Option<&Published>) {
        let old = old_view.map(|it| &*it.image);
        let view = cx.view.expect("an image was just published");
        if let Some(old_view) = old_view {
            self.handlers.expire_routes(old_view, view);
        }
        self.background.wake();
        self.repairs.succession.on_metadata(cx.now.mono);
        self.coordinators.guard_expiry(view.expiry);
        self.coordinators.update_metadata(cx.now, &view.image);
        for key in old.map(|old| self.handovers.on_metadata(cx, old)).unwrap_or_default() {
            self.coordinators.hold_transactions(key);
        }
        if let Some(old) = old.filter(|_| cx.setup.report_interval.is_some()) {
            self.handlers.topic_traffic().on_metadata(old, &view.image);
        }
        if cx.setup.is_primary() {
            let (table, image) = (cx.setup.shared.clients.topics(), &view.image);
            table.prune(|id| image.topic(id).is_some());
            if let Some(old) = old {
                self.log_dir_manager.on_metadata(cx, old, &self.config);
            }
        }
        match old {
            _ if self.lifecycle.is_stopping() => {}
            None if cx.setup.is_primary() => self.log_dir_manager.load(cx),
            Some(old) if self.lifecycle.is_active() => self.apply_delta(cx, old, view),
            _ => self.start_when_loaded(cx),
        }
        self.shares.on_metadata(cx);
        self.acceptor.on_metadata(cx);
        self.client.on_metadata(cx);
        self.markers.on_metadata(cx);
        self.verifications.on_metadata(cx);
        self.persister.on_metadata(cx);
        self.dead_letters.on_metadata();
        match (&mut self.tiering, old) {
            (Some(tiering), Some(old)) => tiering.on_metadata(cx, old, &view.image),
            (None, Some(old)) if cx.setup.is_primary() => report_unserved_topics(old, &view.image),
            _ => {}
        }
        self.replicas.log_manager_mut().logs_mut().set_electing(cx.now.mono, view.is_electing);
        if self.leader_quota.update(Side::Leader, old_view, view, cx.setup) {
            self.replicas.set_leader_quota(cx.now, self.leader_quota.clone());
        }
        if self.follower_quota.update(Side::Follower, old_view, view, cx.setup) {
            self.fetcher.set_quota(cx.now.mono, self.follower_quota.clone());
        }
        self.assignments.on_metadata();
        self.on_placement(cx);
        self.advance_registration(cx);
        let (handlers, node) = self.handlers();
        handlers.on_metadata(cx, node);
    }

    fn apply_delta(&mut self, cx: &mut Context<'_>, old: &Image, view: &Published) {
        self.handlers.on_delta(cx, old, &view.image);
        if DynamicConfig::differs(cx.setup.node, old, &view.image) {
            self.reload_config(cx, &view.image);
        }
        for change in view.image.brokers().changes_since(old.brokers()) {
            if let Change::Changed { old, new, .. } = change
                && old.fenced
                && !new.fenced
            {
                self.replicas.on_unfenced(new.id);
            }
        }
        self.publisher.wake();
        self.apply_changes(cx);
    }

    pub(super) fn reload_config(&mut self, cx: &mut Context<'_>, image: &Image) {
        self.config.reload(cx.setup, image);
        let move_rate = self.config.move_rate().map(|rate| rate as f64);
        cx.setup.shared.directory_moves.set_rate(cx.now.mono, move_rate);
        let settings = &self.config.current().simple;
        self.replicas
            .verifications()
            .set_enabled(settings.transaction_partition_verification_enable);
        self.fetcher.reconfigure(settings);
        self.replicas.log_manager_mut().reconfigure_cleaner(cx, settings);
        self.scheduler.reconfigure(cx.now.mono, settings);
        if let Some(tiering) = &mut self.tiering {
            tiering.reconfigure(cx, settings);
            let rate = settings.remote_fetch_max_bytes_per_second;
            self.replicas.remote_reads_mut().set_quota(cx.now.mono, rate);
        }
        self.log_dirs.reconfigure(self.config.current());
        self.report_directories(cx);
    }

    /// Brings the replicas closer to the latest image, as far as this turn allows.
    pub(super) fn apply_changes(&mut self, cx: &mut Context<'_>) {
        self.background.wake();
        let Some(view) = cx.view.filter(|_| self.lifecycle.is_active()) else { return };
        self.apply_due_changes(cx, view);
        let logs = self.replicas.log_manager_mut().logs_mut();
        logs.release_creations(|key| is_creation_held(cx, &self.deletions, key));
        self.advance_arrival(cx);
        self.fetcher.close_idle(cx, &mut self.client);
        self.advance_deletions(cx);
    }

    /// Applies further changes in this turn until the replicas that a read names exist. The home
    /// shard has routed it by an image whose additions may still be queued here.
    #[cold]
    pub(super) fn add_requested_replicas(&mut self, cx: &mut Context<'_>, request: &Request) {
        let keys: Vec<_> = match request {
            Request::Fetch(fetch) => fetch.partitions.iter().map(|it| it.key).collect(),
            Request::Partitions(operations) => operations.iter().map(|(key, _)| *key).collect(),
            _ => return,
        };
        for key in keys {
            while self.lifecycle.is_active()
                && self.publisher.has_work()
                && !self.replicas.contains(key)
            {
                self.publisher.renew_budget();
                self.apply_changes(cx);
            }
        }
    }

    pub(super) fn apply_due_changes(&mut self, cx: &mut Context<'_>, view: &Published) {
        let arrived = self.mover.arrived().map(|(key, _)| key);
        while let Some(change) = self.publisher.next_change(view, &self.config, &|key| {
            self.replicas.contains(key) && arrived != Some(key)
        }) {
            match change {
                // The placement may still name this shard.
                ReplicaChange::Add(replica) if self.replicas.has_released(replica.key) => {}
                ReplicaChange::Add(replica) => self.add_replica(cx, replica),
                ReplicaChange::Update(key, state) => {
                    self.fetcher.set_leader(key, state.leader);
                    self.replicas.update_partition(cx, key, &state);
                    // Another process with this node id may have changed the assignment.
                    if let Some(directory) = self.replicas.log_manager().settled_directory(key) {
                        self.assignments.reconcile(cx, key, directory);
                    }
                }
                ReplicaChange::Drain(planned) => {
                    self.replicas.begin_drain(cx, planned.key, planned.role);
                    self.publisher.postpone(cx.now.mono, *planned);
                }
                ReplicaChange::Reconfigure(key, config) => self.replicas.set_config(key, &config),
                ReplicaChange::Delete(key, offset) => {
                    self.deletions.on_deleted(offset);
                    self.fetcher.remove(key);
                    self.replicas.delete_partition(cx, key, offset, Uuid::random(&mut self.random));
                }
            }
        }
        let is_behind = self.publisher.has_work() || self.publisher.drain_deadline().is_some();
        self.replicas.set_metadata_behind(cx, is_behind);
        if self.publisher.has_registered() {
            self.replicas.log_manager_mut().logs_mut().on_configs_current();
        }
    }

    /// Lets the next turn apply the planned changes whose drains are over.
    #[cold]
    pub(super) fn end_drains(&mut self, now: Instant) {
        self.publisher.end_drains(now, |planned| match planned.role {
            DrainRole::Leader => self.replicas.is_drained(planned.key),
            DrainRole::Successor | DrainRole::Follower => !self.fetcher.is_served(planned.key),
        });
    }

    fn add_replica(&mut self, cx: &mut Context<'_>, replica: AssignedReplica) {
        let AssignedReplica { key, name, state, config } = replica;
        if cx.topic_name(key.topic).is_none() && self.log_dirs.has_opened_logs() {
            // A later image has deleted it. A log from before the start is opened to be deleted.
            return;
        }
        let assigned = state.directory_of(cx.setup.node);
        let (directory, stored) = self.log_dirs.locate(&name, assigned).unwrap_or_else(|| {
            let placed = cx.view.and_then(|view| view.placement.directory(key));
            let log_counts =
                |directories| self.replicas.log_manager().logs_per_directory(directories);
            (self.log_dirs.choose(placed, log_counts), StoredLog::Absent)
        });
        let is_lost = (stored == StoredLog::Absent && !self.log_dirs.has_opened_logs())
            .then(|| !self.log_dirs.never_had(&name, assigned));
        self.log_dirs.clear_preference(&name);
        self.fetcher.set_leader(key, state.leader);
        let future = self.log_dirs.future_log(&name);
        let path = cx.setup.log_directories[usize::from(directory)].path.join(name.to_string());
        if stored == StoredLog::Offline {
            self.assignments.assign_if_unassigned(cx, key, directory);
        }
        let is_held = is_creation_held(cx, &self.deletions, key);
        let summary = self.log_dirs.summary(directory, &name);
        let log = NewLog { key, name, directory, path, config, stored, is_lost, is_held, summary };
        self.replicas.add_partition(cx, log, &state);
        if let Some(future) = future {
            let is_assigned = assigned == Some(future.directory_id);
            let log = (future.name, future.checkpoints);
            self.replicas.resume_move(cx, key, future.directory, log, is_assigned);
        }
    }
}

/// Whether an earlier log of the same name may still be on disk or in a checkpoint. The latest view
/// no longer says that of a deleted topic, whose deletion may be queued on this shard.
fn is_creation_held(cx: &Context<'_>, deletions: &DeletionTracker, key: PartitionKey) -> bool {
    !deletions.has_fresh_checkpoints()
        || cx.topic_name(key.topic).is_none()
        || cx.view.is_some_and(|view| view.placement.held().contains(&key.topic))
}
