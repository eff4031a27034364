//! The replicas' part of the shard's report.

use base::TopicId;
use commitlog::LogState;
use io_api::{Tunable, Tuning};
use telemetry::{DataReport, PartitionReport, TopicCounters};

use super::partition::{Activity, Partition};
use super::partitions::Partitions;
use crate::context::Context;
use crate::logs::{LogSet, ManagedLog};

/// Replicas that one turn visits.
const REPLICAS_PER_SLICE: Tunable = Tunable::new("reported replicas", 1, 128);
/// A transaction is late this long after `transaction.max.timeout.ms` (KIP-664).
const LATE_TRANSACTION_MARGIN_MS: i64 = 300_000;

/// Visits the replicas in slices, and collects what they have counted since the last visit.
#[derive(Debug, Default)]
pub(super) struct Census {
    tuning: Tuning,
    next_slot: usize,
    isr_shrinks: u64,
    isr_expands: u64,
    producer_refusals: u64,
    truncated_records: u64,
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
        cx: &Context<'_>,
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
            describe_producers(cx, log, partition, report);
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
        report.replicas.producer_refusals = self.producer_refusals;
        report.replicas.truncated_records = self.truncated_records;
        if cx.setup.is_primary() {
            let node = &cx.setup.shared.producer_memory;
            report.replicas.producer_bytes_max = node.bytes.limit() as u64;
            report.replicas.producers_expired_early = node.expired_early();
        }
        true
    }

    pub(super) fn count_truncated(&mut self, records: u64) {
        self.truncated_records = self.truncated_records.saturating_add(records);
    }

    pub(super) fn on_removed(&mut self, partition: &mut Partition) {
        let traffic = self.collect(partition.take_activity());
        self.orphaned += traffic;
    }

    fn collect(&mut self, (activity, replication_bytes_in): (Activity, u64)) -> TopicCounters {
        let Activity { messages_in, bytes_in, .. } = activity;
        self.isr_shrinks += u64::from(activity.isr_shrinks);
        self.isr_expands += u64::from(activity.isr_expands);
        self.producer_refusals += activity.producer_refusals;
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

fn describe_producers(
    cx: &Context<'_>,
    log: &ManagedLog,
    partition: &Partition,
    report: &mut DataReport,
) {
    let ids = log.producer_count();
    if ids == 0 || log.state() == LogState::Failed {
        return;
    }
    report.replicas.producer_ids += ids as u64;
    report.replicas.producer_bytes += log.producer_bytes() as u64;
    if partition.is_leader() {
        let (ratio, application) = partition.producer_limit.describe(log.writer_count());
        report.producer_ids.add(application, ratio);
        let timeout_ms = i64::from(cx.setup.config.simple.transaction_max_timeout_ms);
        let late_before_ms = cx.now.wall_ms - timeout_ms - LATE_TRANSACTION_MARGIN_MS;
        let is_late = log.oldest_transaction_written_ms().is_some_and(|it| it < late_before_ms);
        report.replicas.late_transactions += u64::from(is_late);
    }
}

#[cfg(test)]
mod tests {
    use base::{Offset, ProducerEpoch, ProducerId, Token};
    use records::{BatchBuilder, Compression, MaxTimestamp, NewRecord};

    use super::super::acks::{Slot, Waiter};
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
            Census::default().advance(
                &test.shard.cx(),
                test.manager.logs(),
                &mut partitions,
                &mut report,
                |_, _| (),
            );
            assert_eq!(report.replicas.under_replicated, under_replicated);
            assert_eq!(report.partitions[0].replicas, 3);
        }
    }

    #[test]
    fn a_leader_counts_a_transaction_as_late_five_minutes_after_the_longest_timeout() {
        let (mut test, mut partitions) = (TestLogs::new(), Partitions::default());
        let token = test.open(0, config(&[]));
        let (log, partition) = (&mut test.manager.logs_mut()[token], partitions.add(token));
        partition.update(&test.shard.cx(), log, &state(&[1, 2], 1, 0));
        for id in [7, 5] {
            let builder = BatchBuilder::new(Offset(0), Compression::None);
            let mut builder = builder.producer(ProducerId(id), ProducerEpoch(0), 0).transactional();
            builder.append(&NewRecord::default());
            let waiter = Waiter::Produce(Slot { request: Token::NONE, index: 0 });
            let batch = (&builder.build(), MaxTimestamp::Keep);
            partition
                .append(test.shard.now, log, batch, waiter, shard_messages::RequiredAcks::All)
                .unwrap();
            test.shard.now.wall_ms += 600_000;
        }
        for (leader, late) in [(1, 0), (1, 1), (2, 0)] {
            partition.update(&test.shard.cx(), log, &state(&[1, 2], leader, leader - 1));
            let mut report = DataReport::default();
            describe_producers(&test.shard.cx(), log, partition, &mut report);
            assert_eq!(
                (report.replicas.producer_ids, report.replicas.late_transactions),
                (2, late)
            );
            test.shard.now.wall_ms += 1;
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
            while !census.advance(
                &test.shard.cx(),
                test.manager.logs(),
                &mut partitions,
                &mut report,
                |_, _| (),
            ) {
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
