//! Tiered storage: uploads, their effect on producers, and reads from the store.

mod segment_records;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};
use std::{fs, thread};

use client::{Client, Topic};
use harness::Link;
use loadgen::{Rate, Workload, significant};

use super::session::{MEASURED_ROUNDS, Round, Session};
use super::store::Measurement;
use super::testbed::Testbed;
use crate::load::RequestSource;
use crate::prebuilt::{self, FETCH_WAIT_MAX, PREFILL_SHAPE};
use crate::statistics::median;
use crate::work::{Fetch, FetchFrom, FetchShape, OffsetUnit};

pub(super) const SETTINGS: &[(&str, &str)] = &[
    ("remote.log.manager.task.interval.ms", "500"),
    ("log.retention.check.interval.ms", "500"),
    ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
    ("rlmm.config.remote.log.metadata.topic.replication.factor", "1"),
    ("rlmm.config.remote.log.metadata.topic.min.isr", "1"),
];

/// The columns of the results.
pub(super) const WITHOUT_UPLOADS: &str = "p99 without uploads";
pub(super) const REPLAY: &str = "replay MB/s";

const ENABLE: (&str, &str) = ("remote.storage.enable", "true");
/// Timestamps of ListOffsets.
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;

/// Eight closed segments and a small active one.
const PARTITION_BYTES: u64 = 520 << 20;
const SEGMENT_BYTES: u64 = 64 << 20;
const SEGMENT_BYTES_MIN: u64 = 1 << 20;
/// The default `max.partition.fetch.bytes`.
const FETCH_BYTES: i32 = 1 << 20;
const WARMUP_MAX: Duration = Duration::from_secs(75);
const TIMEOUT: Duration = Duration::from_secs(120);
/// Long, because the server's CPU includes the polls.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The produce p99 in milliseconds at 25 MB/s. Rounds on a tiered and a local topic alternate, so
/// that a change in the machine's speed affects both.
pub(super) fn produce_p99(session: &mut Session<'_>) -> Result<Measurement, String> {
    let (partitions, rate, segment) =
        if session.smoke { (1, 3_000, SEGMENT_BYTES_MIN) } else { (12, 25_000, 32 << 20) };
    // The partitions roll every 16 s. After the first roll, a round has two full cycles of uploads.
    let (duration, warmup) = (session.seconds(32.0), session.seconds(16.0));
    let load = Workload { duration, warmup, producers: 4, linger_ms: 5, ..Workload::default() };
    let [segment, local, total] = [1, 2, 4].map(|count| (count * segment).to_string());
    let segment = ("segment.bytes", &*segment);
    let tiered = [segment, ENABLE, ("local.retention.bytes", &local), ("retention.bytes", &total)];
    let (rounds, testbed) = (session.count(MEASURED_ROUNDS as u64), &mut *session.testbed);
    let local =
        testbed.create_topic("local", partitions, &[segment, ("retention.bytes", &local)])?;
    let tiered = testbed.create_topic("tiered", partitions, &tiered)?;
    let (mut with, mut without, mut drain_max) = (Vec::new(), Vec::new(), Duration::ZERO);
    for _ in 0..rounds {
        for (topic, values) in [(&local, &mut without), (&tiered, &mut with)] {
            let step = testbed.step(&topic.name, &load, Rate(Some(rate)))?;
            let p99 = step.produce.ok_or("nothing was acknowledged")?.p99_ms;
            (session.print)(&format!("    {}: {} ms", topic.name, significant(p99)));
            values.push(p99);
        }
        let ended = Instant::now();
        await_offsets(testbed, &tiered, LATEST_TIERED)?;
        drain_max = drain_max.max(ended.elapsed());
    }
    testbed.delete_topic(&local.name)?;
    delete(testbed, &tiered)?;
    let note = format!("uploads ended at most {drain_max:.1?} after a round");
    let (value, table) = (median(with.clone()), column(WITHOUT_UPLOADS, &without));
    Ok(Measurement { value, rounds: with, note, table, ..Measurement::default() })
}

