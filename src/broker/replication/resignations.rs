//! Takes replicas in full log directories out of their ISRs, so that the others carry on
//! (decision 0008). The controller elects a new leader where one leaves.
//!
//! | ISR without this replica | A follower leaves | A leader leaves |
//! |---|---|---|
//! | at least `min.insync.replicas` | at once | at once |
//! | smaller | after 2 s | after 5 s |
//! | empty | never | never |
//!
//! Below the minimum the high watermark stops, so it gets time to settle first. A leader waits
//! longer, so that a follower that is still in the ISR by then has space. Coordinators keep their
//! minimum ISR while the reserve lasts, because consumers need them.

use std::collections::BTreeMap;

use base::{Duration, Instant, NodeId};
use intercom::{DiskSpace, PartitionKey};
use replica::Change;

use crate::context::Context;
use crate::logs::{LogSet, ManagedLog};
use crate::topics::is_internal;

const FOLLOWER_DELAY: Duration = Duration::from_secs(2);
const LEADER_DELAY: Duration = Duration::from_secs(5);
/// Between two scans of the shard's logs: short after one that found a replica.
const SCAN_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Partitions in one request. The next scan finds the others.
const RESIGNATIONS_MAX: usize = 2_000;

/// Decides which of a shard's replicas resign.
#[derive(Debug, Default)]
pub(crate) struct Resignations {
    /// The full log directories, and when each filled.
    full_since: BTreeMap<u16, Instant>,
    scan_at: Instant,
}

impl Resignations {
    pub(crate) fn on_space(&mut self, now: Instant, directory: u16, space: DiskSpace) {
        if space.is_full() {
            self.full_since.entry(directory).or_insert(now);
            self.scan_at = now;
        } else {
            self.full_since.remove(&directory);
        }
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        (!self.full_since.is_empty()).then_some(self.scan_at)
    }

    /// The ISR changes to request now. Each is based on the partition epoch in the metadata, so a
    /// repeated or concurrent one has no effect.
    pub(crate) fn due(
        &mut self,
        cx: &Context<'_>,
        logs: &LogSet,
    ) -> BTreeMap<PartitionKey, Change> {
        let now = cx.now.mono;
        if self.next_timer().is_none_or(|at| now < at) {
            return BTreeMap::new();
        }
        let current = logs.iter().filter(|(token, _)| logs.is_current(*token));
        let changes = current.filter_map(|(_, log)| Some((log.key(), self.change(cx, logs, log)?)));
        let changes: BTreeMap<_, _> = changes.take(RESIGNATIONS_MAX).collect();
        self.scan_at = now + if changes.is_empty() { SCAN_INTERVAL } else { RETRY_INTERVAL };
        changes
    }

    fn change(&self, cx: &Context<'_>, logs: &LogSet, log: &ManagedLog) -> Option<Change> {
        let full_for = cx.now.mono.since(*self.full_since.get(&log.directory())?);
        let (node, key) = (cx.setup.node, log.key());
        let state = cx.image?.partition(key.topic, key.partition)?;
        let is_coordinator = is_internal(&log.partition().topic);
        let has_reserve = logs.space(log.directory()) != DiskSpace::Exhausted;
        let isr_min = log.config().isr_min.min(state.replicas.len());
        let delay = delay(state, node, isr_min, is_coordinator && has_reserve)?;
        (delay <= full_for).then(|| Change {
            leader_epoch: state.leader_epoch,
            partition_epoch: state.partition_epoch,
            isr: state.isr.iter().filter(|it| **it != node).map(|it| (*it, -1)).collect(),
        })
    }
}

/// How long after its directory has filled a replica leaves the ISR, if it does.
fn delay(
    state: &metadata::Partition,
    node: NodeId,
    isr_min: usize,
    keeps_minimum: bool,
) -> Option<Duration> {
    match state.isr.len() {
        _ if !state.isr.contains(&node) || state.leader == NodeId::NONE => None,
        1 => None,
        members if members > isr_min => Some(Duration::ZERO),
        _ if keeps_minimum => None,
        _ if state.leader == node => Some(LEADER_DELAY),
        _ => Some(FOLLOWER_DELAY),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logs::testing::state;

    #[test]
    fn a_replica_leaves_at_once_only_if_the_minimum_isr_remains() {
        // The ISR, the leader, min.insync.replicas, whether it is kept, and node 1's delay.
        let cases: [(&[i32], _, _, _, _); 8] = [
            (&[1, 2, 3], 1, 2, false, Some(0)),
            (&[1, 2, 3], 2, 2, true, Some(0)),
            (&[1, 2], 1, 1, false, Some(0)),
            (&[1, 2], 2, 2, false, Some(2)),
            (&[1, 2], 1, 2, false, Some(5)),
            (&[1, 2], 1, 2, true, None),
            (&[1], 1, 1, false, None),
            (&[2, 3], 2, 1, false, None),
        ];
        for (isr, leader, isr_min, keeps_minimum, expected) in cases {
            let isr = metadata::nodes_of(isr).to_vec();
            let state = metadata::Partition { isr, ..state(&[1, 2, 3], leader, 0) };
            let seconds = delay(&state, NodeId(1), isr_min, keeps_minimum).map(|it| it.as_secs());
            assert_eq!(seconds, expected, "{:?} led by {leader}", state.isr);
        }
    }
}
