//! The replica manager's side of a planned change of leader (decision 0101).

use protocol::ErrorCode;
use replication_rules::DrainRole;
use shard_messages::PartitionKey;

use super::ReplicaManager;
use crate::context::Context;
use crate::replicas::append::ClientBatch;
use crate::replicas::partition::Drain;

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
            Some(token) if self.partitions[token].drain == Drain::Holding => self.held.hold(batch),
            None if self.held.is_metadata_behind => self.held.hold(batch),
            _ => self.produces.reject(cx, batch.slot, error),
        }
    }

    /// While changes of metadata are queued or postponed, a batch for an unknown replica waits for
    /// its addition. Afterwards, nothing can add it.
    pub fn set_metadata_behind(&mut self, cx: &mut Context<'_>, is_behind: bool) {
        if std::mem::replace(&mut self.held.is_metadata_behind, is_behind) && !is_behind {
            for batch in self.held.take_all() {
                self.produces.reject(cx, batch.slot, ErrorCode::NOT_LEADER_OR_FOLLOWER);
            }
        }
    }
}
