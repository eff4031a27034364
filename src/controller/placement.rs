//! Replica placement for new partitions (`StripedReplicaPlacer`).
//!
//! Replicas are striped across racks, to limit the impact of a rack failure, and round-robin within
//! a rack. A rack's fenced brokers are used last, and never as the preferred leader.

use base::{NodeId, Random, SortedMap};
use metadata::{Broker, Image};

/// From this size on, a cluster without racks also shuffles before a topic's first partition.
/// Brokers divide their shards among the replica sets, so all should be equally likely.
const SHUFFLED_BROKERS_MIN: usize = 5;

/// A round-robin list of brokers. Each round starts one position later.
#[derive(Clone, Debug, Default)]
struct Ring {
    brokers: Vec<NodeId>,
    start: usize,
    taken: usize,
    round: usize,
}

impl Ring {
    fn randomize_start(&mut self, random: &mut Random) {
        if !self.brokers.is_empty() {
            self.start = draw(random, self.brokers.len());
        }
    }

    fn next(&mut self, round: usize) -> Option<NodeId> {
        let count = self.brokers.len();
        if count == 0 {
            return None;
        }
        if self.round != round {
            (self.round, self.taken, self.start) = (round, 0, (self.start + 1) % count);
        }
        if self.taken == count {
            return None;
        }
        let broker = self.brokers.get((self.start + self.taken) % count).copied();
        self.taken += 1;
        broker
    }
}

#[derive(Clone, Debug, Default)]
struct Rack {
    unfenced: Ring,
    fenced: Ring,
}

impl Rack {
    fn next(&mut self, round: usize) -> Option<NodeId> {
        self.unfenced.next(round).or_else(|| self.fenced.next(round))
    }
}

#[derive(Debug)]
pub(crate) struct Placer<'a> {
    random: &'a mut Random,
    /// Shuffled after as many partitions as there are unfenced brokers.
    racks: Vec<Rack>,
    brokers: usize,
    unfenced_brokers: usize,
    round: usize,
    /// How many partitions were placed since the last shuffle.
    placed: usize,
    /// Which rack the next partition begins with.
    first_rack: usize,
}

impl<'a> Placer<'a> {
    pub(crate) fn new(image: &Image, random: &'a mut Random) -> Self {
        let mut racks: SortedMap<Option<&str>, Rack> = SortedMap::new();
        let usable = image.brokers().values().filter(|broker| can_take_partitions(broker));
        for broker in usable.clone() {
            let rack = racks.entry(broker.rack.as_deref()).or_default();
            let ring = if broker.fenced { &mut rack.fenced } else { &mut rack.unfenced };
            ring.brokers.push(broker.id);
        }
        let mut racks: Vec<Rack> = racks.into_values().collect();
        for rack in &mut racks {
            rack.unfenced.randomize_start(random);
            rack.fenced.randomize_start(random);
        }
        let first_rack = if racks.is_empty() { 0 } else { draw(random, racks.len()) };
        let unfenced_brokers = usable.clone().filter(|broker| !broker.fenced).count();
        let brokers = usable.count();
        let mut placer =
            Self { random, racks, brokers, unfenced_brokers, round: 0, placed: 0, first_rack };
        if placer.racks.len() == 1 && brokers >= SHUFFLED_BROKERS_MIN {
            placer.shuffle();
        }
        placer
    }

    /// The replicas of the next partition, or the message for INVALID_REPLICATION_FACTOR.
    pub(crate) fn place(&mut self, replication_factor: i16) -> Result<Vec<NodeId>, String> {
        let Some(replicas) = usize::try_from(replication_factor).ok().filter(|count| *count > 0)
        else {
            return Err(format!("a replication factor of {replication_factor} is below 1."));
        };
        if self.unfenced_brokers == 0 {
            return Err("no unfenced broker has an uncordoned log directory.".to_owned());
        }
        if replicas > self.brokers {
            return Err(format!(
                "replication factor {replicas} exceeds the {} broker(s) with an uncordoned log \
                 directory.",
                self.brokers
            ));
        }
        if self.placed == self.unfenced_brokers {
            self.shuffle();
        }
        let placed = self.stripe(replicas);
        self.round += 1;
        self.placed += 1;
        self.first_rack = (self.first_rack + 1) % self.racks.len();
        Ok(placed)
    }

    fn stripe(&mut self, replicas: usize) -> Vec<NodeId> {
        let (count, round) = (self.racks.len(), self.round);
        let mut placed = Vec::with_capacity(replicas);
        // The leader comes from the first rack that has an unfenced broker.
        let mut leader_rack = None;
        for step in 0..count {
            let index = (self.first_rack + step) % count;
            if let Some(leader) =
                self.racks.get_mut(index).and_then(|rack| rack.unfenced.next(round))
            {
                placed.push(leader);
                leader_rack = Some(index);
                break;
            }
        }
        // The followers come from each rack in turn. The first pass skips the leader's rack.
        let mut index = self.first_rack;
        while placed.len() < replicas {
            if leader_rack == Some(index) {
                leader_rack = None;
            } else if let Some(broker) = self.racks.get_mut(index).and_then(|rack| rack.next(round))
            {
                placed.push(broker);
            }
            index = (index + 1) % count;
        }
        placed
    }

