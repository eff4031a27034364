//! A sustained load while a consumer or new replicas read a log that is not in the page cache.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use client::{Client, Topic, succeeded};
use loadgen::significant;
use protocol::AlterPartitionReassignmentsRequest;
use protocol::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use rustix::fs::{Advice, fadvise};

use super::session::Session;
use super::store::Measurement;
use super::sustained;
use crate::cluster::retry;
use crate::load::{Load, Pace, Plan};
use crate::measure::{self, FETCH_WAIT_MAX, PREFILL_SHAPE};
use crate::work::{Fetch, FetchFrom, FetchShape, OffsetUnit};

const TOPIC: &str = "backlog";
const BYTES: u64 = 2_000_000_000;
/// The default `max.partition.fetch.bytes`.
const FETCH_BYTES: i32 = 1 << 20;
const PASS_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// One partition on broker 1.
pub(super) struct Backlog {
    leader: SocketAddr,
    topic: Topic,
    bytes: u64,
}

/// Reads the whole backlog once, as fast as the cluster allows.
type Pass = fn(&Backlog) -> Result<(), String>;

/// The produce p99 in milliseconds at `rate` MB/s, while `pass` repeats.
pub(super) fn p99_beside(
    session: &mut Session<'_>,
    rate: f64,
    pass: Pass,
) -> Result<Measurement, String> {
    sustained::prepare(session, 12, Some(rate))?;
    let (node, bytes) = (&session.bed.nodes[0], session.count(BYTES));
    let (leader, directory) = (node.address, node.data().join(format!("{TOPIC}-0")));
    let mut client = Client::connect(leader)?;
    client.create_topic_on(node.id, TOPIC, 1)?;
    let backlog = Backlog { leader, topic: client.await_leaders(TOPIC, 1)?, bytes };
    measure::prefill(leader, &client, &backlog.topic, bytes, &PREFILL_SHAPE)?;
    evict(&directory)?;
    let is_done = AtomicBool::new(false);
    let repeat = || -> Result<f64, String> {
        let (started, mut passes) = (Instant::now(), 0);
        while !is_done.load(Ordering::Relaxed) {
            pass(&backlog)?;
            evict(&directory)?;
            passes += 1;
        }
        Ok((passes * bytes) as f64 / 1e6 / started.elapsed().as_secs_f64())
    };
    let (figures, read) = thread::scope(|scope| {
        let reader = scope.spawn(repeat);
        let figures = sustained::run(session, 12, Some(rate));
        is_done.store(true, Ordering::Relaxed);
        (figures, reader.join().expect("the reader does not panic"))
    });
    let (figures, note) = (figures?, format!("backlog read at {} MB/s", significant(read?)));
    (session.print)(&format!("    {note}"));
    session.bed.delete_topic(TOPIC)?;
    Ok(Measurement { note, ..sustained::measurement(figures.produce_p99_ms, &figures) })
}

/// A consumer reads it.
pub(super) fn replay(backlog: &Backlog) -> Result<(), String> {
    let (from, unit) = (FetchFrom::StartInCircles, OffsetUnit::Records);
    let shape = FetchShape { bytes_max: FETCH_BYTES, wait_max: FETCH_WAIT_MAX, from, unit };
    let work = Fetch::new(&mut Client::connect(backlog.leader)?, &backlog.topic, shape, 1)?;
    let (duration, requests_max) = (PASS_TIMEOUT, backlog.bytes / FETCH_BYTES as u64);
    let plan = Plan { connections: 1, depth: 1, pace: Pace::Saturate, duration, requests_max };
    Load::connect(backlog.leader, 1, work)?.run(plan).map(drop)
}

/// Broker 2 gets a replica without a throttle, and drops it once that is in sync.
pub(super) fn catch_up(backlog: &Backlog) -> Result<(), String> {
    let (mut client, started) = (Client::connect(backlog.leader)?, Instant::now());
    for replicas in [vec![1, 2], vec![1]] {
        let partition =
            ReassignablePartition { replicas: Some(replicas.clone()), ..Default::default() };
        let (name, partitions) = (TOPIC.into(), vec![partition]);
        let topics = vec![ReassignableTopic { name, partitions, ..Default::default() }];
        let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
        retry(|| {
            let results = client.call(&request)?.responses.pop().ok_or("no result")?.partitions;
            Ok(results.iter().try_for_each(|it| succeeded("Reassignment", it.error_code))?)
        })?;
        while client.metadata(TOPIC)?.topics[0].partitions[0].isr_nodes.len() != replicas.len() {
            if started.elapsed() > PASS_TIMEOUT {
                return Err("the new replica did not catch up".to_owned());
            }
            thread::sleep(POLL_INTERVAL);
        }
    }
    Ok(())
}

/// Removes a log's files from the page cache.
fn evict(directory: &Path) -> Result<(), String> {
    let evict_all = || -> std::io::Result<()> {
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            if path.extension().is_some_and(|it| it == "log") {
                let file = File::open(path)?;
                file.sync_data()?;
                fadvise(&file, 0, None, Advice::DontNeed)?;
            }
        }
        Ok(())
    };
    evict_all().map_err(|error| format!("evicting {}: {error}", directory.display()))
}
