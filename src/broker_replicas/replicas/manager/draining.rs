//! The replica manager's side of a planned change of leader (decision 0101).

use replication_rules::DrainRole;
use shard_messages::PartitionKey;

use super::ReplicaManager;
use crate::context::Context;

impl ReplicaManager {
    /// Starts a drain. [`Self::update_partition`] or [`Self::delete_partition`] must end it.
    pub fn begin_drain(&mut self, cx: &mut Context<'_>, key: PartitionKey, role: DrainRole) {
        if let (DrainRole::Leader, Some(token)) = (role, self.logs().find(key)) {
            self.partitions[token].is_draining = true;
            self.reject_queued(cx, token);
        }
    }

    /// Whether a leader has nothing left to replicate.
    pub fn is_drained(&self, key: PartitionKey) -> bool {
        let log = self.logs().find(key).map(|token| &self.logs()[token]);
        log.is_none_or(|log| !log.is_open() || log.high_watermark() >= log.end_offset())
    }

    /// Batches are held only while changes of metadata are queued or postponed.
    pub fn set_metadata_behind(&mut self, cx: &mut Context<'_>, is_behind: bool) {
        self.waiting.held.set_metadata_behind(cx, &mut self.produces, is_behind);
    }
}
