//! A sustained load while a consumer or new replicas read a log that is not in the page cache.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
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
use crate::prebuilt::{self, FETCH_WAIT_MAX, PREFILL_SHAPE};
use crate::servers::Target;
use crate::work::{Fetch, FetchFrom, FetchShape, OffsetUnit};

const TOPIC: &str = "backlog";
const BYTES: u64 = 2_000_000_000;
/// The default `max.partition.fetch.bytes`.
pub(super) const FETCH_BYTES: i32 = 1 << 20;
const PASS_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Reads the backlog repeatedly, at full speed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reader {
    Consumer,
    NewReplica,
}

/// One partition on broker 1.
struct Backlog {
    leader: SocketAddr,
    topic: Topic,
    bytes: u64,
}

/// The produce p99 in milliseconds at `rate` MB/s.
pub(super) fn p99_beside(
    session: &mut Session<'_>,
    rate: f64,
    reader: Reader,
) -> Result<Measurement, String> {
    let (node, bytes) = (&session.testbed.nodes[0], session.count(BYTES));
    let (leader, id, directory) = (node.address, node.id, node.data().join(format!("{TOPIC}-0")));
    if session.testbed.setup.target == Target::Bare {
        let failed = |error| format!("{}: {error}", directory.display());
        let log = write_minimal(&directory, bytes).map_err(failed)?;
        let pass = || read_minimal(&log, reader).map_err(failed);
        let measured = measure_beside(session, rate, (&directory, bytes), pass)?;
        return fs::remove_dir_all(&directory).map(|()| measured).map_err(failed);
    }
    sustained::prepare(session, 12)?;
    let mut client = Client::connect(leader)?;
    client.create_topic_on(id, TOPIC, 1)?;
    let backlog = Backlog { leader, topic: client.await_leaders(TOPIC, 1)?, bytes };
    prebuilt::prefill(leader, &client, &backlog.topic, bytes, &PREFILL_SHAPE)?;
    let measured = measure_beside(session, rate, (&directory, bytes), || match reader {
        Reader::Consumer => replay(&backlog),
        Reader::NewReplica => catch_up(&backlog),
    })?;
    session.testbed.delete_topic(TOPIC)?;
    Ok(measured)
}

/// Runs the load while `pass` repeats. The log, of size `bytes`, is evicted before each pass.
fn measure_beside(
    session: &mut Session<'_>,
    rate: f64,
    (directory, bytes): (&Path, u64),
    pass: impl Fn() -> Result<(), String> + Sync,
) -> Result<Measurement, String> {
    evict(directory)?;
    let is_done = AtomicBool::new(false);
    let repeat = || -> Result<f64, String> {
        let (started, mut passes) = (Instant::now(), 0);
        while !is_done.load(Ordering::Relaxed) {
            pass()?;
            evict(directory)?;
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
    Ok(Measurement { note, ..sustained::measurement(figures.produce_p99_ms, &figures) })
}

/// The minimal program's backlog is one file.
fn write_minimal(directory: &Path, bytes: u64) -> io::Result<PathBuf> {
    fs::create_dir_all(directory)?;
    let (path, mut chunk) = (directory.join("0.log"), vec![0; FETCH_BYTES as usize]);
    base::Random::new(1).fill(&mut chunk);
    let mut file = File::create(&path)?;
    (0..bytes / chunk.len() as u64).try_for_each(|_| file.write_all(&chunk))?;
    Ok(path)
}

/// Reads that file. A new replica also writes a copy back as it grows, and then deletes it.
fn read_minimal(path: &Path, reader: Reader) -> io::Result<()> {
    let (mut file, mut chunk) = (File::open(path)?, vec![0; FETCH_BYTES as usize]);
    let directory = path.parent().unwrap_or(path);
    let copy = (reader == Reader::NewReplica).then(|| tempfile::tempfile_in(directory));
    let mut copy = copy.transpose()?;
    while let length @ 1.. = file.read(&mut chunk)? {
        if let Some(copy) = &mut copy {
            copy.write_all(&chunk[..length])?;
            // It starts the write-back of dirty pages, and evicts the clean ones.
            fadvise(copy, 0, None, Advice::DontNeed)?;
        }
    }
    Ok(())
}

/// Fetches the whole backlog once.
fn replay(backlog: &Backlog) -> Result<(), String> {
    let (from, unit) = (FetchFrom::StartLooping, OffsetUnit::Records);
    let shape = FetchShape { bytes_max: FETCH_BYTES, wait_max: FETCH_WAIT_MAX, from, unit };
    let work = Fetch::new(&mut Client::connect(backlog.leader)?, &backlog.topic, shape, 1)?;
    let (duration, requests_max) = (PASS_TIMEOUT, backlog.bytes / FETCH_BYTES as u64);
    let plan = Plan { connections: 1, depth: 1, pace: Pace::Saturate, duration, requests_max };
    Load::connect(backlog.leader, 1, work)?.run(plan).map(drop)
}

/// Broker 2 gets a replica without a throttle, and drops it once that is in sync.
fn catch_up(backlog: &Backlog) -> Result<(), String> {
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
pub(super) fn evict(directory: &Path) -> Result<(), String> {
    let evict_all = || -> io::Result<()> {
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