    /// Varies the replica sets, so that the same brokers are not always paired.
    fn shuffle(&mut self) {
        self.placed = 0;
        shuffle(&mut self.racks, self.random);
        for rack in &mut self.racks {
            shuffle(&mut rack.unfenced.brokers, self.random);
            shuffle(&mut rack.fenced.brokers, self.random);
        }
    }
}

/// Whether the broker has an uncordoned log directory.
pub(crate) fn can_take_partitions(broker: &Broker) -> bool {
    let cordoned = broker.cordoned_directories.as_deref().unwrap_or_default();
    broker.directories.is_empty()
        || broker.directories.iter().any(|directory| !cordoned.contains(directory))
}

fn draw(random: &mut Random, bound: usize) -> usize {
    let bound = u64::try_from(bound).expect("a length fits a u64");
    usize::try_from(random.below(bound)).expect("the value is below a usize")
}

fn shuffle<T>(items: &mut [T], random: &mut Random) {
    for index in (1..items.len()).rev() {
        items.swap(index, draw(random, index + 1));
    }
}

#[cfg(test)]
mod tests {

    use base::SortedSet;
    use proptest::prelude::*;

    use super::*;
    use crate::tests::harness::image_with_brokers;

    proptest! {
        #[test]
        fn replicas_are_distinct_and_spread(
            seed: u64,
            racks in proptest::collection::vec((0_u8..4, proptest::bool::weighted(0.2)), 1..12),
            replication_factor in 1_i16..12,
        ) {
            let brokers: Vec<(i32, Option<String>, bool)> = racks
                .iter()
                .zip(0..)
                .map(|((rack, fenced), id)| (id, Some(format!("r{rack}")), *fenced))
                .collect();
            let image = image_with_brokers(&brokers);
            let mut random = Random::new(seed);
            let mut placer = Placer::new(&image, &mut random);
            let unfenced = brokers.iter().filter(|(_, _, fenced)| !fenced).count();
            for _ in 0..30 {
                let placed = placer.place(replication_factor);
                let possible = unfenced > 0
                    && usize::try_from(replication_factor).expect("small") <= brokers.len();
                prop_assert_eq!(placed.is_ok(), possible);
                let Ok(placed) = placed else { return Ok(()) };
                let distinct: SortedSet<_> = placed.iter().collect();
                prop_assert_eq!(distinct.len(), placed.len());
                prop_assert!(!image.broker(placed[0]).expect("registered broker").fenced);
                // A rack is reused only after all racks have a replica.
                let racks_all: SortedSet<_> = brokers.iter().map(|(_, rack, _)| rack).collect();
                let racks_used: SortedSet<_> = placed
                    .iter()
                    .map(|id| image.broker(*id).expect("registered broker").rack.clone())
                    .collect();
                prop_assert_eq!(racks_used.len(), racks_all.len().min(placed.len()));
            }
        }
    }

    #[test]
    fn leaders_are_spread_evenly() {
        let brokers: Vec<_> = (0..3).map(|id| (id, None, false)).collect();
        let image = image_with_brokers(&brokers);
        let mut random = Random::new(5);
        let mut placer = Placer::new(&image, &mut random);
        let mut leaders = [0; 3];
        for _ in 0..30 {
            let placed = placer.place(2).expect("can be placed");
            leaders[usize::try_from(placed[0].0).expect("small")] += 1;
        }
        assert_eq!(leaders, [10, 10, 10]);
    }

    #[test]
    fn small_topics_use_every_replica_set() {
        let brokers: Vec<_> = (0..6).map(|id| (id, None, false)).collect();
        let (image, mut random) = (image_with_brokers(&brokers), Random::new(5));
        let sets = (0..300).map(|_| {
            let placed = Placer::new(&image, &mut random).place(3).expect("can be placed");
            placed.iter().map(|node| 1 << node.0).sum::<u32>()
        });
        assert_eq!(SortedSet::from_iter(sets).len(), 20);
    }

    #[test]
    fn impossible_placements_are_rejected() {
        let one = image_with_brokers(&[(1, None, false)]);
        let fenced = image_with_brokers(&[(1, None, true)]);
        let cases = [
            (&one, 0, "a replication factor of 0 is below 1."),
            (
                &one,
                2,
                "replication factor 2 exceeds the 1 broker(s) with an uncordoned log directory.",
            ),
            (&fenced, 1, "no unfenced broker has an uncordoned log directory."),
        ];
        for (image, replication_factor, message) in cases {
            let mut random = Random::new(1);
            let placed = Placer::new(image, &mut random).place(replication_factor);
            assert_eq!(placed, Err(message.to_owned()));
        }
    }
}
