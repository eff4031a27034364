//! Limits the copies that a node attempts during a long outage of the store.
//!
//! Each failed copy adds records to the metadata topic, and stays in the index until it is deleted.
//! So partitions with many of them wait, and their deletions, whose retries add no records, show
//! when the store is back. A store that refuses deletions may still accept uploads, and then one
//! copy in each backoff has to find that out.

use std::sync::Arc;

use base::{Duration, Instant, Locked};

/// The node's recent results from the store. Clones share their state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outage(Arc<Locked<State>>);

#[derive(Debug, Default)]
struct State {
    has_last_copy_failed: bool,
    was_last_deletion_refused: bool,
    next_probe_at: Instant,
}

impl Outage {
    /// Whether a partition with many failed copies has to wait.
    pub(crate) fn holds_copies(&self, now: Instant) -> bool {
        self.0.with(|it| {
            let is_probe_due = it.was_last_deletion_refused && now >= it.next_probe_at;
            it.has_last_copy_failed && !is_probe_due
        })
    }

    pub(crate) fn on_copy_started(&self, now: Instant, backoff_max: Duration) {
        self.0.with(|it| it.next_probe_at = now + backoff_max);
    }

    pub(crate) fn on_copy_ended(&self, has_failed: bool) {
        self.0.with(|it| it.has_last_copy_failed = has_failed);
    }

    pub(crate) fn on_deletion_ended(&self, was_refused: bool) {
        self.0.with(|it| it.was_last_deletion_refused = was_refused);
    }
}
