//! The replica manager's side of a planned change of leader (decision 0101).

use protocol::ErrorCode;
use replication_rules::DrainRole;
use shard_messages::PartitionKey;

use super::ReplicaManager;
use crate::context::Context;
use crate::replicas::append::ClientBatch;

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

    /// Refuses a batch for a partition that this broker does not lead, unless it is about to.
    #[cold]
    pub(super) fn hold_or_reject(
        &mut self,
        cx: &mut Context<'_>,
        batch: ClientBatch,
        error: ErrorCode,
    ) {
        let PartitionKey { topic, partition } = batch.part.key;
        let latest = cx.image.and_then(|image| image.partition(topic, partition));
        let will_lead = self.held.is_metadata_behind
            && error == ErrorCode::NOT_LEADER_OR_FOLLOWER
            && latest.is_some_and(|it| it.leader == cx.setup.node);
        match will_lead {
            true => self.held.hold(batch),
            false => self.produces.reject(cx, batch.slot, error),
        }
    }

    /// Batches are held only while changes of metadata are queued or postponed.
    pub fn set_metadata_behind(&mut self, cx: &mut Context<'_>, is_behind: bool) {
        if std::mem::replace(&mut self.held.is_metadata_behind, is_behind) && !is_behind {
            for batch in self.held.take_all() {
                self.produces.reject(cx, batch.slot, ErrorCode::NOT_LEADER_OR_FOLLOWER);
            }
        }
    }
}
