//! Long-running tests. Each runs in a short form by default, and in full under `cargo xtask
//! campaign`. See `docs/contributing/campaigns.md`.
#![allow(clippy::print_stderr, reason = "campaigns print their measurements")]

use std::fs;
use std::num::NonZeroU64;
use std::ops::Range;
use std::time::{Duration, Instant};

use base::Random;
use blackbox::wire::Batch;
use blackbox::{Broker, Target, WAIT_TIMEOUT, has_loop_disks, target};
use client::Client;
use client::requests::{self, LATEST};
use faultfs::Unsynced;
use harness::retry;
use protocol::ErrorCode;
use protocol::produce_request::PartitionProduceData;

use crate::admin::Sequence;
use crate::cleaning::{self, Workload};
use crate::comparison;
use crate::crowds;
use crate::full_disk;
use crate::load::{
    Load, LoadState, Outage, SHORT_INTERVALS, WideTopic, await_acknowledged, recovery_points,
};
use crate::replication;
use crate::soak::Soak;

/// The payload of one Produce request.
const REQUEST_BYTES: usize = 8 << 20;
/// The default `retry.backoff.ms`. A client without one takes a core from the node that it times.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

const CLUSTER_DURATION: Duration = Duration::from_secs(3600);
const SHORT_SEED: u64 = 7;

fn is_full() -> bool {
    std::env::var_os("CORELANE_CAMPAIGN").is_some()
}

fn full_or_short<T>(full: T, short: T) -> T {
    if is_full() { full } else { short }
}

pub(crate) fn log_progress(line: &str) {
    eprintln!("campaign: {line}");
}

/// Topics with equal partition counts.
struct TopicSet {
    topics: Vec<String>,
    partitions: i32,
}

impl TopicSet {
    fn create(broker: &Broker, topics: usize, partitions: i32) -> TopicSet {
        let topics: Vec<String> = (0..topics).map(|number| format!("many-{number}")).collect();
        for topic in &topics {
            broker.client().create_topic(topic, partitions, &[]);
        }
        TopicSet { topics, partitions }
    }

    fn count(&self) -> usize {
        self.topics.len() * usize::try_from(self.partitions).expect("positive")
    }

    /// Appends one record of this size to every partition.
    fn produce(&self, client: &mut Client, bytes: usize) {
        let batch = Batch { values: vec![vec![7; bytes]], ..Batch::default() }.encode();
        let indexes: Vec<i32> = (0..self.partitions).collect();
        for topic in &self.topics {
            for chunk in indexes.chunks(REQUEST_BYTES / bytes) {
                let mut request = requests::produce(topic, 0, 1, batch.clone());
                let data = &mut request.topic_data[0].partition_data;
                *data = chunk
                    .iter()
                    .map(|&index| PartitionProduceData { index, ..data[0].clone() })
                    .collect();
                let response = client.call_at(8, &request).expect("a response");
                let results = response.responses[0].partition_responses.iter();
                let results = Vec::from_iter(results.map(|it| (it.index, it.error_code)));
                let expected = Vec::from_iter(chunk.iter().map(|index| (*index, ErrorCode::NONE)));
                assert_eq!(results, expected, "{topic}");
            }
        }
    }

    /// The end offsets of a topic's partitions, unless one is not available yet.
    fn end_offsets(&self, client: &mut Client, topic: &str) -> Result<Vec<i64>, String> {
        let request = requests::list_offsets(topic, &Vec::from_iter(0..self.partitions), LATEST);
        let response = client.call_at(1, &request).expect("a response");
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let offsets = partitions.map(|it| match it.error_code {
            ErrorCode::NONE => Ok(it.offset),
            error => Err(format!("{topic}-{}: {error:?}", it.partition_index)),
        });
        offsets.collect()
    }

