//! ShareFetch requests that wait for records, in the order of their arrival.

use std::collections::BTreeSet;

use base::{Map, Token};

use crate::mail::Requester;

#[derive(Debug)]
pub(super) struct Watch {
    pub(super) requester: Requester,
    pub(super) partitions: Vec<Token>,
    pub(super) bytes_min: u32,
}

/// A request has at most one, so the home shards' memory budgets bound their number.
#[derive(Debug, Default)]
pub(super) struct Watches {
    watches: Map<u64, Watch>,
    by_requester: Map<Requester, u64>,
    by_partition: Map<Token, BTreeSet<u64>>,
    arrivals: u64,
}

impl Watches {
    pub(super) fn len(&self) -> usize {
        self.watches.len()
    }

    pub(super) fn add(&mut self, watch: Watch) {
        self.arrivals += 1;
        for partition in &watch.partitions {
            self.by_partition.entry(*partition).or_default().insert(self.arrivals);
        }
        let previous = self.by_requester.insert(watch.requester, self.arrivals);
        assert!(previous.is_none(), "a request has one watch on a shard");
        self.watches.insert(self.arrivals, watch);
    }

    /// The watches of a share partition, the oldest first.
    pub(super) fn of(&self, partition: Token) -> impl Iterator<Item = &Watch> {
        self.by_partition.get(&partition).into_iter().flatten().map(|it| &self.watches[it])
    }

    /// Returns whether the request had a watch.
    pub(super) fn remove(&mut self, requester: Requester) -> bool {
        let Some(arrival) = self.by_requester.remove(&requester) else { return false };
        for partition in self.watches.remove(&arrival).into_iter().flat_map(|it| it.partitions) {
            if let Some(arrivals) = self.by_partition.get_mut(&partition) {
                arrivals.remove(&arrival);
            }
        }
        true
    }

    /// Forgets a share partition that has no watches left.
    pub(super) fn forget(&mut self, partition: Token) {
        self.by_partition.remove(&partition);
    }
}
