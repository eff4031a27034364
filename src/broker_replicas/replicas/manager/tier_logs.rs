//! The replica manager's port for the host of tiered storage.

use base::{Offset, Token};
use commitlog::{LogState, NextSegment, RestartPoint};
use protocol::ErrorCode;
use replication_rules::OutOfRangeAction;
use shard_messages::PartitionKey;

use super::{LogChange, ReplicaManager};
use crate::context::Context;
use crate::replicas::{FollowerLogs, RebuildRequest, TierReplica};

/// The logs as tiered storage sees them. A log that is not open ignores every change.
pub struct TierLogs<'a>(&'a mut ReplicaManager);

impl ReplicaManager {
    pub fn tier_logs(&mut self) -> TierLogs<'_> {
        TierLogs(self)
    }

    /// Whether [`TierLogs::next_changed`] or [`TierLogs::take_rebuilds`] is due.
    #[inline]
    pub fn has_tier_work(&self) -> bool {
        self.tier_feed.has_work()
    }

    /// `None` if the log is gone, offline or loading. A tiered one then changes when it has loaded.
    pub fn tier_replica(&self, key: PartitionKey) -> Option<TierReplica<'_>> {
        let token = self.serving(key)?;
        let (log, partition) = (&self.logs()[token], &self.partitions[token]);
        let (is_leader, leader_epoch) = (partition.is_leader(), partition.leader_epoch());
        let start = log.log_start_offset();
        let replicated_log_start =
            partition.followers().map_or(start, |it| it.replicated_log_start(start));
        let policy = log.config().remote;
        Some(TierReplica { log, is_leader, leader_epoch, replicated_log_start, policy })
    }

    pub(super) fn rebuild_request(&self, key: PartitionKey) -> Option<RebuildRequest> {
        let position = self.position(key)?;
        let log = Some(self.tier_replica(key)?.log).filter(|log| log.is_tiered())?;
        let is_empty = position.log_start == position.offset;
        Some(RebuildRequest {
            key,
            leader_epoch: position.leader_epoch,
            log_end: position.offset,
            skips_copied: is_empty && log.config().follower_skips_copied,
        })
    }

    fn serving(&self, key: PartitionKey) -> Option<Token> {
        let logs = self.logs();
        logs.find(key).filter(|token| logs[*token].is_open() && !logs[*token].is_loading())
    }
}

