//! Takes replicas in full log directories out of their ISRs, so that the others carry on
//! (decision 0008). The controller elects a new leader where one leaves.
//!
//! | ISR without this replica | A follower leaves | A leader leaves |
//! |---|---|---|
//! | at least `min.insync.replicas` | at once | when its records are replicated, or after 1 s |
//! | smaller | after 2 s | after 5 s |
//! | empty | never | never |
//!
//! The times count from the last change of the partition. Below the minimum the high watermark
//! stops, so it must settle first. A leader waits longer, so that a follower that is still in the
//! ISR by then has space. Coordinators keep their minimum ISR while the reserve lasts, because
//! consumers need them.
//!
//! A replica also leaves, at once, if its log is offline while the metadata names another log
//! directory, as it does near the end of a move. The controller considers that replica healthy. The
//! assignment must stay, because the next start needs it to find the complete copy.

use base::{Duration, Instant, NodeId, Offset, SortedMap};
use commitlog::LogState;
use io_api::Tunable;
use replication_rules::IsrChange;
use shard_messages::{DiskSpace, PartitionKey};

use crate::context::Context;
use crate::logs::{LogSet, ManagedLog};
use crate::topics::is_internal;

const REPLICATION_DELAY: Duration = Duration::from_secs(1);
const FOLLOWER_DELAY: Duration = Duration::from_secs(2);
const LEADER_DELAY: Duration = Duration::from_secs(5);
/// Between two scans of the shard's logs: short while a replica has yet to leave.
const SCAN_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Partitions in one request. A later scan finds the others.
const RESIGNATIONS_MAX: Tunable = Tunable::new("resignations", 1, 2_000);

/// Decides which of a shard's replicas resign.
#[derive(Debug, Default)]
pub struct Resignations {
    /// `None` while no log directory is full or offline.
    scan_at: Option<Instant>,
    /// The replicas that have yet to leave: their partition epochs, and when each was first seen.
    leaving: SortedMap<PartitionKey, (i32, Instant)>,
    /// The metadata offset on which the last request was based, and when it was made.
    requested: Option<(Offset, Instant)>,
}

impl Resignations {
    /// The state of a log directory has changed.
    pub fn set_enabled(&mut self, now: Instant, is_enabled: bool) {
        self.scan_at = is_enabled.then_some(now);
        if !is_enabled {
            self.leaving.clear();
        }
    }

    pub fn next_timer(&self) -> Option<Instant> {
        self.scan_at
    }

    /// The ISR changes to request now. Each is based on the partition epoch in the metadata, so a
    /// repeated or concurrent one has no effect.
    pub fn due(&mut self, cx: &Context<'_>, logs: &LogSet) -> SortedMap<PartitionKey, IsrChange> {
        let (now, node, mut changes) = (cx.now.mono, cx.setup.node, SortedMap::new());
        if self.scan_at.is_none_or(|at| now < at) {
            return changes;
        }
        self.scan_at = Some(now + SCAN_INTERVAL);
        let Some(view) = cx.view.filter(|view| !view.is_obsolete) else { return changes };
        let offset = view.image.provenance().last_offset;
        // Until the metadata moves, the request would be the same. It may have been lost, though.
        if self.requested.is_some_and(|(last, at)| last == offset && now < at + FOLLOWER_DELAY) {
            self.scan_at = Some(now + RETRY_INTERVAL);
            return changes;
        }
        let seen = std::mem::take(&mut self.leaving);
        for (token, log) in logs.iter() {
            let (space, key) = (logs.space(log.directory()), log.key());
            let is_offline = log.state() == LogState::Failed;
            if (space.is_full() || is_offline)
                && logs.is_current(token)
                && let Some(state) = view.image.partition(key.topic, key.partition)
                && (space.is_full() || is_assigned_elsewhere(cx, state, log))
                && let Some(delay) = delay(state, node, Replica::of(log, space))
            {
                let first = seen.get(&key).filter(|(epoch, _)| *epoch == state.partition_epoch);
                let first = first.copied().unwrap_or((state.partition_epoch, now));
                self.leaving.insert(key, first);
                if first.1 + delay <= now && changes.len() < RESIGNATIONS_MAX.count(cx.setup.tuning)
                {
                    changes.insert(key, resignation(state, node));
                }
            }
        }
        if !self.leaving.is_empty() {
            self.scan_at = Some(now + RETRY_INTERVAL);
        }
        self.requested = (!changes.is_empty()).then_some((offset, now));
        changes
    }
}

