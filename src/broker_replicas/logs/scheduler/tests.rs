use base::{Offset, Uuid};
use io_api::{ColdReads, Space, WorkClass};

use super::*;
use crate::fixture::Fixture;
use crate::logs::testing::{TestLogs, config, new_log};

const MB: u64 = 1_000_000;
const LOG: Token = Token::from_bits(0);

/// One shard appends to the first directory. The tests watch another, which appends nothing.
struct Node {
    setup: Setup,
    writer: Scheduler,
    other: Scheduler,
    now: Instant,
    sample: IoSample,
    has_space: bool,
}

impl Node {
    fn new(settings: &str) -> Self {
        let setup = Fixture::new(settings).setup;
        let [writer, other] = [(); 2].map(|()| Scheduler::new(&setup));
        let sample = IoSample { disks: vec![DiskSample::default(); 2], ..IoSample::default() };
        Self { setup, writer, other, now: Instant::ZERO, sample, has_space: true }
    }

    fn run(&mut self, tenths: u32, write_rate: u64) -> IoRates {
        for _ in 0..tenths {
            self.now = self.now + io_api::BUSY_SAMPLE_INTERVAL;
            self.writer.write_back.update(0, LOG, 0, false);
            self.writer.write_back.update(0, LOG, write_rate / 10, false);
            self.writer.on_sample(&self.setup, self.now, &self.sample, |_| true);
            let sample = IoSample { memory: None, ..self.sample.clone() };
            self.other.on_sample(&self.setup, self.now, &sample, |_| self.has_space);
        }
        self.other.rates.clone()
    }

    /// A reader wants 2,000 MB/s, and delays turns beyond `capacity`. Returns its mean MB/s and the
    /// delays in ten seconds, after ten to settle.
    fn read(&mut self, write_rate: u64, capacity: u64) -> (u64, usize) {
        let rates = [(); 200].map(|()| {
            let rate = self.run(1, write_rate).cold_reads.unwrap_or(u64::MAX).min(2_000 * MB);
            let turn_delay = Duration::from_millis(if rate > capacity { 4 } else { 3 });
            self.sample.cold_reads = Some(ColdReads { bytes: rate / 10, turn_delay });
            rate
        });
        let settled = || rates[100..].iter();
        (settled().sum::<u64>() / 100 / MB, settled().filter(|it| **it > capacity).count())
    }
}

#[test]
fn only_a_busy_directory_with_space_defers_seals_and_removals() {
    let mut node = Node::new("");
    for (tenths, write_rate, has_space, defers) in [
        (20, 60_000, true, false),
        (1, MB, true, true),
        (1, MB, false, false),
        (20, 0, true, false),
    ] {
        node.has_space = has_space;
        let rates = node.run(tenths, write_rate);
        let is_limited = |it: usize| rates.budgets[it].floor(WorkClass::Removals).is_some();
        assert_eq!([0, 1].map(is_limited), [defers, false]);
        node.setup.shared.logs.disks[0].file_work.record(node.now, 1_000);
        node.other.maintenance.retain_running(|_| false);
        node.other.maintenance.push(0, LOG, ());
        assert_eq!(node.other.next_maintained(node.now, drop).is_none(), defers);
    }
}

#[test]
fn removals_end_within_thirty_seconds_and_outrun_the_appends() {
    let mut node = Node::new("");
    for (pending, expected) in [(0, 20), (3_000, 100), (5, 100), (6_000, 200), (0, 20), (30, 20)] {
        node.sample.disks[0].pending_removal_bytes = pending * MB;
        let floor = node.run(10, 10 * MB).budgets[0].floor(WorkClass::Removals);
        assert_eq!(floor, Some(expected * MB), "{pending}");
    }
}

