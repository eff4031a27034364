//! The replicas' part of the shard's report.

use base::TopicId;
use commitlog::LogState;
use io_api::{Tunable, Tuning};
use telemetry::{DataReport, PartitionReport, TopicCounters};

use super::partition::{Activity, Partition};
use super::partitions::Partitions;
use crate::logs::{LogSet, ManagedLog};

/// Replicas that one turn visits.
const REPLICAS_PER_SLICE: Tunable = Tunable::new("reported replicas", 1, 128);
/// Replicas that a report lists.
const LISTED_MAX: usize = 50_000;

/// Visits the replicas in slices, and collects what they have counted since the last visit.
#[derive(Debug, Default)]
pub(super) struct Census {
    tuning: Tuning,
    next_slot: usize,
    isr_shrinks: u64,
    isr_expands: u64,
    /// The traffic of replicas that were removed before a visit.
    orphaned: TopicCounters,
}

impl Census {
    pub(super) fn new(tuning: Tuning) -> Self {
        Self { tuning, ..Self::default() }
    }

    /// Adds the next replicas to `report`. Returns true after the last, and then starts over.
    pub(super) fn advance(
        &mut self,
        logs: &LogSet,
        partitions: &mut Partitions,
        report: &mut DataReport,
        mut count_traffic: impl FnMut(TopicId, TopicCounters),
    ) -> bool {
        let slots = self.next_slot..self.next_slot + REPLICAS_PER_SLICE.count(self.tuning);
        self.next_slot = slots.end;
        for (token, partition) in partitions.slice_mut(slots) {
            let Some(log) = logs.get(token) else { continue };
            count_traffic(log.key().topic, self.collect(partition.take_activity()));
            describe(log, partition, report);
        }
        if self.next_slot < partitions.slots() {
            return false;
        }
        self.next_slot = 0;
        count_traffic(TopicId::ZERO, std::mem::take(&mut self.orphaned));
        report.replicas.damages = logs.damages();
        report.replicas.lost_offsets = logs.lost_offsets();
        report.replicas.isr_shrinks = self.isr_shrinks;
        report.replicas.isr_expands = self.isr_expands;
        true
    }

    pub(super) fn on_removed(&mut self, partition: &mut Partition) {
        let traffic = self.collect(partition.take_activity());
        self.orphaned += traffic;
    }

    fn collect(&mut self, activity: Activity) -> TopicCounters {
        let Activity { messages_in, bytes_in, replication_bytes_in, .. } = activity;
        self.isr_shrinks += activity.isr_shrinks;
        self.isr_expands += activity.isr_expands;
        TopicCounters { messages_in, bytes_in, replication_bytes_in, ..Default::default() }
    }
}

fn describe(log: &ManagedLog, partition: &Partition, report: &mut DataReport) {
    let counts = &mut report.replicas;
    counts.partitions += 1;
    if log.state() == LogState::Failed {
        counts.offline += 1;
        return;
    }
    counts.damaged += u64::from(log.is_damaged());
    let is_leader = partition.is_leader();
    let replicas = partition.replication_factor();
    let in_sync = partition.followers().map_or(1, |leader| leader.isr().len());
    let isr_min = log.config().isr_min.min(partition.replica_count());
    if is_leader {
        counts.leaders += 1;
        counts.under_replicated += u64::from(in_sync < replicas);
        counts.at_min_isr += u64::from(in_sync == isr_min);
        counts.under_min_isr += u64::from(in_sync < isr_min);
    }
    if !log.has_opened() {
        return;
    }
    if let Some(disk) = report.disks.get_mut(usize::from(log.directory())) {
        disk.unverified_bytes += u64::from(log.unverified_bytes());
    }
    let size_bytes = log.size_bytes();
    counts.size_bytes += size_bytes;
    if report.partitions.len() == LISTED_MAX {
        report.partitions_omitted += 1;
        return;
    }
    let narrow = |count: usize| u16::try_from(count).unwrap_or(u16::MAX);
    report.partitions.push(PartitionReport {
        name: log.partition().clone(),
        is_leader,
        replicas: if is_leader { narrow(replicas) } else { 0 },
        in_sync_replicas: if is_leader { narrow(in_sync) } else { 0 },
        min_in_sync_replicas: narrow(isr_min),
        start_offset: log.log_start_offset(),
        end_offset: log.end_offset(),
        high_watermark: log.high_watermark(),
        last_stable_offset: log.last_stable_offset(),
        size_bytes,
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logs::testing::{TestLogs, config, state};

    #[test]
    fn a_replica_that_a_reassignment_adds_is_not_missing() {
        for (in_sync, under_replicated) in [(3, 0), (2, 1)] {
            let (mut test, mut partitions) = (TestLogs::new(), Partitions::default());
            let token = test.open(0, config(&[]));
            let mut state = state(&[1, 2, 3, 4], 1, 0);
            state.adding_replicas = vec![base::NodeId(4)];
            state.isr.truncate(in_sync);
            let log = &mut test.manager.logs_mut()[token];
            partitions.add(token).update(&test.shard.cx(), log, &state);
            let mut report = DataReport::default();
            Census::default().advance(test.manager.logs(), &mut partitions, &mut report, |_, _| ());
            assert_eq!(report.replicas.under_replicated, under_replicated);
            assert_eq!(report.partitions[0].replicas, 3);
        }
    }

    #[test]
    fn many_replicas_take_several_turns_and_each_is_counted_once() {
        let (mut test, mut partitions) = (TestLogs::new(), Partitions::default());
        for index in 0..300 {
            let token = test.open(index, config(&[]));
            let mut state = state(&[1, 2, 3], if index < 200 { 1 } else { 2 }, 0);
            state.isr.truncate(if index < 50 { 2 } else { 3 });
            let log = &mut test.manager.logs_mut()[token];
            partitions.add(token).update(&test.shard.cx(), log, &state);
        }
        let mut census = Census::default();
        for _ in 0..2 {
            let (mut report, mut listed) = (DataReport::default(), Vec::new());
            while !census.advance(test.manager.logs(), &mut partitions, &mut report, |_, _| ()) {
                listed.push(report.partitions.len());
            }
            assert_eq!((listed, report.partitions.len()), (vec![128, 256], 300));
            let counts = report.replicas;
            assert_eq!(
                (counts.partitions, counts.leaders, counts.under_replicated),
                (300, 200, 50)
            );
        }
    }
}
