//! Counts the syncs of a shard with many logs.

use std::collections::BTreeSet;
use std::path::Path;

use base::Token;
use io_api::FileEffect;
use shard_messages::DiskSpace;

use super::*;
use crate::budgets::rounds::{CHOICE_PERIOD, SATURATED_ROUND_INTERVAL};
use crate::logs::Batches;
use crate::logs::testing::{TestLogs, batch, config, stamped};

pub(super) struct Test {
    pub(super) logs: TestLogs,
    tokens: Vec<Token>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    journal_syncs: usize,
    segment_syncs: usize,
    /// Of both kinds.
    syncs_in_flight_max: usize,
    pub(super) removals: usize,
}

impl Test {
    fn new(partitions: i32) -> Self {
        Self::on(TestLogs::new(), partitions)
    }

    pub(super) fn on(mut logs: TestLogs, partitions: i32) -> Self {
        let config = config(&[("flush.messages", "1")]);
        Self { tokens: (0..partitions).map(|it| logs.open(it, config.clone())).collect(), logs }
    }

    /// Logs that have their markers.
    fn warm(partitions: i32) -> Self {
        let mut test = Self::new(partitions);
        test.commit(10);
        test
    }

    /// Writes a record to every log, and starts to sync it.
    pub(super) fn write(&mut self, bytes: usize) {
        let logs = self.logs.manager.logs_mut();
        for &token in &self.tokens {
            let end = logs[token].end_offset();
            let parsed = Batches::parse(&stamped(&batch(&vec![0; bytes]), end.0, 0), end).unwrap();
            logs[token].append(self.logs.shard.now, &parsed.batches).unwrap();
            logs[token].count_appended(end, false);
            logs.schedule_flush(token);
        }
        self.logs.flush();
        self.step();
    }

    pub(super) fn step(&mut self) -> bool {
        let had_io = self.logs.complete_io();
        self.logs.flush();
        had_io
    }

    fn commit(&mut self, bytes: usize) -> Counts {
        self.write(bytes);
        self.finish()
    }

    pub(super) fn finish(&mut self) -> Counts {
        let mut counts = Counts::default();
        loop {
            let effects = self.logs.shard.pending_io();
            counts.removals +=
                effects.iter().filter(|it| matches!(it, FileEffect::Remove { .. })).count();
            let [journal, segments] = self.pending_syncs();
            counts.journal_syncs += journal;
            counts.segment_syncs += segments;
            counts.syncs_in_flight_max = counts.syncs_in_flight_max.max(journal + segments);
            if !self.step() {
                assert_eq!(self.durable_logs(), self.tokens.len());
                return counts;
            }
        }
    }

    /// Of the journal, and of segments.
    pub(super) fn pending_syncs(&mut self) -> [usize; 2] {
        let mut synced = BTreeSet::new();
        for effect in self.logs.shard.pending_io() {
            if let FileEffect::Sync { file, .. } = effect {
                assert!(synced.insert(file.path()));
            }
        }
        let count = |end| synced.iter().filter(|it| it.to_string_lossy().ends_with(end)).count();
        [".journal.0", ".log"].map(count)
    }

    /// Replaces the journal, which no log may need, with one that low space keeps from growing.
    pub(super) fn set_capacity(&mut self, bytes: u64) {
        self.logs.manager.set_space(0, DiskSpace::Low);
        let rounds = &self.logs.manager.group_commit().directories[0].rounds;
        rounds.with(|it| *it.journal() = Journal::new(Path::new("/0"), 16 * bytes));
    }

    pub(super) fn durable_logs(&self) -> usize {
        self.tokens.iter().filter(|it| self.logs.manager.logs()[**it].meets_flush_policy()).count()
    }
}

fn syncs(journal_syncs: usize, segment_syncs: usize, syncs_in_flight_max: usize) -> Counts {
    Counts { journal_syncs, segment_syncs, syncs_in_flight_max, removals: 0 }
}

#[test]
fn the_syncs_in_flight_do_not_grow_with_the_partitions() {
    for partitions in [20, 100, 1_000] {
        let mut test = Test::new(partitions);
        assert_eq!(test.commit(10), syncs(0, partitions as usize, 16));
        (0..3).for_each(|_| assert_eq!(test.commit(10), syncs(1, 0, 1)));
    }
}