impl TierLogs<'_> {
    /// A partition that is or just was tiered, and whose role, config or log state has changed.
    /// Appends and rolls are no changes.
    pub fn next_changed(&mut self) -> Option<PartitionKey> {
        self.0.tier_feed.changed.pop()
    }

    /// Whether the log is open or loading.
    pub fn contains(&self, key: PartitionKey) -> bool {
        let state = self.0.logs().find(key).map(|token| self.0.logs()[token].state());
        matches!(state, Some(LogState::Open | LogState::Opening))
    }

    /// See [`ReplicaManager::tier_replica`].
    pub fn get(&self, key: PartitionKey) -> Option<TierReplica<'_>> {
        self.0.tier_replica(key)
    }

    /// See [`commitlog::Log::set_highest_remote_offset`].
    pub fn set_highest_remote_offset(&mut self, key: PartitionKey, offset: Option<Offset>) {
        if let Some(token) = self.0.serving(key) {
            self.0.storage.logs_mut()[token].set_highest_remote_offset(offset);
        }
    }

    /// See [`commitlog::Log::set_uncopied_from`].
    pub fn set_uncopied_from(&mut self, key: PartitionKey, offset: Option<Offset>) {
        let Some(token) = self.0.serving(key) else { return };
        let logs = self.0.storage.logs_mut();
        if logs[token].set_uncopied_from(offset) {
            logs.on_integrity_changed_if_needed(token);
        }
    }

    /// See [`commitlog::Log::latest_tiered_offset`].
    pub fn set_last_expired_remote_offset(&mut self, key: PartitionKey, offset: Option<Offset>) {
        if let Some(token) = self.0.serving(key) {
            self.0.storage.logs_mut()[token].set_last_expired_remote_offset(offset);
        }
    }

    /// See [`commitlog::Log::next_segment`]. A change follows [`NextSegment::Loading`].
    pub fn next_segment(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        from: Offset,
    ) -> NextSegment {
        let Some(token) = self.0.serving(key) else { return NextSegment::None };
        let (node, range) = (cx.setup.node, (from, self.0.logs()[token].last_stable_offset()));
        let logs = self.0.storage.logs_mut();
        logs.run(cx, token, |log, now, effects, _| log.next_segment(now, range, node, effects))
    }

    /// See [`commitlog::Log::check_epochs`]. A change follows.
    pub fn check_epochs(&mut self, cx: &mut Context<'_>, key: PartitionKey, offset: Offset) {
        if let Some(token) = self.0.serving(key) {
            let logs = self.0.storage.logs_mut();
            logs.run(cx, token, |log, _, effects, _| log.check_epochs(offset, effects));
        }
    }

    /// Has the segment with `offset` checked, because its upload could not read it.
    pub fn suspect(&mut self, key: PartitionKey, offset: Offset) {
        if let Some(token) = self.0.serving(key) {
            self.0.storage.logs_mut().suspect(token, offset);
        }
    }

    /// Raises the log start offset, at most to the high watermark. Returns whether it has reached
    /// `start`. It is written in the background, so a crash can lower it again.
    pub fn raise_log_start(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        start: Offset,
    ) -> bool {
        let Some(token) = self.0.serving(key) else { return false };
        let logs = self.0.storage.logs_mut();
        let limited = start.min(logs[token].high_watermark()).min(logs[token].written_end_offset());
        if limited > logs[token].log_start_offset() {
            logs.run(cx, token, |log, now, effects, _| log.delete_records(now, limited, effects))
                .expect("the offset is within the log");
            logs.schedule_flush(token);
            self.0.on_log_changed(token, LogChange::Any);
        }
        self.0.logs()[token].log_start_offset() >= start
    }

    /// Discards the local records of a leader or a follower, and continues from `point`. Returns
    /// false unless the log is tiered and ends below the point, and has reached its last epoch.
    pub fn restart_at(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        point: RestartPoint,
    ) -> bool {
        let Some((token, replica)) = self.0.serving(key).zip(self.get(key)) else { return false };
        let is_allowed = replica.log.is_tiered()
            && replica.log.end_offset() < point.offset()
            && point.last_epoch() <= Some(replica.leader_epoch);
        if is_allowed {
            self.0.fail_writes(cx, token, ErrorCode::NOT_LEADER_OR_FOLLOWER);
            self.0.waiting.appender.suspend(self.0.storage.logs_mut(), token);
            self.0.storage.restart_at(cx, token, point);
            self.0.apply_log_updates(cx);
        }
        is_allowed
    }

    /// Up to `count` followers that wait for a rebuild, skipping those that are not due. Each asks
    /// again with its next fetch.
    pub fn take_rebuilds(
        &mut self,
        count: usize,
        is_due: impl Fn(PartitionKey) -> bool,
    ) -> Vec<RebuildRequest> {
        self.0.tier_feed.has_new_rebuilds = false;
        let mut requests = Vec::new();
        while requests.len() < count
            && let Some(key) = self.0.tier_feed.rebuilds.pop()
        {
            requests.extend(self.0.rebuild_request(key).filter(|_| is_due(key)));
        }
        requests
    }

    /// Whether the follower is still where it was at the request.
    pub fn awaits_rebuild(&self, request: RebuildRequest) -> bool {
        self.0.rebuild_request(request.key) == Some(request)
    }

    /// Empties the log of a follower whose leader has no remote records, and starts at `start`.
    pub fn reset_follower(&mut self, cx: &mut Context<'_>, request: RebuildRequest, start: Offset) {
        if let Some(token) = self.0.serving(request.key).filter(|_| self.awaits_rebuild(request)) {
            self.0.storage.truncate(cx, token, OutOfRangeAction::ResetTo(start));
            self.0.apply_log_updates(cx);
        }
    }
}
