//! Counts what a Fetch has on this shard while it waits for `min_bytes`.
//!
//! A change of a log counts only that partition again. The others are not visited until the request
//! may be complete.

use base::Map;
use shard_messages::{Readiness, Tally};

/// The caller identifies each partition by a number.
#[derive(Debug)]
pub(super) struct ByteCount {
    tally: Tally,
    /// The partitions that have records.
    by_partition: Map<u64, u32>,
    sum: u64,
    /// The highest sum so far, which the tally includes.
    tallied: u64,
    changed: Vec<u64>,
    /// Whether a read of all partitions is due. It may have to wait for a log.
    is_read_due: bool,
}

impl ByteCount {
    #[inline(never)]
    pub(super) fn new(tally: Tally) -> Box<Self> {
        let (by_partition, changed) = (Map::default(), Vec::new());
        let (sum, tallied, is_read_due) = (0, 0, false);
        Box::new(Self { tally, by_partition, sum, tallied, changed, is_read_due })
    }

    /// Takes the results of a read of all partitions that has found too little. Returns whether
    /// that may be enough together with the records of the other owners.
    pub(super) fn on_read(&mut self, results: impl Iterator<Item = (u64, Readiness)>) -> bool {
        self.by_partition.clear();
        self.changed.clear();
        self.by_partition.extend(results.map(|(id, it)| (id, it.get())).filter(|it| it.1 > 0));
        self.sum = self.by_partition.values().copied().map(u64::from).sum();
        self.is_read_due = false;
        self.update_tally()
    }

    #[inline(never)]
    pub(super) fn on_change(&mut self, partition: u64) {
        if !self.is_read_due {
            self.changed.push(partition);
        }
    }

    /// Counts the partitions that have changed. Returns whether all must be read.
    pub(super) fn needs_read(&mut self, mut count: impl FnMut(u64) -> Readiness) -> bool {
        while !self.is_read_due
            && let Some(partition) = self.changed.pop()
        {
            let found = count(partition);
            if found == Readiness::IMMEDIATE {
                self.is_read_due = true;
            } else {
                let earlier = self.by_partition.insert(partition, found.get()).unwrap_or(0);
                self.sum = self.sum - u64::from(earlier) + u64::from(found.get());
                self.is_read_due = self.update_tally();
            }
        }
        self.is_read_due
    }

    fn update_tally(&mut self) -> bool {
        if self.sum > self.tallied {
            self.tally.add(self.sum - std::mem::replace(&mut self.tallied, self.sum));
        }
        self.tally.is_reached()
    }
}
