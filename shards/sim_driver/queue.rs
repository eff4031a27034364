//! The queue of scheduled events.

use std::collections::BTreeMap;

use base::Instant;
use smart_default::SmartDefault;

/// Ordered by time, then by insertion, so that ties are deterministic.
#[derive(Debug, SmartDefault)]
pub(crate) struct Queue<T> {
    entries: BTreeMap<(Instant, u64), T>,
    sequence: u64,
}

impl<T> Queue<T> {
    pub(crate) fn push(&mut self, at: Instant, entry: T) {
        self.sequence += 1;
        self.entries.insert((at, self.sequence), entry);
    }

    pub(crate) fn next_at(&self) -> Option<Instant> {
        self.entries.first_key_value().map(|(&(at, _), _)| at)
    }

    pub(crate) fn pop(&mut self) -> Option<(Instant, T)> {
        self.entries.pop_first().map(|((at, _), entry)| (at, entry))
    }

    /// Removes all entries, in order.
    pub(crate) fn take_all(&mut self) -> Vec<T> {
        std::mem::take(&mut self.entries).into_values().collect()
    }
}
