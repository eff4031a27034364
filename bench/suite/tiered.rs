//! Tiered storage: uploads, and reads from the store.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::time::{Duration, Instant};

use admin_client::{ClientAdmin, SessionAdmin, Topic};
use client::Client;
use loadgen::significant;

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

/// The column of the replay.
pub(super) const REPLAY: &str = "replay MB/s";

pub(super) const ENABLE: (&str, &str) = ("remote.storage.enable", "true");
/// Timestamps of ListOffsets.
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;

/// Eight closed segments and a small active one.
const PARTITION_BYTES: u64 = 520 << 20;
const SEGMENT_BYTES: u64 = 64 << 20;
/// The default `max.partition.fetch.bytes`.
const FETCH_BYTES: i32 = 1 << 20;
const WARMUP_MAX: Duration = Duration::from_secs(75);
const TIMEOUT: Duration = Duration::from_secs(120);
/// Long, because the server's CPU includes the polls.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Server CPU in seconds per uploaded GB. Each round then replays its new partition once.
pub(super) fn upload_and_replay(session: &mut Session<'_>) -> Result<Measurement, String> {
    session.warmup_max = session.warmup_max.min(WARMUP_MAX);
    let mut replays = Vec::new();
    let measured = session.rounds(|session| {
        let [segment_bytes, bytes] = [SEGMENT_BYTES, PARTITION_BYTES].map(|it| session.count(it));
        let testbed = &mut *session.testbed;
        let topic = fill(testbed, &format!("replay{}", replays.len()), segment_bytes, bytes)?;
        let before = testbed.cpu_seconds()?;
        upload(testbed, &topic)?;
        let cpu_seconds = testbed.cpu_seconds()? - before;
        let value = cpu_seconds * 1e9 / stored_bytes(testbed, &topic) as f64;

        let end = evict(testbed, &topic)?[0];
        let (client, started) = (Client::connect(testbed.nodes[0].address)?, Instant::now());
        let bytes = read(client, &topic, 0, 0..end)?;
        let speed = bytes as f64 / 1e6 / started.elapsed().as_secs_f64();
        replays.push(speed);
        let cost = testbed.cpu_seconds()? - before;
        delete(testbed, &topic)?;
        Ok(Round { value, cost, note: format!("replayed at {} MB/s", significant(speed)) })
    })?;
    Ok(Measurement { table: column(REPLAY, &replays), ..measured })
}

/// A local topic with one partition on the only node, written back to the disk.
pub(super) fn fill(
    testbed: &mut Testbed,
    name: &str,
    segment_bytes: u64,
    bytes: u64,
) -> Result<Topic, String> {
    let segment = segment_bytes.to_string();
    let configs = [("segment.bytes", &*segment), ("retention.ms", "-1")];
    let topic = testbed.create_topic(name, 1, &configs)?;
    let node = &testbed.nodes[0];
    prebuilt::prefill(
        node.address,
        &Client::connect(node.address)?,
        &topic,
        bytes,
        &PREFILL_SHAPE,
    )?;
    let synced = fs::File::open(node.data()).and_then(|it| Ok(rustix::fs::syncfs(it)?));
    synced.map(|()| topic).map_err(|error| format!("syncing the logs: {error}"))
}

pub(super) fn upload(testbed: &mut Testbed, topic: &Topic) -> Result<(), String> {
    Client::connect(testbed.nodes[0].address)?.set_config(topic, ENABLE.0, ENABLE.1)?;
    await_offsets(testbed, topic, LATEST_TIERED).map(drop)
}

/// Removes the uploaded segments from the disk. Returns the local log start offsets.
pub(super) fn evict(testbed: &mut Testbed, topic: &Topic) -> Result<Vec<i64>, String> {
    Client::connect(testbed.nodes[0].address)?.set_config(topic, "local.retention.bytes", "1")?;
    let starts = await_offsets(testbed, topic, EARLIEST_LOCAL)?;
    harness::retry(TIMEOUT, POLL_INTERVAL, || match testbed.log_bytes(&topic.name) {
        bytes if bytes > SEGMENT_BYTES * starts.len() as u64 => Err(format!("{bytes} bytes stay")),
        _ => Ok(()),
    })?;
    Ok(starts)
}

/// Waits until the store has every closed segment.
pub(super) fn await_uploads(testbed: &mut Testbed, topic: &Topic) -> Result<(), String> {
    await_offsets(testbed, topic, LATEST_TIERED).map(drop)
}

/// Waits until the offset for `timestamp` borders on the active segment of each partition's leader.
fn await_offsets(testbed: &mut Testbed, topic: &Topic, timestamp: i64) -> Result<Vec<i64>, String> {
    let (name, mut offsets) = (&topic.name, Vec::new());
    for (index, partition) in (0..).zip(testbed.cluster.await_leaders(name)?.0.partitions) {
        let leader =
            testbed.nodes.iter().find(|it| it.id == partition.leader).ok_or("no leader")?;
        let files = fs::read_dir(leader.visible_data().join(format!("{name}-{index}")));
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
pub(super) fn read(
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

/// A table of one column: the median of the measured rounds, and then every round.
fn column(name: &str, rounds: &[f64]) -> Vec<BTreeMap<String, f64>> {
    let median = median(rounds.iter().rev().take(MEASURED_ROUNDS).copied().collect());
    median.iter().chain(rounds).map(|value| BTreeMap::from([(name.to_owned(), *value)])).collect()
}
