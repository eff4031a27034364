//! Counts which pairs of storage events occurred on one partition.

use std::collections::BTreeSet;

/// A sweep of at least this many seeds must see every pair.
const SEEDS_FOR_ALL_PAIRS: u64 = 2_000;

/// Something that happened to a partition. A request that had no effect does not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Event {
    Roll,
    Truncation,
    Compaction,
    PolicyChange,
    Retention,
    DeleteRecords,
    Reassignment,
    DirectoryMove,
    Recreation,
    UncleanElection,
    FullDisk,
    Kill,
    PowerLoss,
    Abort,
    Deduplication,
}

const EVENTS: [Event; 15] = [
    Event::Roll,
    Event::Truncation,
    Event::Compaction,
    Event::PolicyChange,
    Event::Retention,
    Event::DeleteRecords,
    Event::Reassignment,
    Event::DirectoryMove,
    Event::Recreation,
    Event::UncleanElection,
    Event::FullDisk,
    Event::Kill,
    Event::PowerLoss,
    Event::Abort,
    Event::Deduplication,
];

/// For each pair of events, the number of partitions that had both.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventPairs([[u32; EVENTS.len()]; EVENTS.len()]);

impl EventPairs {
    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        for (own, other) in self.0.as_flattened_mut().iter_mut().zip(other.0.as_flattened()) {
            *own += other;
        }
    }

    /// Summarises a sweep of `seeds` seeds.
    ///
    /// # Errors
    /// The sweep is long enough to require every pair, and some never occurred.
    pub fn check(&self, seeds: u64) -> Result<String, String> {
        let pairs = EVENTS.iter().flat_map(|&first| EVENTS.map(|second| (first, second)));
        let pairs = pairs.filter(|(first, second)| first < second);
        let count = |&(first, second): &(Event, Event)| self.0[first as usize][second as usize];
        let missing: Vec<_> = pairs.clone().filter(|pair| count(pair) == 0).collect();
        let rarest = pairs.min_by_key(count).expect("there are several events");
        match missing.len() {
            0 => Ok(format!("all pairs of events occurred; {rarest:?} {} times", count(&rarest))),
            number if seeds < SEEDS_FOR_ALL_PAIRS => {
                Ok(format!("{number} pairs of events did not occur"))
            }
            _ => Err(format!("these pairs of events never occurred: {missing:?}")),
        }
    }

    pub(crate) fn add_partition(&mut self, events: &BTreeSet<Event>) {
        for &first in events {
            for &second in events {
                self.0[first as usize][second as usize] += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_sweep_fails_unless_each_pair_met_on_one_partition() {
        let mut pairs = EventPairs::default();
        for absent in [Event::Roll, Event::Kill] {
            pairs.add_partition(&EVENTS.into_iter().filter(|event| *event != absent).collect());
        }
        assert!(pairs.check(SEEDS_FOR_ALL_PAIRS - 1).is_ok());
        assert!(pairs.check(SEEDS_FOR_ALL_PAIRS).unwrap_err().ends_with("[(Roll, Kill)]"));
        pairs.add_partition(&[Event::Roll, Event::Kill].into());
        assert!(pairs.check(SEEDS_FOR_ALL_PAIRS).is_ok());
    }
}