    /// Waits until every partition is online, and asserts its end offset.
    fn await_end_offsets(&self, broker: &Broker, end: i64) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let mut client = broker.connection();
        for topic in &self.topics {
            let timeout = deadline.saturating_duration_since(Instant::now());
            let offsets = retry(timeout, RETRY_BACKOFF, || self.end_offsets(&mut client, topic));
            let offsets = offsets.unwrap_or_else(|error| panic!("{error}\n{}", broker.log_tail()));
            assert_eq!(offsets, Vec::from_iter((0..self.partitions).map(|_| end)), "{topic}");
        }
    }
}

/// `CORELANE_SEED`, or else a new seed for the full form and a fixed one for the short form.
pub(crate) fn seed() -> u64 {
    let given = std::env::var("CORELANE_SEED").ok().and_then(|text| text.parse().ok());
    given.unwrap_or_else(|| {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        full_or_short(u64::from(now.expect("a time after 1970").subsec_nanos()), SHORT_SEED)
    })
}

/// `CORELANE_SEEDS` consecutive seeds.
fn seeds(first: u64, default_count: u64) -> Range<u64> {
    let parse = |text: String| text.parse().expect("CORELANE_SEEDS is a positive number");
    first..first + std::env::var("CORELANE_SEEDS").map(parse).map_or(default_count, NonZeroU64::get)
}

fn open_files(broker: &Broker) -> usize {
    let files = fs::read_dir(format!("/proc/{}/fd", broker.pid()));
    files.expect("the process runs").count()
}

/// Measures log recovery after SIGKILL, with unflushed records in every partition.
#[test]
fn recovery() {
    let (topics, partitions) = full_or_short((10, 1_000), (2, 50));
    let record_bytes = 200_000;
    let mut broker = Broker::start(&[]);
    let topic_set = TopicSet::create(&broker, topics, partitions);
    topic_set.produce(&mut broker.connection(), record_bytes);
    broker.kill();
    let since = Instant::now();
    broker.start_and_wait();
    let ready = since.elapsed();
    topic_set.await_end_offsets(&broker, 1);
    let all = since.elapsed();
    log_progress(&format!(
        "{} partitions with {record_bytes} bytes each after kill -9: first response after {} ms, \
         all online after {} ms",
        topic_set.count(),
        ready.as_millis(),
        all.as_millis(),
    ));
    // The short form shares the CPUs with other tests, so its duration is meaningless.
    if is_full() && target() == Target::Corelane {
        assert!(all < Duration::from_secs(5), "{all:?}");
    }
}

/// Measures memory, open files and restart time with many small partitions.
#[test]
fn partitions() {
    let (topics, partitions) = full_or_short((25, 4_000), (2, 100));
    let mut broker = Broker::start(&[]);
    let since = Instant::now();
    let topic_set = TopicSet::create(&broker, topics, partitions);
    let created = since.elapsed();
    topic_set.produce(&mut broker.connection(), 100);
    topic_set.await_end_offsets(&broker, 1);
    let (memory, files) = (broker.peak_rss_bytes(), open_files(&broker));
    let since = Instant::now();
    broker.stop();
    let stopped = since.elapsed();
    let since = Instant::now();
    broker.start_and_wait();
    topic_set.await_end_offsets(&broker, 1);
    let started = since.elapsed();
    let restart_memory = broker.peak_rss_bytes();
    log_progress(&format!(
        "{} partitions: created in {} ms, {} MB of memory at most and {files} open files, stopped \
         in {} ms, all online {} ms after a start, {} MB at most then",
        topic_set.count(),
        created.as_millis(),
        memory >> 20,
        stopped.as_millis(),
        started.as_millis(),
        restart_memory >> 20,
    ));
    if target() == Target::Corelane {
        assert!(memory.max(restart_memory) <= 1 << 30, "{memory} and {restart_memory} bytes");
    }
}

/// Logs with transactions, cleaned by Apache Kafka and by Corelane.
#[test]
fn cleaning_with_transactions() {
    let (seeds, steps) = full_or_short((5, 1_000), (1, 150));
    for seed in 1..=seeds {
        cleaning::transactions(Workload::new(seed, steps));
        log_progress(&format!("transactions of seed {seed}: identical logs after {steps} steps"));
    }
}

