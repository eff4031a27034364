//! Counts the replicas of each shard, and the room for new ones.

use base::ShardId;

/// A number of replicas, and how many of them are preferred leaders.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Load {
    pub(crate) leaders: usize,
    pub(crate) replicas: usize,
}

impl Load {
    pub(crate) fn max_each(self, other: Self) -> Self {
        Self {
            leaders: self.leaders.max(other.leaders),
            replicas: self.replicas.max(other.replicas),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ShardLoads(Vec<Load>);

impl ShardLoads {
    pub(crate) fn new(shards: u16) -> Self {
        Self(vec![Load::default(); usize::from(shards)])
    }

    pub(crate) fn replicas(&self) -> usize {
        self.0.iter().map(|load| load.replicas).sum()
    }

    pub(crate) fn replace(&mut self, shard: ShardId, old: Load, new: Load) {
        let load = &mut self.0[usize::from(shard.0)];
        load.leaders = load.leaders + new.leaders - old.leaders;
        load.replicas = load.replicas + new.replicas - old.replicas;
    }

    pub(crate) fn shards(&self) -> u16 {
        self.0.len() as u16
    }

    /// The most leaders and the most replicas of any shard.
    pub(crate) fn highest(&self) -> Load {
        self.0.iter().copied().fold(Load::default(), Load::max_each)
    }

    /// The load that a shard may have once `new` is placed: a quarter above the mean, plus one.
    pub(crate) fn limit(&self, new: impl Iterator<Item = Load>) -> Load {
        let all = self.0.iter().copied().chain(new);
        let total = all.fold((0, 0), |sum, load| (sum.0 + load.leaders, sum.1 + load.replicas));
        let limit = |total: usize| (total * 5).div_ceil(self.0.len() * 4) + 1;
        Load { leaders: limit(total.0), replicas: limit(total.1) }
    }

    /// By how much a `new` replica would take a shard beyond `limit`.
    pub(crate) fn excess(&self, shard: ShardId, new: Load, limit: Load) -> Load {
        let load = self.0[usize::from(shard.0)];
        Load {
            leaders: (load.leaders + 1).saturating_sub(limit.leaders) * new.leaders,
            replicas: (load.replicas + 1).saturating_sub(limit.replicas),
        }
    }
}