/// What the decision needs to know of a local replica.
#[derive(Clone, Copy, Debug)]
struct Replica {
    isr_min: usize,
    keeps_minimum: bool,
    is_replicated: bool,
    is_offline: bool,
}

impl Replica {
    fn of(log: &ManagedLog, space: DiskSpace) -> Self {
        Self {
            isr_min: log.config().isr_min,
            keeps_minimum: is_internal(&log.partition().topic) && space != DiskSpace::Exhausted,
            is_replicated: log.high_watermark() >= log.end_offset(),
            is_offline: log.state() == LogState::Failed,
        }
    }
}

fn is_assigned_elsewhere(cx: &Context<'_>, state: &metadata::Partition, log: &ManagedLog) -> bool {
    let (directories, assigned) = (&cx.setup.log_directories, state.directory_of(cx.setup.node));
    let index = directories.iter().position(|directory| Some(directory.id) == assigned);
    index.is_some_and(|index| index != usize::from(log.directory()))
}

/// How long a replica stays in the ISR, if it leaves.
fn delay(state: &metadata::Partition, node: NodeId, replica: Replica) -> Option<Duration> {
    let is_leader = state.leader == node;
    match state.isr.len() {
        _ if !state.isr.contains(&node) || state.leader == NodeId::NONE => None,
        1 => None,
        _ if replica.is_offline => Some(Duration::ZERO),
        members if members > replica.isr_min => match is_leader && !replica.is_replicated {
            true => Some(REPLICATION_DELAY),
            false => Some(Duration::ZERO),
        },
        _ if replica.keeps_minimum => None,
        _ if is_leader => Some(LEADER_DELAY),
        _ => Some(FOLLOWER_DELAY),
    }
}

fn resignation(state: &metadata::Partition, node: NodeId) -> IsrChange {
    IsrChange {
        leader_epoch: state.leader_epoch,
        partition_epoch: state.partition_epoch,
        isr: state.isr.iter().filter(|it| **it != node).map(|it| (*it, -1)).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logs::testing::state;

    #[test]
    fn a_replica_leaves_at_once_only_if_nothing_is_lost_by_it() {
        let plain =
            Replica { isr_min: 2, keeps_minimum: false, is_replicated: true, is_offline: false };
        let (ahead, lax) =
            (Replica { is_replicated: false, ..plain }, Replica { isr_min: 1, ..plain });
        let coordinator = Replica { keeps_minimum: true, ..plain };
        let offline = Replica { is_offline: true, ..coordinator };
        // The ISR, the leader, and node 1's replica and delay.
        let cases: [(&[i32], _, _, _); 12] = [
            (&[1, 2, 3], 1, plain, Some(0)),
            (&[1, 2, 3], 1, ahead, Some(1)),
            (&[1, 2, 3], 2, ahead, Some(0)),
            (&[1, 2, 3], 2, coordinator, Some(0)),
            (&[1, 2], 1, lax, Some(0)),
            (&[1, 2], 2, plain, Some(2)),
            (&[1, 2], 1, plain, Some(5)),
            (&[1, 2], 1, coordinator, None),
            (&[1, 2], 1, offline, Some(0)),
            (&[1], 1, offline, None),
            (&[1], 1, lax, None),
            (&[2, 3], 2, lax, None),
        ];
        for (isr, leader, replica, expected) in cases {
            let isr = metadata::nodes_of(isr).to_vec();
            let state = metadata::Partition { isr, ..state(&[1, 2, 3], leader, 0) };
            let seconds = delay(&state, NodeId(1), replica).map(|it| it.as_secs());
            assert_eq!(seconds, expected, "{replica:?} in {:?} led by {leader}", state.isr);
        }
    }
}
