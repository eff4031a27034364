//! Spreads the replicated partitions of one topic over the shards (decision 0090).
//!
//! The result depends only on the metadata, so nodes with equally many shards agree, and a replica
//! fetch touches one shard on each side. On other nodes a partition is at about the same fraction
//! of the shards.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;

use base::{CompactSort, NodeId, Random, ShardId, SortedMap};
use metadata::Topic;

use crate::replica_sets::{Band, ReplicaSets};
use crate::shard_loads::Load;

/// The steps in which a topic's partitions can be shifted between two of their positions.
const PHASES: u64 = 1 << 16;
/// How many partitions are tried for an exchange with one that fits on no shard.
const EXCHANGES_MAX: usize = 128;

/// The preferred shard of each partition; none if it has a single replica. A partition leaves the
/// band of its replica set only to keep the topic even.
pub(crate) fn of(topic: &Topic, sets: &ReplicaSets, shards: usize) -> Vec<Option<ShardId>> {
    let replicas = Vec::from_iter(topic.partitions.values().map(|it| &it.replicas[..]));
    let mut bands: SortedMap<Band, SortedMap<NodeId, Vec<usize>>> = SortedMap::new();
    for (index, band) in sets.bands(topic).into_iter().enumerate() {
        if let [leader, _, ..] = *replicas[index] {
            bands.entry(band).or_default().entry(leader).or_default().push(index);
        }
    }
    let mut spread = Spread::new(&replicas, shards);
    let mut displaced = Vec::new();
    for (band, by_leader) in bands {
        let seed = u128::from_be_bytes(topic.id.0) as u64 ^ band.index as u64;
        let mut random = Random::new(seed);
        let phase = (random.below(PHASES) as f64 + 0.5) / PHASES as f64;
        let order = interleave(by_leader.into_values(), &mut random);
        for (rank, &index) in order.iter().enumerate() {
            let position = band.index as f64 + (rank as f64 + phase) / order.len() as f64;
            let shard = ((position * shards as f64) as usize / band.count).min(shards - 1);
            if spread.fits(index, shard) {
                spread.place(index, shard);
            } else {
                displaced.push((index, shard));
            }
        }
    }
    for (index, wanted) in displaced {
        let cost = |&shard: &usize| (spread.excess(index, shard), shard.abs_diff(wanted));
        let shard = (0..shards).min_by_key(cost).expect("a broker has data shards");
        let vacated = if spread.fits(index, shard) { None } else { spread.exchange(index, shard) };
        spread.place(index, vacated.unwrap_or(shard));
    }
    spread.shards.into_iter().map(|shard| shard.map(|it| ShardId(it as u16))).collect()
}

/// Orders partitions so that the leaders take turns. A leader's consecutive partitions are far
/// apart, and those that a topic gains later fall between the earlier ones.
fn interleave(by_leader: impl Iterator<Item = Vec<usize>>, random: &mut Random) -> Vec<usize> {
    let mut order = Vec::new();
    for indexes in by_leader {
        // The leaders with a further partition go first, so that the last round skips no turn.
        let (turn, start) = ((Reverse(indexes.len()), random.next_u64()), random.next_u64());
        let places = (0_u64..).map(|number| number.reverse_bits().wrapping_add(start));
        let mut own = Vec::from_iter(places.zip(indexes));
        own.compact_sort();
        order.extend(own.into_iter().enumerate().map(|(round, (_, index))| (round, turn, index)));
    }
    order.compact_sort();
    order.into_iter().map(|(.., index)| index).collect()
}

/// The topic's load on each shard of each broker.
struct Spread<'a> {
    /// The replicas of each partition, and its shard.
    partitions: &'a [&'a [NodeId]],
    shards: Vec<Option<usize>>,
    brokers: SortedMap<NodeId, BrokerSpread>,
}

struct BrokerSpread {
    loads: Vec<Load>,
    /// The placed partitions that it leads.
    led: Vec<usize>,
    /// The leaders that every shard gets, and how many shards may still get one more.
    leaders_each: usize,
    leaders_left: usize,
    replicas_max: usize,
}

impl<'a> Spread<'a> {
    fn new(partitions: &'a [&'a [NodeId]], shards: usize) -> Self {
        let mut totals: SortedMap<NodeId, Load> = SortedMap::new();
        for replicas in partitions.iter().filter(|it| it.len() > 1) {
            replicas.iter().for_each(|node| totals.entry(*node).or_default().replicas += 1);
            totals.entry(replicas[0]).or_default().leaders += 1;
        }
        let broker = |total: Load| BrokerSpread {
            loads: vec![Load::default(); shards],
            led: Vec::new(),
            leaders_each: total.leaders / shards,
            leaders_left: total.leaders % shards,
            // Without some slack, few partitions would fit on all of their brokers.
            replicas_max: (total.replicas + total.replicas.div_ceil(4).min(shards))
                .min(partitions.len())
                .div_ceil(shards),
        };
        let brokers = totals.into_iter().map(|(node, total)| (node, broker(total))).collect();
        Self { partitions, shards: vec![None; partitions.len()], brokers }
    }

    fn fits(&self, index: usize, shard: usize) -> bool {
        self.excess(index, shard) == Load::default()
    }

    /// By how much a partition would overfill `shard` on its brokers.
    fn excess(&self, index: usize, shard: usize) -> Load {
        let mut excess = Load::default();
        let brokers = self.partitions[index].iter().filter_map(|node| self.brokers.get(node));
        for (rank, broker) in brokers.enumerate() {
            let load = broker.loads[shard];
            let leaders_max = broker.leaders_each + usize::from(broker.leaders_left > 0);
            excess.leaders += usize::from(rank == 0 && load.leaders >= leaders_max);
            excess.replicas += (load.replicas + 1).saturating_sub(broker.replicas_max);
        }
        excess
    }

    fn place(&mut self, index: usize, shard: usize) {
        self.leader(index).led.push(index);
        self.add(index, shard);
    }

    /// Moves another partition of the same leader to `shard`, if both then fit. Returns the shard
    /// that it has left.
    fn exchange(&mut self, index: usize, shard: usize) -> Option<usize> {
        let led = self.leader(index).led.len();
        for number in (0..led).step_by(led / EXCHANGES_MAX + 1) {
            let other = self.leader(index).led[number];
            let vacated = self.remove(other);
            if vacated != shard && self.fits(other, shard) {
                self.add(other, shard);
                if self.fits(index, vacated) {
                    return Some(vacated);
                }
                self.remove(other);
            }
            self.add(other, vacated);
        }
        None
    }

    fn add(&mut self, index: usize, shard: usize) {
        self.shards[index] = Some(shard);
        for node in self.partitions[index] {
            self.broker(*node).loads[shard].replicas += 1;
        }
        let leader = self.leader(index);
        leader.loads[shard].leaders += 1;
        leader.leaders_left -= usize::from(leader.loads[shard].leaders > leader.leaders_each);
    }

    fn remove(&mut self, index: usize) -> usize {
        let shard = self.shards[index].take().expect("it was placed");
        for node in self.partitions[index] {
            self.broker(*node).loads[shard].replicas -= 1;
        }
        let leader = self.leader(index);
        leader.leaders_left += usize::from(leader.loads[shard].leaders > leader.leaders_each);
        leader.loads[shard].leaders -= 1;
        shard
    }

    fn leader(&mut self, index: usize) -> &mut BrokerSpread {
        self.broker(self.partitions[index][0])
    }

    fn broker(&mut self, node: NodeId) -> &mut BrokerSpread {
        self.brokers.get_mut(&node).expect("its replicas were counted")
    }
}
