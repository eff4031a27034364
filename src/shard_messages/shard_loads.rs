//! Chooses the shards of new replicas.
//!
//! A replicated partition has a preferred shard that depends only on the metadata, so nodes with
//! equally many shards agree, and a replica fetch touches one shard on each side.

use base::{NodeId, ShardId, SortedMap};
use metadata::Topic;

/// A number of replicas, and how many of them are preferred leaders.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Load {
    pub(crate) leaders: usize,
    pub(crate) replicas: usize,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ShardLoads(Vec<Load>);

impl ShardLoads {
    pub(crate) fn new(shards: u16) -> Self {
        Self(vec![Load::default(); usize::from(shards)])
    }

    pub(crate) fn replace(&mut self, shard: ShardId, old: Load, new: Load) {
        let load = &mut self.0[usize::from(shard.0)];
        load.leaders = load.leaders + new.leaders - old.leaders;
        load.replicas = load.replicas + new.replicas - old.replicas;
    }

    /// The preferred shard of each partition; none if it has a single replica. Each leader's
    /// partitions go round the shards from their own starting point. Going by the partition index
    /// would put all of a broker's leaders on a few shards.
    pub(crate) fn preferences(&self, topic: &Topic) -> Vec<Option<usize>> {
        let mut leaders: SortedMap<Option<&NodeId>, usize> =
            topic.partitions.values().map(|partition| (partition.replicas.first(), 0)).collect();
        let [.., high, low] = topic.id.0;
        let start = usize::from(u16::from_be_bytes([high, low]));
        let (shards, count) = (self.0.len(), leaders.len());
        for (rank, next) in leaders.values_mut().enumerate() {
            *next = start + rank * shards / count;
        }
        let preferences = topic.partitions.values().map(|partition| {
            let next = leaders.entry(partition.replicas.first()).or_default();
            *next += 1;
            (partition.replicas.len() > 1).then_some(*next % shards)
        });
        preferences.collect()
    }

    /// The load that a shard may have once `new` is placed: a quarter above the mean, plus one.
    pub(crate) fn limit(&self, new: impl Iterator<Item = Load>) -> Load {
        let all = self.0.iter().copied().chain(new);
        let total = all.fold((0, 0), |sum, load| (sum.0 + load.leaders, sum.1 + load.replicas));
        let limit = |total: usize| (total * 5).div_ceil(self.0.len() * 4) + 1;
        Load { leaders: limit(total.0), replicas: limit(total.1) }
    }

    /// The first shard from `preferred` on that has room, or without a preference the least loaded.
    pub(crate) fn choose(&self, preferred: Option<usize>, new: Load, limit: Load) -> ShardId {
        let (start, limit) = preferred.map_or((0, Load::default()), |shard| (shard, limit));
        let excess = |shard: &usize| Load {
            leaders: (self.0[*shard].leaders + 1).saturating_sub(limit.leaders) * new.leaders,
            replicas: (self.0[*shard].replicas + 1).saturating_sub(limit.replicas),
        };
        let shard = (start..self.0.len()).chain(0..start).min_by_key(excess);
        ShardId(shard.and_then(|it| u16::try_from(it).ok()).expect("a broker has data shards"))
    }
}