#[test]
fn checkpoints_follow_the_write_rate_and_a_saturated_disk_gets_a_quarter() {
    for (write_rate, is_stalled, per_second) in
        [(0, false, 4), (MB, false, 4), (800 << 20, false, 100), (MB, true, 1)]
    {
        let mut node = Node::new("");
        node.sample.disks[0].started_steps = is_stalled.into();
        let floor = node.run(30, write_rate).budgets[0].floor(WorkClass::Checkpoints);
        assert_eq!(floor, Some(per_second * CHECKPOINT_BYTES as u64), "{write_rate}");
    }
}

#[test]
fn uploads_outrun_the_producers_and_have_no_limit_without_them() {
    for (write_rate, expected) in [(100 * MB, Some(100 * MB + (4 << 20))), (0, None)] {
        let rates = Node::new("").run(10, write_rate);
        assert_eq!(rates.budgets[0].floor(WorkClass::Uploads), expected);
    }
}

#[test]
fn a_saturated_disk_slows_removals_uploads_and_readers_unless_it_lacks_space() {
    let mut node = Node::new("");
    node.sample.disks[0].pending_removal_bytes = 6_000 * MB;
    node.sample.disks[0].started_steps = 1;
    let rates = node.run(10, 8 * MB);
    let floors = || [WorkClass::Removals, WorkClass::Uploads].map(|it| rates.budgets[0].floor(it));
    let is_saturated = |it: usize| {
        node.setup.shared.logs.disks[it].load.with(|load| load.latency.is_saturated(node.now))
    };
    assert_eq!([0, 1].map(is_saturated), [true, false]);
    assert_eq!(floors(), [50 * MB, (4 << 20) + 8 * MB].map(Some));
    assert_eq!(
        [0, 1].map(|it| rates.budgets[it].floor(WorkClass::Readahead)),
        [Some(10 * MB), None]
    );
    assert_eq!([0, 1].map(|it| rates.disks[it].metadata_slice.is_some()), [true, false]);
    assert_eq!(node.other.report(&node.setup)[0].saturated_micros, 200_000);
    node.has_space = false;
    node.run(1, 8 * MB);
    assert_eq!(floors(), [None; 2]);
}

#[test]
fn readers_of_a_slow_disk_outrun_the_producers_but_not_the_replicas_that_catch_up() {
    let mut node = Node::new("");
    let mut floor = |catch_up_rate: u64| {
        let rates = [(); 30].map(|()| {
            node.writer.count_catch_up(0, catch_up_rate as usize / 10);
            node.run(1, 40 * MB).budgets[0].floor(WorkClass::Readahead)
        });
        rates[29]
    };
    assert_eq!([0, 32 * MB].map(&mut floor), [50 * MB, 10 * MB].map(Some));
}

#[test]
fn compactions_are_limited_only_in_a_busy_directory_that_has_space() {
    let mut node = Node::new("");
    for (write_rate, has_space, expected) in
        [(10 * MB, true, Some(30 * MB)), (10 * MB, false, None), (0, true, None)]
    {
        node.has_space = has_space;
        assert_eq!(node.run(30, write_rate).budgets[0].floor(WorkClass::Compaction), expected);
    }
}

#[test]
fn every_class_keeps_a_floor_with_the_lowest_settings_and_only_catch_up_writes() {
    let mut node = Node::new("corelane.cold.read.min.rate=1");
    for _ in 0..30 {
        node.writer.count_catch_up(0, MB as usize / 10);
        let budget = &node.run(1, MB).budgets[0];
        assert!(WorkClass::ALL.into_iter().all(|class| budget.floor(class) > Some(0)));
    }
}

#[test]
fn cold_reads_settle_below_what_causes_delays_and_recover_when_those_end() {
    let mut node = Node::new("");
    let (rate, delays) = node.read(10 * MB, 600 * MB);
    assert!((400..600).contains(&rate) && delays <= 4, "{rate}, {delays}");
    node.read(10 * MB, u64::MAX);
    assert_eq!(node.read(10 * MB, u64::MAX), (2_000, 0));
    node.sample.cold_reads = None;
    assert_eq!(node.run(1, 10 * MB).cold_reads, None);
}

