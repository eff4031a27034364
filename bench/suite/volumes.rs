//! Loads on nodes that each have a [`Volume`], whose limits are the bottleneck.

use std::fs::File;
use std::time::{Duration, Instant};
use std::{io, thread};

use admin_client::{ClientAdmin, SessionAdmin};
use client::Client;
use loadgen::{Partitioner, Rate, Workload, significant};
use rustix::fs::syncfs;

use super::session::{Round, Session};
use super::store::Measurement;
use super::testbed::{Testbed, log_bytes};
use crate::servers::Node;
use crate::volume::Volume;

const RECORD_BYTES: u32 = 10_000;
/// It outlasts the 30 s for which the kernel leaves Kafka's pages dirty.
const STEADY: Writes =
    Writes { topic: "steady", partitions: 12, configs: &[], rate: 1_500, seconds: 40.0 };
const SYNCED: Writes = Writes {
    topic: "synced",
    partitions: 200,
    configs: &[("flush.messages", "1")],
    rate: 750,
    seconds: 10.0,
};
const BEFORE_CRASH: Writes = Writes { topic: "crashed", partitions: 800, rate: 500, ..STEADY };
const WARMUP_TOPIC: &str = "warmup";
const WARMUP_MAX: Duration = Duration::from_secs(90);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const ISR_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A topic and its load.
struct Writes {
    topic: &'static str,
    partitions: u64,
    configs: &'static [(&'static str, &'static str)],
    /// Records per second.
    rate: u64,
    seconds: f64,
}

/// Steady writes to few partitions.
pub(super) fn steady(session: &mut Session<'_>) -> Result<Measurement, String> {
    on_new_topic(session, &STEADY)
}

/// A sync of every record on many partitions.
pub(super) fn synced(session: &mut Session<'_>) -> Result<Measurement, String> {
    on_new_topic(session, &SYNCED)
}

/// Kills a node right after a load, and empties its page cache. Returns the seconds from its
/// start until it is in every ISR.
pub(super) fn restart(session: &mut Session<'_>) -> Result<Measurement, String> {
    create_topic(session, &BEFORE_CRASH)?;
    let load = workload(session.seconds(BEFORE_CRASH.seconds));
    session.testbed.step(BEFORE_CRASH.topic, &load, Rate(Some(BEFORE_CRASH.rate)))?;
    let (nodes, topics) = (&mut session.testbed.nodes, [BEFORE_CRASH.topic, WARMUP_TOPIC]);
    nodes[0].process.take().ok_or("the node does not run")?.kill();
    let stored: u64 = topics.iter().map(|topic| log_bytes(&nodes[..1], topic)).sum();
    volume(&nodes[0])?.remount()?;
    await_isrs(nodes, &topics, false)?;
    let (before, started) = (volume(&nodes[0])?.counters()?, Instant::now());
    nodes[0].spawn()?;
    await_isrs(nodes, &topics, true)?;
    let seconds = started.elapsed().as_secs_f64();
    let read = volume(&nodes[0])?.counters()?.read_bytes - before.read_bytes;
    let [read, stored] = [read, stored].map(|bytes| bytes as f64 / 1e6);
    let note = format!("{} MB read, {} MB stored", significant(read), significant(stored));
    (session.print)(&format!("    {note}"));
    Ok(Measurement { note, ..Measurement::of(seconds) })
}

fn create_topic(session: &mut Session<'_>, writes: &Writes) -> Result<(), String> {
    warm_up(session)?;
    let partitions = session.count(writes.partitions) as i32;
    session.testbed.create_topic(writes.topic, partitions, writes.configs)?;
    sync(session.testbed)
}

/// Deletes the topic afterwards, so that its background work does not affect the next load.
fn on_new_topic(session: &mut Session<'_>, writes: &Writes) -> Result<Measurement, String> {
    create_topic(session, writes)?;
    let measured = produce(session, writes)?;
    session.testbed.delete_topic(writes.topic)?;
    Ok(measured)
}

