//! The batches for partitions that this broker leads in the latest image, which the shard has not
//! applied yet. It may have many changes queued, or wait for a drain (decision 0101).

use base::SortedMap;
use protocol::ErrorCode;
use shard_messages::PartitionKey;

use super::append::ClientBatch;
use super::produce_purgatory::ProducePurgatory;
use crate::context::Context;

/// The home shards' memory budgets bound it: records stay charged until they are written.
#[derive(Debug, Default)]
pub(super) struct HeldBatches {
    batches: SortedMap<PartitionKey, Vec<ClientBatch>>,
    /// Whether the home shards may route by an image that this shard has not applied yet.
    is_metadata_behind: bool,
}

impl HeldBatches {
    /// Refuses a batch for a partition that this broker does not lead, unless it is about to.
    #[cold]
    pub(super) fn hold_or_reject(
        &mut self,
        cx: &mut Context<'_>,
        purgatory: &mut ProducePurgatory,
        batch: ClientBatch,
        error: ErrorCode,
    ) {
        let key = batch.part.key;
        let latest = cx.image.and_then(|image| image.partition(key.topic, key.partition));
        let will_lead = self.is_metadata_behind
            && error == ErrorCode::NOT_LEADER_OR_FOLLOWER
            && latest.is_some_and(|it| it.leader == cx.setup.node);
        match will_lead {
            true => self.batches.entry(key).or_default().push(batch.unpinned()),
            false => purgatory.reject(cx, batch.slot, error),
        }
    }

    pub(super) fn contains(&self, key: PartitionKey) -> bool {
        self.batches.contains_key(&key)
    }

    pub(super) fn take(&mut self, key: PartitionKey) -> Vec<ClientBatch> {
        self.batches.remove(&key).unwrap_or_default()
    }

    pub(super) fn set_metadata_behind(
        &mut self,
        cx: &mut Context<'_>,
        purgatory: &mut ProducePurgatory,
        is_behind: bool,
    ) {
        if std::mem::replace(&mut self.is_metadata_behind, is_behind) && !is_behind {
            for batch in std::mem::take(&mut self.batches).into_values().flatten() {
                purgatory.reject(cx, batch.slot, ErrorCode::NOT_LEADER_OR_FOLLOWER);
            }
        }
    }
}