// Tests configs (broker): corelane.cold.read.min.rate
#[test]
fn a_core_that_is_always_late_reads_at_the_minimum_rate_and_outruns_its_producers() {
    for (settings, write_rate, expected) in [
        ("", MB, 67),
        ("corelane.cold.read.min.rate=20000000", MB, 20),
        ("", 100 * MB, 200),
        ("", 10_000, 2_000),
    ] {
        assert_eq!(Node::new(settings).read(write_rate, 0).0, expected);
    }
}

#[test]
fn every_shard_learns_when_less_than_a_tenth_of_the_memory_is_free() {
    let mut node = Node::new("");
    for (free, is_short) in [(None, false), (Some(9), true), (None, true), (Some(10), false)] {
        node.sample.memory = free.map(|usable_bytes| Space { total_bytes: 100, usable_bytes });
        node.run(1, 0);
        assert_eq!(node.other.is_memory_short, is_short, "{free:?}");
    }
}

#[test]
fn each_shard_reports_its_own_queues_and_only_the_primary_the_work_of_the_node() {
    let mut node = Node::new("");
    node.sample.disks[0].syncs.0 = 5;
    node.run(7, MB);
    node.writer.write_back.block(0, LOG);
    node.writer.maintenance.push(0, LOG, ());
    node.writer.creations.push(0, LOG, Vec::new());
    node.run(3, MB);
    for (shard, of_node) in [(0, [5, MB]), (1, [0, 0])] {
        node.setup.shard = base::ShardId(shard);
        let it = node.writer.report(&node.setup)[0];
        let own = [it.dirty_bytes, it.blocked_logs, it.blocked_micros, it.deferred_seals];
        assert_eq!((own, it.deferred_creations), ([MB / 10, 1, 300_000, 1], 1));
        assert_eq!([it.syncs, it.write_bytes_per_second], of_node);
    }
}

fn logs(is_busy: bool) -> TestLogs {
    let mut test = TestLogs::new();
    if is_busy {
        test.open_busy();
    }
    test
}

/// Lets time pass in small steps, and completes all file operations.
fn pass(test: &mut TestLogs, time: Duration) {
    for _ in 0..100 {
        test.shard.now.mono = test.shard.now.mono + time / 100;
        test.manager.on_time(&mut test.shard.cx());
        test.settle();
    }
}

#[test]
fn a_busy_directory_creates_a_small_topic_at_once_and_a_large_one_at_its_rate() {
    for (is_busy, count, expected) in
        [(false, 100, [0; 3]), (true, 12, [0; 3]), (true, 100, [87, 35, 0])]
    {
        let mut test = logs(is_busy);
        for index in 1..=count {
            test.manager.logs_mut().open(&mut test.shard.cx(), new_log(index, config(&[])));
        }
        let loading = [0, 400, 400].map(|ms| {
            pass(&mut test, Duration::from_millis(ms));
            test.manager.logs().loading().count()
        });
        assert_eq!(loading, expected, "{count} logs");
    }
}

#[test]
fn a_busy_directory_spreads_the_removal_of_deleted_logs_over_at_most_a_second() {
    for (is_busy, expected) in [(false, [0, 0, 0]), (true, [284, 132, 0])] {
        let mut test = logs(false);
        let tokens = Vec::from_iter((1..=300).map(|index| test.open(index, config(&[]))));
        is_busy.then(|| test.open_busy());
        for token in &tokens {
            test.manager.delete(&mut test.shard.cx(), *token, Offset(1), Uuid([1; 16]));
        }
        test.settle();
        test.shard.now.mono = test.shard.now.mono + Duration::from_secs(60);
        let left = [0, 500, 500].map(|ms| {
            pass(&mut test, Duration::from_millis(ms));
            tokens.iter().filter(|it| test.manager.logs().get(**it).is_some()).count()
        });
        assert_eq!(left, expected);
    }
}