/// Logs without transactions, written to Apache Kafka and to Corelane, and cleaned by each.
#[test]
fn cleaning() {
    let (seeds, steps) = full_or_short((5, 1_000), (1, 150));
    for seed in 1..=seeds {
        cleaning::plain(Workload::new(seed, steps));
        log_progress(&format!("seed {seed}: identical logs after {steps} steps"));
    }
}

const FLUSH_EVERY_RECORD: (&str, &str) = ("log.flush.interval.messages", "1");

/// Repeated SIGKILL under load.
#[test]
fn kills() {
    for all_flushed in [false, true] {
        run_kills(all_flushed, full_or_short(100, 5));
    }
}

fn run_kills(all_flushed: bool, kills: u32) {
    let batches_max = full_or_short(3_000, 300);
    let seed = seed();
    log_progress(&format!("kills, all flushed: {all_flushed}, CORELANE_SEED={seed}"));
    let mut random = Random::new(seed);
    let settings = with_flushes(all_flushed);
    let mut broker = Broker::start(&settings);
    let mut load = Load::new(broker.port(), seed, all_flushed);
    let since = Instant::now();
    for number in 0..kills {
        let batches = random.below(batches_max);
        load.run_until(|shared| {
            await_acknowledged(shared, batches);
            broker.kill();
        });
        // Some rounds add a kill during startup, and some a clean restart.
        if random.below(3) == 0 {
            broker.launch();
            std::thread::sleep(Duration::from_millis(random.below(full_or_short(400, 100))));
            broker.kill();
        }
        broker.start_and_wait();
        load.check(Outage::ProcessExit, &Default::default(), number + 1 == kills);
        if random.below(6) == 0 {
            broker.stop();
            broker.start_and_wait();
            load.check(Outage::ProcessExit, &Default::default(), false);
        }
    }
    log_progress(&format!(
        "killed {kills} times in {} s, all flushed: {all_flushed}: {} batches were acknowledged, \
         none lost",
        since.elapsed().as_secs(),
        load.acknowledged(),
    ));
}

fn with_flushes(all_flushed: bool) -> Vec<(&'static str, &'static str)> {
    let mut settings = SHORT_INTERVALS.to_vec();
    settings.extend(all_flushed.then_some(FLUSH_EVERY_RECORD));
    settings
}

/// Repeated power loss under load, on faultfs. `procedures` also runs it on loop disks.
#[test]
fn power() {
    for all_flushed in [false, true] {
        run_power_losses(all_flushed, full_or_short(100, 5));
    }
}

const FAULTFS: &str = env!("CARGO_BIN_EXE_faultfs");
/// More than all the load writes, in bytes.
const DISK_BYTES: u64 = 4 << 30;
/// A broker on a full disk may stop writing before the scheduled freeze.
const FULL_DISK_TIMEOUT: Duration = Duration::from_millis(500);
const FREE_BYTES_MAX: u64 = 500_000;
/// A loop disk cannot count its mutations.
const MUTATIONS_PER_BATCH: u64 = 8;
const STARTUP_MUTATIONS_MAX: u64 = 300;
/// Startup may finish before the scheduled freeze.
const STARTUP_FREEZE_TIMEOUT: Duration = Duration::from_secs(2);

fn run_power_losses(all_flushed: bool, losses: u32) {
    let seed = seed();
    log_progress(&format!("power, all flushed: {all_flushed}, CORELANE_SEED={seed}"));
    let mut run = PowerLosses::start(&with_flushes(all_flushed), seed, all_flushed);
    let since = Instant::now();
    for number in 0..losses {
        run.lose_power_under_load(full_or_short(6_000, 1_500));
        run.recover(number + 1 == losses);
    }
    log_progress(&format!(
        "lost power {losses} times in {} s, all flushed: {all_flushed}: {} batches were \
         durably acknowledged, none lost",
        since.elapsed().as_secs(),
        run.load.acknowledged(),
    ));
}

