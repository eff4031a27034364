use base::{Offset, Uuid};
use io_api::{ColdReads, Space};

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
        assert_eq!([0, 1].map(|it| rates.removals[it].is_some()), [defers, false]);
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
        assert_eq!(node.run(10, 10 * MB).removals[0], Some(expected * MB), "{pending}");
    }
}

#[test]
fn uploads_are_limited_unless_the_node_is_idle_or_has_a_backlog() {
    let limit = Some((32 << 20) + 2 * MB);
    for (write_rate, age, expected) in
        [(MB, None, limit), (MB, Some(60), limit), (MB, Some(61), None), (0, Some(1), None)]
    {
        let mut node = Node::new("");
        node.sample.oldest_upload = age.map(Duration::from_secs);
        assert_eq!(node.run(10, write_rate).uploads, expected);
    }
}

#[test]
fn a_saturated_disk_slows_removals_uploads_and_readers_unless_it_lacks_space() {
    let mut node = Node::new("");
    node.sample.oldest_upload = Some(Duration::from_secs(61));
    node.sample.disks[0].pending_removal_bytes = 6_000 * MB;
    node.sample.disks[0].started_steps = 1;
    let rates = node.run(10, 8 * MB);
    assert_eq!([0, 1].map(|it| node.other.is_saturated(it)), [true, false]);
    assert_eq!([rates.removals[0], rates.uploads], [50 * MB, (8 << 20) + 16 * MB].map(Some));
    assert_eq!([0, 1].map(|it| rates.disks[it].read_rate), [Some(10 * MB), None]);
    assert_eq!([0, 1].map(|it| rates.disks[it].metadata_slice.is_some()), [true, false]);
    assert_eq!(node.other.report(&node.setup)[0].saturated_micros, 200_000);
    node.has_space = false;
    let rates = node.run(1, 8 * MB);
    assert_eq!([rates.removals[0], rates.uploads], [None; 2]);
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
    node.run(3, MB);
    for (shard, of_node) in [(0, [5, MB]), (1, [0, 0])] {
        node.setup.shard = base::ShardId(shard);
        let it = node.writer.report(&node.setup)[0];
        let own = [it.dirty_bytes, it.blocked_logs, it.blocked_micros, it.deferred_seals];
        assert_eq!(own, [MB / 10, 1, 300_000, 1]);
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

#[test]
fn a_busy_directory_creates_fewer_logs_at_a_time() {
    for (is_busy, expected) in [(false, 16), (true, 4)] {
        let mut test = logs(is_busy);
        for index in 1..=20 {
            test.manager.logs_mut().open(&mut test.shard.cx(), new_log(index, config(&[])));
        }
        assert_eq!(test.shard.pending_io().len(), expected);
        test.settle();
        assert!(!test.manager.logs().is_any_loading());
    }
}

#[test]
fn a_busy_directory_spreads_the_removal_of_deleted_logs() {
    for (is_busy, expected) in [(false, [0, 0, 0, 0]), (true, [15, 10, 5, 0])] {
        let mut test = logs(is_busy);
        let tokens = Vec::from_iter((1..=15).map(|index| test.open(index, config(&[]))));
        for token in &tokens {
            test.manager.delete(&mut test.shard.cx(), *token, Offset(1), Uuid([1; 16]));
        }
        test.settle();
        let mut left_after = |time: Duration| {
            test.shard.now.mono = test.shard.now.mono + time;
            test.manager.on_time(&mut test.shard.cx());
            test.settle();
            tokens.iter().filter(|it| test.manager.logs().get(**it).is_some()).count()
        };
        let mut left = vec![left_after(Duration::from_secs(60))];
        left.extend((0..15).map(|_| left_after(REMOVAL_SPREAD / 15)));
        assert_eq!([0, 5, 10, 15].map(|step| left[step]), expected);
    }
}