/// Server CPU in seconds per uploaded GB. Each round then replays its new partition once, with the
/// S3 server, if any, behind `link`.
pub(super) fn upload_and_replay(
    session: &mut Session<'_>,
    link: Link,
) -> Result<Measurement, String> {
    session.warmup_max = session.warmup_max.min(WARMUP_MAX);
    let mut replays = Vec::new();
    let measured = session.rounds(|session| {
        let topic = fill(session, &format!("replay{}", replays.len()), 1)?;
        let testbed = &mut *session.testbed;
        let before = testbed.cpu_seconds()?;
        upload(testbed, &topic)?;
        let cpu_seconds = testbed.cpu_seconds()? - before;
        let value = cpu_seconds * 1e9 / stored_bytes(testbed, &topic) as f64;

        let end = evict(testbed, &topic)?[0];
        set_link(testbed, link);
        let (client, started) = (Client::connect(testbed.nodes[0].address)?, Instant::now());
        let bytes = read(client, &topic, 0, 0..end)?;
        let speed = bytes as f64 / 1e6 / started.elapsed().as_secs_f64();
        set_link(testbed, Link::Up);
        replays.push(speed);
        let cost = testbed.cpu_seconds()? - before;
        delete(testbed, &topic)?;
        Ok(Round { value, cost, note: format!("replayed at {} MB/s", significant(speed)) })
    })?;
    Ok(Measurement { table: column(REPLAY, &replays), ..measured })
}

/// The peak resident set in MB of a node that loads 100,000 remote segments and then serves 100
/// readers, each at a different place in the store.
pub(super) fn memory(session: &mut Session<'_>) -> Result<Measurement, String> {
    const PARTITIONS: i32 = 4;
    const READERS_PER_PARTITION: i64 = 25;
    let topic = fill(session, "readers", PARTITIONS)?;
    let (partitions, testbed) = (session.count(100) as i32, &mut *session.testbed);
    upload(testbed, &topic)?;
    let ends = evict(testbed, &topic)?;
    let (many, address) =
        (testbed.create_topic("many", partitions, &[ENABLE])?, testbed.nodes[0].address);
    segment_records::announce(&mut Client::connect(address)?, &many)?;

    testbed.nodes[0].stop();
    testbed.nodes[0].spawn()?;
    harness::retry(TIMEOUT, POLL_INTERVAL, || {
        let all = Vec::from_iter(0..partitions);
        let highest = Client::connect(address)?.list_offsets(&many.name, &all, LATEST_TIERED)?;
        let is_loaded = highest.iter().all(|it| it + 1 == segment_records::SEGMENTS_PER_PARTITION);
        is_loaded.then_some(()).ok_or_else(|| format!("the remote segments end at {highest:?}"))
    })?;
    await_offsets(testbed, &topic, LATEST_TIERED)?;
    let process = testbed.nodes[0].process.as_ref().ok_or("the node is not running")?;
    let (idle, started) = (process.resident_bytes()? as f64 / 1e6, Instant::now());
    let bytes = thread::scope(|scope| {
        let mut readers = Vec::new();
        for (partition, end) in (0..).zip(ends) {
            let (topic, share) = (&topic, end / READERS_PER_PARTITION);
            for first in (0..READERS_PER_PARTITION).map(|reader| reader * share) {
                let client = Client::connect(address)?;
                readers.push(
                    scope.spawn(move || read(client, topic, partition, first..first + share)),
                );
            }
        }
        readers.into_iter().map(|it| it.join().expect("no reader panics")).sum::<Result<u64, _>>()
    })?;
    let speed = significant(bytes as f64 / 1e6 / started.elapsed().as_secs_f64());
    let note = format!("{} MB before the readers, which got {speed} MB/s", significant(idle));
    (session.print)(&format!("    {note}"));
    Ok(Measurement { note, ..Measurement::of(process.peak_resident_bytes()? as f64 / 1e6) })
}

/// A local topic on the only node, written back to the disk.
fn fill(session: &mut Session<'_>, name: &str, partitions: i32) -> Result<Topic, String> {
    let segment = session.count(SEGMENT_BYTES).to_string();
    let configs = [("segment.bytes", &*segment), ("retention.ms", "-1")];
    let topic = session.testbed.create_topic(name, partitions, &configs)?;
    let (node, bytes) = (&session.testbed.nodes[0], session.count(PARTITION_BYTES));
    let client = Client::connect(node.address)?;
    prebuilt::prefill(node.address, &client, &topic, bytes * partitions as u64, &PREFILL_SHAPE)?;
    let synced = fs::File::open(node.data()).and_then(|it| Ok(rustix::fs::syncfs(it)?));
    synced.map(|()| topic).map_err(|error| format!("syncing the logs: {error}"))
}

