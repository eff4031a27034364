//! Loads on nodes that each have a [`Volume`], whose limits are the bottleneck.

use std::fs::File;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use std::{io, thread};

use client::{Client, Topic};
use loadgen::{Partitioner, Rate, Workload, significant};
use rustix::fs::syncfs;

use super::backlog::{FETCH_BYTES, evict};
use super::session::{Round, Session};
use super::store::Measurement;
use super::testbed::{Testbed, log_bytes};
use crate::load::{Load, Pace, Plan};
use crate::prebuilt::FETCH_WAIT_MAX;
use crate::servers::Node;
use crate::volume::Volume;
use crate::work::{Fetch, FetchFrom, FetchShape, OffsetUnit};

/// The column of the produce p50.
pub(super) const P50: &str = "p50";
/// The column of a volume's writes per second.
pub(super) const WRITES: &str = "writes/s";
/// The column of the bytes that a restart reads, as a percentage of those stored.
pub(super) const READ_SHARE: &str = "read, %";

const RECORD_BYTES: u32 = 10_000;
/// It outlasts the 30 s for which the kernel leaves Kafka's pages dirty.
const STEADY: Writes =
    Writes { topic: "steady", partitions: 12, configs: &[], rate: 1_500, seconds: 40.0 };
const WIDE: Writes = Writes { topic: "wide", partitions: 400, ..STEADY };
const SYNCED: Writes = Writes {
    topic: "synced",
    partitions: 200,
    configs: &[("flush.messages", "1")],
    rate: 750,
    seconds: 10.0,
};
const BESIDE_READERS: Writes = Writes { topic: "beside", partitions: 12, rate: 500, ..SYNCED };
const BEFORE_CRASH: Writes = Writes { topic: "crashed", ..STEADY };
const WARMUP_TOPIC: &str = "warmup";
const WARMUP_MAX: Duration = Duration::from_secs(90);
/// From the last write to the kill.
const QUIET_SECONDS: f64 = 20.0;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const ISR_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A topic and its load.
struct Writes {
    topic: &'static str,
    partitions: i32,
    configs: &'static [(&'static str, &'static str)],
    /// Records per second.
    rate: u64,
    seconds: f64,
}

/// Steady writes to few partitions. The topic stays for the cold readers.
pub(super) fn steady(session: &mut Session<'_>) -> Result<Measurement, String> {
    replace_topic(session, &STEADY)?;
    produce(session, &STEADY)
}

/// The same rate on many partitions.
pub(super) fn wide(session: &mut Session<'_>) -> Result<Measurement, String> {
    on_new_topic(session, &WIDE, produce)
}

/// A sync of every record on many partitions.
pub(super) fn synced(session: &mut Session<'_>) -> Result<Measurement, String> {
    on_new_topic(session, &SYNCED, produce)
}

/// A synced topic, while each partition of the steady one is read from the disk.
pub(super) fn beside_cold_readers(session: &mut Session<'_>) -> Result<Measurement, String> {
    if session.testbed.loaded_topic().is_none_or(|name| name != STEADY.topic) {
        steady(session)?;
    }
    on_new_topic(session, &BESIDE_READERS, |session, writes| {
        let (seconds, testbed) = (session.seconds(writes.seconds), &mut *session.testbed);
        let (layout, _) = testbed.cluster.await_leaders(STEADY.topic)?;
        let (topic, mut leaders) = (&layout.topic, Vec::new());
        for node in &testbed.nodes {
            for partition in layout.led_by(node.id) {
                evict(&node.visible_data().join(format!("{}-{partition}", topic.name)))?;
                leaders.push((node.address, partition));
            }
        }
        thread::scope(|scope| {
            let start = |leader| scope.spawn(move || read(topic, leader, seconds));
            let readers = Vec::from_iter(leaders.into_iter().map(start));
            let measured = produce(session, writes)?;
            let rates = readers.into_iter().map(|it| it.join().expect("a reader does not panic"));
            let rate = significant(rates.sum::<Result<f64, String>>()?);
            (session.print)(&format!("    the readers got {rate} MB/s"));
            Ok(Measurement { note: format!("{}, read at {rate} MB/s", measured.note), ..measured })
        })
    })
}

/// Seconds from the start of a killed node with an empty page cache until it is in every ISR.
pub(super) fn restart(session: &mut Session<'_>) -> Result<Measurement, String> {
    replace_topic(session, &BEFORE_CRASH)?;
    let load = workload(session.seconds(BEFORE_CRASH.seconds));
    session.testbed.step(BEFORE_CRASH.topic, &load, Rate(Some(BEFORE_CRASH.rate)))?;
    thread::sleep(Duration::from_secs_f64(session.seconds(QUIET_SECONDS)));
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
    let table = vec![[(READ_SHARE.to_owned(), 100.0 * read / stored)].into()];
    Ok(Measurement { note, table, ..Measurement::of(seconds) })
}

fn replace_topic(session: &mut Session<'_>, writes: &Writes) -> Result<(), String> {
    warm_up(session)?;
    session.testbed.delete_loaded_topic()?;
    session.testbed.replace_loaded_topic(writes.topic, writes.partitions, writes.configs)?;
    sync(session.testbed)
}

/// Deletes the topic afterwards, so that its background work does not affect the next load.
fn on_new_topic(
    session: &mut Session<'_>,
    writes: &Writes,
    measure: impl FnOnce(&mut Session<'_>, &Writes) -> Result<Measurement, String>,
) -> Result<Measurement, String> {
    warm_up(session)?;
    session.testbed.create_topic(writes.topic, writes.partitions, writes.configs)?;
    sync(session.testbed)?;
    let measured = measure(session, writes)?;
    session.testbed.delete_topic(writes.topic)?;
    Ok(measured)
}

/// Runs once for a cluster. Small records give a JVM many requests without filling the volumes.
fn warm_up(session: &mut Session<'_>) -> Result<(), String> {
    if session.testbed.cluster.layout(WARMUP_TOPIC)?.topic.partitions > 0 {
        return Ok(());
    }
    session.testbed.cluster = session.testbed.cluster.fork_with_timeout(REQUEST_TIMEOUT);
    session.testbed.create_topic(WARMUP_TOPIC, STEADY.partitions, &[])?;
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

/// The produce p99 in milliseconds, with the columns [`P50`] and [`WRITES`]. The writes include a
/// final sync, or a server would gain by leaving its records in the page cache.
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
    let table = vec![[(P50.to_owned(), latency.p50_ms), (WRITES.to_owned(), per_second)].into()];
    Ok(Measurement { note, table, ..Measurement::of(latency.p99_ms) })
}

fn workload(duration: f64) -> Workload {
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

/// Fetches a partition from its start. Returns MB/s.
fn read(
    topic: &Topic,
    (leader, partition): (SocketAddr, i32),
    seconds: f64,
) -> Result<f64, String> {
    let (from, unit) = (FetchFrom::At { partition, offset: 0 }, OffsetUnit::Records);
    let shape = FetchShape { bytes_max: FETCH_BYTES, wait_max: FETCH_WAIT_MAX, from, unit };
    let work = Fetch::new(&mut Client::connect(leader)?, topic, shape, 1)?;
    let (duration, requests_max) = (Duration::from_secs_f64(seconds), u64::MAX);
    let plan = Plan { connections: 1, depth: 1, pace: Pace::Saturate, duration, requests_max };
    Ok(Load::connect(leader, 1, work)?.run(plan)?.megabytes_per_second())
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
fn sync(testbed: &Testbed) -> Result<(), String> {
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