/// Runs once for a cluster. Small records give a JVM many requests without filling the volumes.
fn warm_up(session: &mut Session<'_>) -> Result<(), String> {
    if session.testbed.cluster.layout(WARMUP_TOPIC)?.topic.partitions > 0 {
        return Ok(());
    }
    session.testbed.cluster = session.testbed.cluster.fork_with_timeout(REQUEST_TIMEOUT);
    session.testbed.create_topic(WARMUP_TOPIC, STEADY.partitions as i32, &[])?;
    session.warmup_max = session.warmup_max.min(WARMUP_MAX);
    let load = Workload { record_size: 100, linger_ms: 0, ..workload(session.seconds(3.0)) };
    let warmed = session.rounds(|Session { testbed, .. }| {
        let before = testbed.cpu_seconds()?;
        let step = testbed.step(WARMUP_TOPIC, &load, Rate(Some(3_000)))?;
        let cost = (testbed.cpu_seconds()? - before) * 1e6 / step.requests as f64;
        Ok(Round { value: cost, cost, note: "warm-up, µs/request".to_owned() })
    })?;
    session.testbed.is_still_warming = warmed.still_warming;
    Ok(())
}

/// The produce p99 in milliseconds. The disk writes in the note include a final sync,
/// or a server would gain by leaving its records in the page cache.
fn produce(session: &mut Session<'_>, writes: &Writes) -> Result<Measurement, String> {
    let (load, testbed) = (workload(session.seconds(writes.seconds)), &mut *session.testbed);
    let before = volume(&testbed.nodes[0])?.counters()?;
    let step = testbed.step(writes.topic, &load, Rate(Some(writes.rate)))?;
    sync(testbed)?;
    let count = volume(&testbed.nodes[0])?.counters()?.writes - before.writes;
    let per_second = count as f64 * step.records_per_second / step.acknowledged as f64;
    let latency = step.produce.ok_or("nothing was acknowledged")?;
    let [rate, p50, p99, operations] =
        [step.megabytes_per_second, latency.p50_ms, latency.p99_ms, per_second].map(significant);
    let note = format!("{rate} MB/s, p50 {p50} ms, p99 {p99} ms, {operations} writes/s");
    (session.print)(&format!("    {note}"));
    Ok(Measurement { note, ..Measurement::of(latency.p99_ms) })
}

/// Two idempotent producers with records of 10 KB.
pub(super) fn workload(duration: f64) -> Workload {
    Workload {
        duration,
        warmup: 0.0,
        producers: 2,
        partitioner: Partitioner::RoundRobin,
        linger_ms: 10,
        idempotence: true,
        record_size: RECORD_BYTES,
        ..Workload::default()
    }
}

/// Waits until the second node reports the first in all ISRs of these topics, or in none.
fn await_isrs(nodes: &[Node], topics: &[&str], is_member: bool) -> Result<(), String> {
    let (id, mut client) = (nodes[0].id, Client::connect(nodes[1].address)?);
    let change = if is_member { "joined" } else { "left" };
    harness::retry(ISR_TIMEOUT, POLL_INTERVAL, || {
        for topic in topics {
            let partitions = client.metadata(topic)?.topics.pop().ok_or("no topic")?.partitions;
            let is_pending = partitions.iter().any(|it| it.isr_nodes.contains(&id) != is_member);
            if is_pending || partitions.is_empty() {
                return Err(format!("node {id} has not {change} the ISRs of {topic}"));
            }
        }
        Ok(())
    })
}

/// Syncs all volumes at the same time.
pub(super) fn sync(testbed: &Testbed) -> Result<(), String> {
    thread::scope(|scope| {
        let paths = testbed.nodes.iter().map(Node::visible_data);
        let start = |path| scope.spawn(move || io::Result::Ok(syncfs(File::open(path)?)?));
        let syncs = Vec::from_iter(paths.map(start));
        syncs.into_iter().try_for_each(|it| it.join().expect("a sync does not panic"))
    })
    .map_err(|error| format!("syncing a volume: {error}"))
}

fn volume(node: &Node) -> Result<&Volume, String> {
    node.volume.as_ref().ok_or_else(|| format!("node {} has no volume", node.id))
}
