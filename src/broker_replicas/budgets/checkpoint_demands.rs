//! Divides the segment checkpoints of one log directory among the shards.

use std::sync::Arc;

use base::{Duration, Instant, ShardId, SortedMap};

/// The unverified bytes of a shard's logs that are due for a checkpoint, largest first.
pub(crate) type Demand = Arc<[u32]>;

#[derive(Debug, Default)]
pub(crate) struct CheckpointDemands {
    /// As of each shard's last scan, with the time at which that becomes outdated.
    demands: SortedMap<ShardId, (Demand, Instant)>,
}

impl CheckpointDemands {
    /// Replaces a shard's demand, and returns those of the others. A stuck shard loses its share.
    pub(crate) fn exchange(
        &mut self,
        now: Instant,
        shard: ShardId,
        (demand, valid_for): (Demand, Duration),
    ) -> Vec<Demand> {
        self.demands.retain(|other, (_, until)| *other != shard && *until > now);
        if demand.is_empty() {
            return Vec::new();
        }
        let others = self.demands.values().map(|(demand, _)| Arc::clone(demand)).collect();
        self.demands.insert(shard, (demand, now + valid_for));
        others
    }
}
