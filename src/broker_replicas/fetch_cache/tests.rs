use base::Random;

use super::Priority::{Broker, Consumer, Follower};
use super::*;

const LIMIT: usize = PARTITIONS_PER_SHARD_MIN;

struct Harness {
    cache: FetchCache,
    now: Instant,
    random: Random,
    /// The sessions that were admitted, including evicted ones. Each is on a shard of its own.
    places: Vec<Place>,
}

impl Harness {
    fn new(slots: usize, sessions: &[(Priority, usize)]) -> Self {
        let (cache, random) = (FetchCache::new(slots, 1), Random::new(1));
        let mut harness = Self { cache, now: Instant::ZERO, random, places: Vec::new() };
        for &(priority, weight) in sessions {
            assert_eq!(harness.admit(priority, weight), Some(vec![]));
        }
        harness
    }

    /// Returns the positions of the evicted sessions in `places`.
    fn admit(&mut self, priority: Priority, weight: usize) -> Option<Vec<u16>> {
        let shard = ShardId(self.places.len() as u16);
        let new_id = || self.random.below(1 << 30) as i32;
        let (place, evicted) = self.cache.admit(self.now, shard, (priority, weight), new_id)?;
        self.places.push(place);
        Some(
            evicted
                .iter()
                .map(|(shard, _)| shard.0)
                .collect::<SortedSet<_>>()
                .into_iter()
                .collect(),
        )
    }

    /// Lets the eviction time pass, while these sessions are in use.
    fn age(&mut self, active: &[usize]) {
        self.now = self.now + EVICTION_TIME;
        active.iter().for_each(|index| self.places[*index].touch(self.now));
    }
}

#[test]
fn a_full_cache_evicts_an_idle_session_and_then_an_old_smaller_one() {
    let mut harness = Harness::new(3, &[(Consumer, 2), (Consumer, 9), (Consumer, 1)]);
    assert_eq!(harness.admit(Consumer, 50), None, "all are young");
    harness.age(&[0, 2]);
    assert_eq!(harness.admit(Consumer, 1), Some(vec![1]));
    assert_eq!(harness.admit(Consumer, 1), None, "none is smaller");
    assert_eq!(harness.admit(Consumer, 3), Some(vec![2]));
    assert!(harness.places[0].resize(3));
    assert_eq!(harness.admit(Consumer, 3), None);
    assert_eq!(harness.admit(Consumer, 4), Some(vec![0]));
    assert!(!harness.places[0].resize(1) && !harness.places[0].move_to(ShardId(9)));
    harness.places.pop();
    assert_eq!(harness.admit(Consumer, 1), Some(vec![]), "a dropped place is free");
}

#[test]
fn followers_without_proof_evict_consumers_from_at_most_half_of_the_slots() {
    let mut harness = Harness::new(4, &[4, 3, 2, 1].map(|weight| (Consumer, weight)));
    let evicted = [(); 3].map(|()| harness.admit(Follower, 1));
    assert_eq!(evicted, [Some(vec![3]), Some(vec![2]), None]);
    harness.age(&[0, 1, 4, 5]);
    let evicted = [(); 3].map(|()| harness.admit(Consumer, 50));
    assert_eq!(evicted, [Some(vec![1]), Some(vec![0]), None], "an active follower stays");
}

#[test]
fn brokers_and_clients_take_nothing_from_each_other() {
    let mut harness = Harness::new(1, &[(Broker, LIMIT), (Consumer, LIMIT), (Broker, LIMIT)]);
    harness.age(&[]);
    assert_eq!(harness.admit(Broker, BROKER_PARTITIONS_MAX - 2 * LIMIT), Some(vec![]));
    assert_eq!(harness.admit(Broker, 1), None);
    assert_eq!(harness.admit(Consumer, 1), Some(vec![1]));
    assert_eq!(Harness::new(0, &[]).admit(Broker, 1), None);
}

#[test]
fn the_partitions_of_all_sessions_are_limited() {
    let mut harness = Harness::new(10, &[(Consumer, 2), (Consumer, LIMIT - 3)]);
    assert_eq!(harness.admit(Consumer, 2), None);
    assert!(!harness.places[0].resize(4) && harness.places[0].resize(3));
    harness.age(&[]);
    assert_eq!(harness.admit(Follower, LIMIT + 1), None);
    assert_eq!(harness.cache.shard_of(harness.places[1].id()), Some(ShardId(1)), "not in vain");
    assert_eq!(harness.admit(Consumer, LIMIT), Some(vec![0, 1]));
}