/// [`power`] with so many partitions that they are synced through journals, and with another shard
/// count after each power loss.
#[test]
fn power_with_journals() {
    const SHARDS: [&str; 4] = ["3", "1", "4", "2"];
    if target() == Target::Kafka {
        return;
    }
    let (seed, (partitions, losses)) = (seed(), full_or_short((500, 30), (40, 3)));
    log_progress(&format!("power with journals, CORELANE_SEED={seed}"));
    let settings = [with_flushes(true), vec![("corelane.shards", SHARDS[0])]].concat();
    let mut run = PowerLosses::start(&settings, seed, true);
    run.load.wide = Some(WideTopic::create(&run.broker, partitions));
    let (since, data, mut restored) = (Instant::now(), run.broker.on_disk("data"), Vec::new());
    for number in 0..losses {
        // The other power losses can come while the markers are being created.
        if number % 4 != 2 {
            run.load.wide.iter_mut().for_each(|it| it.write_until_journaled(&data));
        }
        match number {
            // This one is certain to leave records that only a journal has.
            0 => run.broker.lose_power(Unsynced::Lost),
            _ => run.lose_power_under_load(full_or_short(20_000, 1_500)),
        }
        restored.extend(run.load.wide.iter().map(|it| it.incomplete_logs(&data)));
        let line = |start: usize| format!("corelane.shards={}", SHARDS[start % SHARDS.len()]);
        run.broker.edit_properties(|text| text.replace(&line(number), &line(number + 1)));
        run.recover(number + 1 == losses);
    }
    log_progress(&format!(
        "lost power {losses} times in {} s with {partitions} partitions: {} batches were durably \
         acknowledged, none lost; logs that needed a journal: {restored:?}",
        since.elapsed().as_secs(),
        run.load.acknowledged(),
    ));
    let replays = restored.iter().filter(|logs| **logs > 0).count();
    assert!(replays > losses / 4, "the journals were hardly needed: {restored:?}");
}

/// A node on faultfs or a loop disk, and its load.
struct PowerLosses {
    broker: Broker,
    load: Load,
    random: Random,
}

impl PowerLosses {
    fn start(settings: &[(&str, &str)], seed: u64, all_flushed: bool) -> PowerLosses {
        let broker = match has_loop_disks() {
            true => Broker::start(settings),
            false => Broker::on_faultfs(settings, FAULTFS, DISK_BYTES),
        };
        let load = Load::new(broker.port(), seed, all_flushed);
        PowerLosses { broker, load, random: Random::new(seed) }
    }

    /// The disk freezes after at most this number of mutations. A batch causes a few.
    fn lose_power_under_load(&mut self, mutations_max: u64) {
        let PowerLosses { broker, load, random } = self;
        let mutations = 1 + random.below(mutations_max);
        let unsynced = random_unsynced(random);
        let is_full = random.below(5) == 0;
        let space = random.below(FREE_BYTES_MAX);
        load.run_until(|shared: &LoadState| {
            if has_loop_disks() {
                await_acknowledged(shared, mutations / MUTATIONS_PER_BATCH);
                return broker.lose_power(unsynced);
            }
            let disk = broker.faultfs();
            if is_full {
                disk.set_free(space);
            }
            disk.freeze_after(mutations);
            let is_frozen =
                disk.wait_until_frozen(if is_full { FULL_DISK_TIMEOUT } else { WAIT_TIMEOUT });
            assert!(is_frozen || is_full, "the load does not write");
            broker.lose_power(unsynced);
            broker.faultfs().set_capacity(DISK_BYTES);
        });
    }

