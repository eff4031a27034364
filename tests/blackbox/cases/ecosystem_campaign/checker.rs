//! Compares what a client has printed with what its topic holds.

use std::collections::{BTreeMap, BTreeSet};

/// The programs use a number's remainder as its key.
const KEYS: u64 = 100;

/// The deviations that a client may show. Each was also seen with Kafka.
#[derive(Debug, Clone, Copy)]
pub(super) struct Allowed {
    pub(super) failed: bool,
    pub(super) duplicated: bool,
    pub(super) reordered: bool,
}

/// The numbers that a client has handled.
#[derive(Debug)]
pub(super) struct History {
    pub(super) acked: BTreeSet<u64>,
    pub(super) failed: BTreeSet<u64>,
    pub(super) read: BTreeSet<u64>,
    /// What a `read_committed` consumer finds at the end, in the order of each partition.
    pub(super) stored: Vec<u64>,
}

/// How many records had each outcome.
#[derive(Debug, Default)]
pub(super) struct Counts {
    acked: usize,
    failed: usize,
    lost: usize,
    unread: usize,
    /// Stored, read or skipped, although the producer has reported no result.
    unreported: usize,
    duplicated: usize,
    /// First stored after a higher number with the same key.
    reordered: usize,
}

impl History {
    pub(super) fn count(&self) -> Counts {
        let (mut counts, mut stored, mut highest) =
            (Counts::default(), BTreeSet::new(), BTreeMap::new());
        for &number in &self.stored {
            let highest = highest.entry(number % KEYS).or_insert(number);
            let is_new = stored.insert(number);
            counts.duplicated += usize::from(!is_new);
            counts.reordered += usize::from(is_new && number < *highest);
            *highest = number.max(*highest);
        }
        let sent = &self.acked | &self.failed;
        let mut seen = &stored | &self.read;
        seen.extend(0..sent.last().copied().unwrap_or(0));
        Counts {
            acked: self.acked.len(),
            failed: self.failed.len(),
            lost: self.acked.difference(&stored).count(),
            unread: self.acked.difference(&self.read).count(),
            unreported: seen.difference(&sent).count(),
            ..counts
        }
    }
}

impl Counts {
    pub(super) fn are_within(&self, allowed: Allowed) -> bool {
        self.acked > 0
            && self.lost + self.unread + self.unreported == 0
            && (self.failed == 0 || allowed.failed)
            && (self.duplicated == 0 || allowed.duplicated)
            && (self.reordered == 0 || allowed.reordered)
    }
}
