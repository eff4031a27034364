//! The replica manager's port for the replica fetcher.

use base::{LeaderEpoch, Offset, Token};
use flatwire::{FollowerPosition, LeaderData};
use intercom::PartitionKey;

use super::ReplicaManager;
use crate::context::Context;
use crate::replicas::{FollowerLogs, follower};

impl FollowerLogs for ReplicaManager {
    fn position(&self, key: PartitionKey) -> Option<FollowerPosition> {
        let token = self.logs().find(key)?;
        follower::fetch_position(self.logs(), &self.partitions[token], token)
    }

    fn is_open(&self, key: PartitionKey) -> bool {
        let logs = self.logs();
        logs.find(key).is_some_and(|it| follower::may_fetch(logs, &self.partitions[it], it))
    }

    fn is_busy(&self, key: PartitionKey) -> bool {
        let logs = self.logs();
        logs.find(key).is_some_and(|it| follower::waits_for_disk(logs, &self.partitions[it], it))
    }

    fn is_caught_up(&self, key: PartitionKey) -> bool {
        self.logs().find(key).is_some_and(|token| {
            let committed = self.partitions[token].leader_high_watermark();
            committed.is_some_and(|offset| offset <= self.logs()[token].end_offset())
        })
    }

    fn on_fetched(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        position: FollowerPosition,
        data: &LeaderData,
    ) -> Result<(), String> {
        let Some(token) = self.follower_at(key, position) else { return Ok(()) };
        let (logs, partition) = (self.storage.logs_mut(), &mut self.partitions[token]);
        match self.followers.apply(cx, logs, partition, token, data).map_err(|it| it.to_string())? {
            None => self.wake_fetches(token),
            Some(action) => self.storage.truncate(cx, token, action),
        }
        self.apply_log_updates(cx);
        Ok(())
    }

    fn request_rebuild(&mut self, key: PartitionKey, is_required: bool) -> bool {
        let is_due = self.rebuild_request(key).is_some_and(|it| is_required || it.skips_copied);
        if is_due {
            self.tier_feed.rebuilds.push(key);
            self.tier_feed.has_new_rebuilds = true;
        }
        is_due
    }

    fn on_out_of_range(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        position: FollowerPosition,
        (start, end): (Offset, Offset),
    ) {
        let Some(token) = self.follower_at(key, position) else { return };
        self.storage.truncate(cx, token, replica::out_of_range_action(start, end, position.offset));
        self.apply_log_updates(cx);
    }
}

impl ReplicaManager {
    /// The followers that hold records, and do not fetch for lack of space.
    pub(crate) fn suspended_followers(&self) -> impl Iterator<Item = PartitionKey> {
        let (logs, all) = (self.logs(), self.partitions.iter());
        all.filter(|(token, it)| follower::is_suspended(logs, it, *token))
            .map(|it| logs[it.0].key())
    }

    /// Deletes what a suspended follower has below the log start offset of the leader of `epoch`.
    pub(crate) fn follow_log_start(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        epoch: LeaderEpoch,
        start: Offset,
    ) {
        let Some(token) = self.logs().find(key) else { return };
        let (logs, partition) = (self.storage.logs_mut(), &self.partitions[token]);
        if partition.leader_epoch() == epoch && follower::is_suspended(logs, partition, token) {
            let action = follower::delete_below(cx, logs, token, start);
            self.storage.truncate(cx, token, action);
            self.apply_log_updates(cx);
        }
    }

    fn follower_at(&self, key: PartitionKey, sent: FollowerPosition) -> Option<Token> {
        let token = self.logs().find(key)?;
        let now = follower::fetch_position(self.logs(), &self.partitions[token], token)?;
        ((now.leader_epoch, now.offset) == (sent.leader_epoch, sent.offset)).then_some(token)
    }
}
