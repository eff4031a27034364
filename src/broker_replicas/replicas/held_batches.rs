//! The batches for partitions that this broker leads in the latest image, which the shard has not
//! applied yet. It may have many changes queued, or wait for a drain (decision 0101).

use base::SortedMap;
use shard_messages::PartitionKey;

use super::append::ClientBatch;

/// The home shards' memory budgets bound it: records stay charged until they are written.
#[derive(Debug, Default)]
pub(super) struct HeldBatches {
    batches: SortedMap<PartitionKey, Vec<ClientBatch>>,
    /// Whether the home shards may route by an image that this shard has not applied yet.
    pub(super) is_metadata_behind: bool,
}

impl HeldBatches {
    pub(super) fn hold(&mut self, batch: ClientBatch) {
        self.batches.entry(batch.part.key).or_default().push(batch.unpinned());
    }

    pub(super) fn take(&mut self, key: PartitionKey) -> Vec<ClientBatch> {
        self.batches.remove(&key).unwrap_or_default()
    }

    pub(super) fn take_all(&mut self) -> impl Iterator<Item = ClientBatch> + use<> {
        std::mem::take(&mut self.batches).into_values().flatten()
    }
}