fn upload(testbed: &mut Testbed, topic: &Topic) -> Result<(), String> {
    Client::connect(testbed.nodes[0].address)?.set_config(topic, ENABLE.0, ENABLE.1)?;
    await_offsets(testbed, topic, LATEST_TIERED).map(drop)
}

/// Removes the uploaded segments from the disk. Returns the local log start offsets.
fn evict(testbed: &mut Testbed, topic: &Topic) -> Result<Vec<i64>, String> {
    Client::connect(testbed.nodes[0].address)?.set_config(topic, "local.retention.bytes", "1")?;
    let starts = await_offsets(testbed, topic, EARLIEST_LOCAL)?;
    harness::retry(TIMEOUT, POLL_INTERVAL, || match testbed.log_bytes(&topic.name) {
        bytes if bytes > SEGMENT_BYTES * starts.len() as u64 => Err(format!("{bytes} bytes stay")),
        _ => Ok(()),
    })?;
    Ok(starts)
}

/// Waits until the offset for `timestamp` borders on the active segment of each partition's leader.
fn await_offsets(testbed: &mut Testbed, topic: &Topic, timestamp: i64) -> Result<Vec<i64>, String> {
    let (name, mut offsets) = (&topic.name, Vec::new());
    for (index, partition) in (0..).zip(testbed.cluster.await_leaders(name)?.0.partitions) {
        let leader =
            testbed.nodes.iter().find(|it| it.id == partition.leader).ok_or("no leader")?;
        let files = fs::read_dir(leader.data().join(format!("{name}-{index}")));
        let base = |it: fs::DirEntry| it.file_name().to_str()?.strip_suffix(".log")?.parse().ok();
        let active = files.into_iter().flatten().flatten().filter_map(base).max();
        let active: i64 = active.filter(|it| *it > 0).ok_or("no segment was closed")?;
        let mut client = Client::connect(leader.address)?;
        offsets.push(harness::retry(TIMEOUT, POLL_INTERVAL, || {
            match client.list_offset(name, index, timestamp)? {
                offset if offset + 1 >= active => Ok(offset),
                offset => Err(format!("{name}-{index} is tiered up to {offset} of {active}")),
            }
        })?);
    }
    Ok(offsets)
}

/// Fetches as a consumer does, with one request in flight. Returns the bytes received.
fn read(
    mut client: Client,
    topic: &Topic,
    partition: i32,
    offsets: Range<i64>,
) -> Result<u64, String> {
    let (from, unit) = (FetchFrom::At { partition, offset: offsets.start }, OffsetUnit::Records);
    let shape = FetchShape { bytes_max: FETCH_BYTES, wait_max: FETCH_WAIT_MAX, from, unit };
    let mut fetch = Fetch::new(&mut client, topic, shape, 1)?;
    let (mut next, mut bytes, started) = (offsets.start, 0, Instant::now());
    while next < offsets.end {
        if started.elapsed() > TIMEOUT {
            return Err(format!("a reader of {offsets:?} timed out at {next}"));
        }
        client.send_bytes(&fetch.next_request(0)?)?;
        let transfer = fetch.on_response(0, client.read_frame()?)?;
        next += transfer.records as i64;
        bytes += transfer.bytes;
    }
    Ok(bytes)
}

/// Also waits for the objects to go, so that the next round does not pay for that.
fn delete(testbed: &mut Testbed, topic: &Topic) -> Result<(), String> {
    testbed.delete_topic(&topic.name)?;
    harness::retry(TIMEOUT, POLL_INTERVAL, || match stored_bytes(testbed, topic) {
        0 => Ok(()),
        bytes => Err(format!("the deleted topic still has {bytes} bytes in the bucket")),
    })
}

fn stored_bytes(testbed: &Testbed, topic: &Topic) -> u64 {
    let prefix = format!("{}-", topic.name);
    let objects = testbed.object_store.iter().flat_map(|store| store.bucket.objects(&prefix));
    objects.flat_map(fs::metadata).map(|file| file.len()).sum()
}

fn set_link(testbed: &Testbed, link: Link) {
    testbed.object_store.iter().flat_map(|store| &store.server).for_each(|it| it.set_link(link));
}

/// A table of one column: the median of the measured rounds, and then every round.
fn column(name: &str, rounds: &[f64]) -> Vec<BTreeMap<String, f64>> {
    let median = median(rounds.iter().rev().take(MEASURED_ROUNDS).copied().collect());
    median.iter().chain(rounds).map(|value| BTreeMap::from([(name.to_owned(), *value)])).collect()
}
