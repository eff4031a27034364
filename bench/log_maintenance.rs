//! Log recovery, compaction and retention, and the effect of the last two on produce latency.

use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use crate::frames::BatchShape;
use crate::load::Load;
use crate::measure::{self, Durations, Metrics, PREFILL_SHAPE, ProduceLoad};
use crate::servers::{LaunchOptions, Server, Target};
use crate::work::Produce;
use client::Client;

/// The log size, small enough that no broker syncs it unprompted.
const BYTES: u64 = 1 << 30;
/// The batches of the log that is compacted.
const KEYED: BatchShape = BatchShape { record_bytes: 100, keyed: true, ..PREFILL_SHAPE };
/// Delays compaction until the measurement lowers it.
const LAG: (&str, &str) = ("min.compaction.lag.ms", "3600000");
/// Partitions of the topic that is recovered.
const PARTITIONS: i32 = 100;
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Large enough that the cleanup outlasts the measurement.
const CLEANUP_BYTES: u64 = 4 << 30;
const FREQUENT_CLEANUP: &[(&str, &str)] =
    &[("log.cleaner.backoff.ms", "100"), ("log.retention.check.interval.ms", "100")];

#[derive(Clone, Copy, Debug)]
pub(crate) enum LogCleanup {
    Cleaning,
    Deleting,
}

impl LogCleanup {
    /// Topic configs under which the cleanup does not start yet.
    fn configs(self) -> [(&'static str, &'static str); 4] {
        let size = ("segment.bytes", "67108864");
        let delay = ("file.delete.delay.ms", "0");
        match self {
            LogCleanup::Cleaning => [("cleanup.policy", "compact"), size, delay, LAG],
            LogCleanup::Deleting => {
                [("cleanup.policy", "delete"), size, delay, ("retention.bytes", "-1")]
            }
        }
    }

    /// The config change that starts the cleanup.
    fn trigger(self) -> (&'static str, &'static str) {
        match self {
            LogCleanup::Cleaning => (LAG.0, "0"),
            LogCleanup::Deleting => ("retention.bytes", "1"),
        }
    }
}

/// Produces to a new server before and during the compaction or deletion of a large log.
pub(crate) fn produce_during_cleanup(
    target: Target,
    launch: &LaunchOptions,
    cleanup: LogCleanup,
    spec: &ProduceLoad,
    times: Durations,
) -> Result<Metrics, String> {
    let server = Server::start(target, launch, FREQUENT_CLEANUP)?;
    let mut client = Client::connect(server.address())?;
    let old = client.create_topic("kept-up", 1, &cleanup.configs())?;
    measure::prefill(server.address(), &client, &old, CLEANUP_BYTES, &KEYED)?;
    sync()?;
    let topic = client.create_topic("produced", spec.partitions, spec.configs())?;
    let work = Produce::new(&client, &topic, &spec.shape(), spec.connections)?;
    let plan = spec.plan(work.payload_bytes(), times.measured);
    let mut load = Load::connect(server.address(), spec.connections, work)?;
    load.run(crate::load::Plan { duration: times.warm_up, ..plan })?;
    let baseline = measure::run(&server, &mut load, plan)?.figures();
    let directory = server.data().join("kept-up-0");
    let before = log_bytes(&directory);
    let (setting, value) = cleanup.trigger();
    client.set_config(&old, setting, value)?;
    let during = measure::run(&server, &mut load, plan)?.figures();
    wait_until(|| Ok(log_bytes(&directory) < before / 2))?;
    let (baseline_p99_ms, p99_ms) = (baseline.p99_ms, during.p99_ms);
    let p99_to_baseline = p99_ms.zip(baseline_p99_ms).map(|(during, baseline)| during / baseline);
    Ok(Metrics { baseline_p99_ms, p99_to_baseline, ..during })
}

/// Flushes dirty pages, so that their write-back does not disturb the measurement.
fn sync() -> Result<(), String> {
    let status = std::process::Command::new("sync").status();
    status.map(drop).map_err(|error| format!("starting sync: {error}"))
}

/// The time from a restart after SIGKILL, with cached logs, until every partition is online.
pub(crate) fn recovery(target: Target, launch: &LaunchOptions) -> Result<Metrics, String> {
    let mut server = Server::start(target, launch, &[])?;
    let mut client = Client::connect(server.address())?;
    let topic = client.create_topic("recovered", PARTITIONS, &[])?;
    measure::prefill(server.address(), &client, &topic, BYTES, &PREFILL_SHAPE)?;
    let ends = client.end_offsets(&topic)?;
    drop(client);
    server.kill();
    server.launch()?;
    let (started, before) = (Instant::now(), server.start_time);
    let mut client = Client::connect(server.address())?;
    wait_until(|| Ok(client.end_offsets(&topic).is_ok_and(|found| found == ends)))?;
    let recovered = before + started.elapsed();
    Ok(Metrics {
        recovery_ms: Some(recovered.as_secs_f64() * 1e3),
        cpu_per_gigabyte: Some(server.process().cpu_seconds()? / (BYTES as f64 / 1e9)),
        ..Metrics::default()
    })
}

/// The cost of compacting a log with few distinct keys.
pub(crate) fn compaction(target: Target, launch: &LaunchOptions) -> Result<Metrics, String> {
    let server = Server::start(target, launch, &[("log.cleaner.backoff.ms", "100")])?;
    let mut client = Client::connect(server.address())?;
    let configs = [("cleanup.policy", "compact"), ("segment.bytes", "67108864"), LAG];
    let topic = client.create_topic("compacted", 1, &configs)?;
    measure::prefill(server.address(), &client, &topic, BYTES, &KEYED)?;
    let (before, started) = (server.process().cpu_seconds()?, Instant::now());
    client.set_config(&topic, LAG.0, "0")?;
    let directory = server.data().join(format!("{}-0", topic.name));
    wait_until(|| Ok(is_compacted(&directory)))?;
    let seconds = started.elapsed().as_secs_f64();
    let cpu = server.process().cpu_seconds()? - before;
    Ok(Metrics {
        megabytes_per_second: Some(BYTES as f64 / 1e6 / seconds),
        cpu_per_gigabyte: Some(cpu / (BYTES as f64 / 1e9)),
        loaded_megabytes: Some(server.process().resident_bytes()? as f64 / 1e6),
        ..Metrics::default()
    })
}

/// Whether little is left of the log, and nothing is being replaced.
fn is_compacted(directory: &Path) -> bool {
    let names = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names = names.map(|entry| entry.file_name().to_string_lossy().into_owned());
    let is_replacing = names.any(|name| name.ends_with(".cleaned") || name.ends_with(".swap"));
    !is_replacing && log_bytes(directory) < BYTES / 4
}

/// The total size of a log's segments, or `u64::MAX` if one vanishes while they are listed.
fn log_bytes(directory: &Path) -> u64 {
    let mut bytes = 0;
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().ends_with(".log") {
            let Ok(metadata) = entry.metadata() else { return u64::MAX };
            bytes += metadata.len();
        }
    }
    bytes
}

fn wait_until(mut condition: impl FnMut() -> Result<bool, String>) -> Result<(), String> {
    let started = Instant::now();
    while !condition()? {
        if started.elapsed() > TIMEOUT {
            return Err(format!("timed out after {TIMEOUT:?}"));
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
