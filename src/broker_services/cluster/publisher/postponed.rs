//! The planned changes of leader that wait while the old leader drains (decision 0101).

use base::{Duration, Instant};
use replication_rules::DrainRole;
use shard_messages::PartitionKey;

use super::ReplicaChange;

/// A change of leader, and what this replica does until it applies that.
#[derive(Debug)]
pub struct PlannedChange {
    pub key: PartitionKey,
    pub role: DrainRole,
    pub(super) timeout: Duration,
    pub(super) change: ReplicaChange,
}

/// They all come from one image, so there is at most one per replica.
#[derive(Debug, Default)]
pub(super) struct Postponed {
    /// In the order of their deadlines.
    changes: Vec<(Instant, PlannedChange)>,
}

impl Postponed {
    pub(super) fn add(&mut self, now: Instant, planned: PlannedChange) {
        let deadline = now + planned.timeout;
        let index = self.changes.partition_point(|(other, _)| *other <= deadline);
        self.changes.insert(index, (deadline, planned));
    }

    #[inline]
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.changes.first().map(|(deadline, _)| *deadline)
    }

    /// Removes the changes whose drains have finished or timed out.
    pub(super) fn take_due(
        &mut self,
        now: Instant,
        is_drained: impl Fn(&PlannedChange) -> bool,
    ) -> impl Iterator<Item = ReplicaChange> {
        let expired = self.changes.iter().take_while(|(deadline, _)| *deadline <= now);
        let partitions =
            expired.filter(|(_, it)| it.role == DrainRole::Leader && !is_drained(it)).count();
        if partitions > 0 {
            tracing::info!(partitions, "a drain timed out before the followers had caught up");
        }
        let is_due = move |(deadline, planned): &mut (Instant, PlannedChange)| {
            *deadline <= now || is_drained(planned)
        };
        self.changes.extract_if(.., is_due).map(|(_, planned)| planned.change)
    }
}
