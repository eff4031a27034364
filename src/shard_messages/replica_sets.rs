//! Gives each replica set a band of adjacent shards, so that a shard talks to few brokers
//! (decision 0090).
//!
//! The brokers form a ring, and a band belongs to the distances of two followers from their leader.
//! In each band, every broker therefore leads for two brokers and follows two.

use std::ops::Range;

use base::{NodeId, SortedMap, SortedSet};
use metadata::{Image, Partition, Topic};

/// The replication factor that has bands, and the number of racks that it fills.
const REPLICAS: usize = 3;
/// A smaller cluster gives no shard more than three peers.
const BROKERS_MIN: usize = 5;

/// One of several equal parts of a node's shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Band {
    pub(crate) index: usize,
    pub(crate) count: usize,
}

impl Band {
    const WHOLE: Self = Self { index: 0, count: 1 };
}

/// The replica sets that a controller chooses from.
#[derive(Debug, Default)]
pub struct ReplicaSets {
    /// Each broker's position. Racks alternate. It is empty if the cluster has no bands.
    ring: SortedMap<NodeId, usize>,
    has_racks: bool,
}

impl ReplicaSets {
    /// Bands need one rack or three equal ones. Otherwise some would get more load than others.
    pub fn of(image: &Image) -> Self {
        let mut racks: SortedMap<Option<&str>, Vec<NodeId>> = SortedMap::new();
        for broker in image.brokers().values() {
            racks.entry(broker.rack.as_deref()).or_default().push(broker.id);
        }
        let (brokers, count) = (image.brokers().len(), racks.len());
        let are_equal = racks.values().all(|rack| rack.len() * count == brokers);
        if brokers < BROKERS_MIN || !are_equal || ![1, REPLICAS].contains(&count) {
            return Self::default();
        }
        let ring = racks.into_values().enumerate();
        let ring = ring.flat_map(|(first, rack)| rack.into_iter().zip((first..).step_by(count)));
        Self { ring: ring.collect(), has_racks: count > 1 }
    }

    /// Which of `shards` shards serve the partition's replica set.
    pub fn shards(&self, partition: &Partition, shards: u16) -> Range<usize> {
        let Band { index, count } = self.band(self.distances(partition));
        index * usize::from(shards) / count..((index + 1) * usize::from(shards)).div_ceil(count)
    }

    /// The band of each partition. Replica sets that were not drawn evenly from the whole cluster
    /// would overload their bands, so their partitions use all shards.
    pub(crate) fn bands(&self, topic: &Topic) -> Vec<Band> {
        const NEIGHBOURS: Option<[usize; 2]> = Some([1, 2]);
        let distances = Vec::from_iter(topic.partitions.values().map(|it| self.distances(it)));
        let first_round = &distances[..distances.len().min(self.ring.len())];
        let brokers: SortedSet<NodeId> =
            topic.partitions.values().flat_map(|it| target_replicas(it)).collect();
        let is_confined = brokers.len() < first_round.len();
        // Without racks, Kafka starts every topic with the brokers in the order of their ids.
        let is_unshuffled = !self.has_racks && first_round.iter().all(|it| *it == NEIGHBOURS);
        let is_skewed = |it| is_confined || (is_unshuffled && it == NEIGHBOURS);
        distances
            .iter()
            .map(|&it| if is_skewed(it) { Band::WHOLE } else { self.band(it) })
            .collect()
    }

    fn distances(&self, partition: &Partition) -> Option<[usize; 2]> {
        let mut positions = target_replicas(partition).map(|node| self.ring.get(&node).copied());
        let (leader, followers) = (positions.next()??, [positions.next()??, positions.next()??]);
        let distance = |position| (position + self.ring.len() - leader) % self.ring.len();
        positions.next().is_none().then(|| followers.map(distance))
    }

    /// The pairs of distances form rows. Every second row is reversed, so that adjacent bands have
    /// a follower in common.
    fn band(&self, distances: Option<[usize; 2]>) -> Band {
        let Some([a, b]) = distances.filter(|[a, b]| a != b && a * b > 0) else {
            return Band::WHOLE;
        };
        let brokers = self.ring.len();
        if self.has_racks {
            let (row, column) = match (a % REPLICAS, b % REPLICAS) {
                (1, 2) => (a / REPLICAS, b / REPLICAS),
                (2, 1) => (b / REPLICAS, a / REPLICAS),
                _ => return Band::WHOLE,
            };
            let width = brokers / REPLICAS;
            let column = if row % 2 == 0 { column } else { width - 1 - column };
            return Band { index: row * width + column, count: width * width };
        }
        let (near, far) = (a.min(b), a.max(b));
        let pairs_from = |near: usize| (brokers - near) * (brokers - near - 1) / 2;
        let column = if near % 2 == 1 { far - near - 1 } else { brokers - 1 - far };
        Band { index: pairs_from(1) - pairs_from(near) + column, count: pairs_from(1) }
    }
}

/// The replicas after any reassignment, with the preferred leader first.
fn target_replicas(partition: &Partition) -> impl Iterator<Item = NodeId> {
    partition.replicas.iter().copied().filter(|it| !partition.removing_replicas.contains(it))
}