    /// Starts the node and checks it. The power may fail again during the start, or after a stop.
    fn recover(&mut self, checks_from_start: bool) {
        let PowerLosses { broker, load, random } = self;
        let mut flushed_offsets = recovery_points(&broker.on_disk("data"));
        if random.below(3) == 0 {
            broker.launch();
            if has_loop_disks() {
                std::thread::sleep(Duration::from_millis(random.below(400)));
            } else {
                broker.faultfs().freeze_after(1 + random.below(STARTUP_MUTATIONS_MAX));
                broker.faultfs().wait_until_frozen(STARTUP_FREEZE_TIMEOUT);
            }
            broker.lose_power(random_unsynced(random));
            flushed_offsets = recovery_points(&broker.on_disk("data"));
        }
        broker.start_and_wait();
        load.check(Outage::PowerLoss, &flushed_offsets, checks_from_start);
        if random.below(6) == 0 {
            broker.stop();
            // A power loss after a clean shutdown must lose nothing.
            broker.lose_power(random_unsynced(random));
            broker.start_and_wait();
            load.check(Outage::ProcessExit, &Default::default(), false);
        }
    }
}

fn random_unsynced(random: &mut Random) -> Unsynced {
    match random.below(3) {
        0 => Unsynced::Lost,
        _ => Unsynced::PartlyKept(random.below(u64::MAX)),
    }
}

/// Kills and pauses controllers and brokers under `acks=all` load.
#[test]
fn cluster() {
    let (seed, since) = (seed(), Instant::now());
    log_progress(&format!("cluster, CORELANE_SEED={seed}"));
    let mut faults = 0;
    let should_stop = |done: usize| {
        faults = done;
        full_or_short(since.elapsed() > CLUSTER_DURATION, done == 3)
    };
    let (acknowledged, longest) =
        replication::run_with_faults(seed, full_or_short(3, 1), should_stop);
    log_progress(&format!(
        "killed or paused nodes {faults} times in {} s: {acknowledged} records were acknowledged, \
         none lost; the longest wait for one was {} ms",
        since.elapsed().as_secs(),
        longest.as_millis(),
    ));
}

/// Three nodes with default settings serve `kafka-producer-perf-test` and 1,000 pipelining
/// connections while they are paused and killed.
#[test]
fn soak() {
    let (seed, duration) = (seed(), Duration::from_secs(full_or_short(600, 30)));
    log_progress(&format!("soak, CORELANE_SEED={seed}"));
    // The short form shares the cores with other tests, where default batches fall behind.
    Soak::run(seed, duration, full_or_short("", "batch.size=262144"), log_progress);
}

/// Three nodes serve `kafka-producer-perf-test` while one disk at a time fills and is freed.
#[test]
fn full_disk() {
    // Kafka exits when its only disk is full.
    if target() == Target::Corelane {
        let seed = seed();
        log_progress(&format!("full_disk, CORELANE_SEED={seed}"));
        full_disk::run(seed, Duration::from_secs(full_or_short(180, 10)), log_progress);
    }
}

/// Compares valid and invalid admin requests with Kafka.
#[test]
fn admin() {
    let seed = seed();
    let releases =
        full_or_short(&["3.3-IV3", "3.5-IV2", "3.7-IV1", "4.0-IV1", "4.4-IV2"][..], &["4.4-IV2"]);
    let requests = full_or_short(2_000, 200);
    log_progress(&format!("admin, CORELANE_SEED={seed}"));
    for release in releases {
        Sequence { seed, requests, release }.compare();
        log_progress(&format!(
            "from {release}: {requests} requests have the same outcomes as in Kafka"
        ));
    }
}

/// Crowded, mixed workloads. The full form compares `CORELANE_SEEDS` consecutive seeds with Kafka.
#[test]
fn crowds() {
    let first = seed();
    log_progress(&format!("crowds, CORELANE_SEED={first}"));
    if is_full() {
        crowds::compare_with_kafka(seeds(first, 20), log_progress);
    } else {
        crowds::check_alone(first, log_progress);
    }
}

/// Plain clients during ordinary events. The full form compares `CORELANE_SEEDS` seeds with Kafka.
#[test]
fn comparison() {
    if is_full() {
        // Fixed seeds let a run reuse Kafka's results.
        let first = std::env::var_os("CORELANE_SEED").map_or(1, |_| seed());
        comparison::compare_with_kafka(seeds(first, 10), log_progress);
    } else {
        comparison::check_stored_limits(log_progress);
    }
}
