//! Compares what a client has printed with what its topic holds.

use std::collections::{BTreeMap, BTreeSet};

/// The programs use a number's remainder as its key.
pub(crate) const KEYS: u64 = 100;

/// The deviations that a client may show. Each was also seen with Kafka.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Allowed {
    pub(crate) failed: bool,
    pub(crate) duplicated: bool,
    pub(crate) reordered: bool,
}

/// The numbers that a client has handled.
#[derive(Debug)]
pub(crate) struct History {
    pub(crate) acked: BTreeSet<u64>,
    pub(crate) failed: BTreeSet<u64>,
    pub(crate) read: BTreeSet<u64>,
    /// What a `read_committed` consumer finds at the end, in the order of each partition.
    pub(crate) stored: Vec<u64>,
}

/// How many records had each outcome.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    acked: usize,
    failed: usize,
    pub(crate) lost: usize,
    unread: usize,
    /// Stored, read or skipped, although the producer has reported no result.
    unreported: usize,
    pub(crate) duplicated: usize,
    /// First stored after a higher number with the same key.
    pub(crate) reordered: usize,
}

impl History {
    pub(crate) fn count(&self) -> Counts {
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
    pub(crate) fn are_within(&self, allowed: Allowed) -> bool {
        self.acked > 0
            && self.lost + self.unread + self.unreported == 0
            && (self.failed == 0 || allowed.failed)
            && (self.duplicated == 0 || allowed.duplicated)
            && (self.reordered == 0 || allowed.reordered)
    }
}