#[test]
fn rounds_keep_a_distance_while_the_cpus_are_saturated() {
    let mut test = Test::warm(20);
    let start = test.logs.shard.now.mono;
    test.commit(10);
    assert_eq!(test.logs.manager.confirmation_deadline(), None);
    let sample = IoSample { is_cpu_saturated: true, ..IoSample::default() };
    test.logs.manager.schedule_io(&test.logs.shard.setup, start, &sample);
    (0..2).for_each(|_| test.write(30_000));
    while test.step() {}
    let due_at = start + SATURATED_ROUND_INTERVAL;
    assert_eq!(
        (test.durable_logs(), test.logs.manager.group_commit().next_timer()),
        (0, Some(due_at))
    );
    test.logs.shard.now.mono = due_at;
    test.step();
    let deadline = test.logs.manager.confirmation_deadline();
    assert_eq!(deadline, Some(due_at + SATURATED_CONFIRMATION_WAIT));
    assert_eq!(test.finish(), syncs(1, 0, 1));
    assert_eq!(test.logs.manager.group_commit().next_timer(), None);
}

#[test]
fn few_logs_and_large_writes_are_not_written_twice() {
    assert_eq!(Test::warm(3).commit(10), syncs(0, 3, 3));
    let mut test = Test::warm(20);
    assert_eq!(test.commit(70_000), syncs(0, 20, 16));
    assert_eq!(test.commit(60_000), syncs(1, 0, 1));
    test.tokens.truncate(1);
    assert_eq!(test.commit(10), syncs(1, 0, 1));
    test.logs.shard.now.mono = test.logs.shard.now.mono + CHOICE_PERIOD;
    assert_eq!(test.commit(10), syncs(0, 1, 1));
}

#[test]
fn segments_are_synced_before_the_journal_is_reused_and_while_it_is_full() {
    let mut test = Test::warm(100);
    test.set_capacity(72 << 10);
    // A round takes 12 KiB.
    for segment_syncs in [0, 1, 1, 98] {
        assert_eq!(test.commit(10), syncs(1, segment_syncs, 1));
    }
    let overfull = test.commit(20_000);
    assert!(overfull.segment_syncs >= 97 && overfull.syncs_in_flight_max <= 33, "{overfull:?}");
}

#[test]
fn the_syncs_of_logs_with_equal_traffic_are_spread_over_a_lap() {
    let mut test = Test::warm(10);
    // A lap takes 100 rounds.
    test.set_capacity(400 << 10);
    let synced = Vec::from_iter((0..300).map(|_| test.commit(10).segment_syncs));
    assert!(synced[100..].chunks(5).all(|it| it.iter().sum::<usize>() == 1), "{synced:?}");
}

#[test]
fn a_full_disk_removes_the_journal() {
    for is_refused in [false, true] {
        let mut test = Test::warm(10);
        test.commit(10);
        if !is_refused {
            test.logs.manager.set_space(0, DiskSpace::Full);
        }
        test.write(10);
        test.logs.shard.error = is_refused.then_some(IoErrorKind::NoSpace);
        let counts = test.finish();
        assert_eq!((counts.journal_syncs, counts.segment_syncs, counts.removals), (0, 10, 1));
        test.logs.manager.set_space(0, DiskSpace::Available);
        test.logs.shard.now.mono = test.logs.shard.now.mono + CHOICE_PERIOD;
        assert_eq!(test.commit(10), syncs(1, 0, 1));
    }
}

#[test]
fn a_failed_sync_acknowledges_nothing_and_leaves_the_journal_alone() {
    let mut test = Test::warm(10);
    test.write(10);
    test.step();
    assert!(matches!(test.logs.shard.pending_io()[..], [FileEffect::Sync { .. }]));
    assert_eq!(test.durable_logs(), 0);
    test.logs.shard.error = Some(IoErrorKind::NoSpace);
    test.step();
    test.logs.manager.set_space(0, DiskSpace::Full);
    test.logs.flush();
    assert!(test.logs.shard.pending_io().is_empty());
    for (_, log) in test.logs.manager.logs().iter() {
        assert_eq!((log.state(), log.flushed_end_offset().0), (commitlog::LogState::Failed, 1));
    }
}
