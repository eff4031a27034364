//! Limits the copies that a shard attempts during a long outage of the store.
//!
//! Each failed copy adds records to the metadata topic, and stays in the index until it is deleted.
//! So partitions with many of them wait, and their deletions, whose retries add no records, show
//! when the store is back. A store that refuses deletions may still accept uploads, and then one
//! copy in each backoff has to find that out.

use base::{Duration, Instant};

#[derive(Debug, Default)]
pub(crate) struct Outage {
    has_last_copy_failed: bool,
    was_last_deletion_refused: bool,
    next_probe_at: Instant,
}

impl Outage {
    /// Whether a partition with many failed copies has to wait.
    pub(crate) fn holds_copies(&self, now: Instant) -> bool {
        let is_probe_due = self.was_last_deletion_refused && now >= self.next_probe_at;
        self.has_last_copy_failed && !is_probe_due
    }

    pub(crate) fn on_copy_started(&mut self, now: Instant, backoff_max: Duration) {
        self.next_probe_at = now + backoff_max;
    }

    pub(crate) fn on_copy_ended(&mut self, has_failed: bool) {
        self.has_last_copy_failed = has_failed;
    }

    pub(crate) fn on_deletion_ended(&mut self, was_refused: bool) {
        self.was_last_deletion_refused = was_refused;
    }
}
