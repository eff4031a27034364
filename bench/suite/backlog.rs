//! A sustained load while a consumer reads a log that is not in the page cache.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use admin_client::{ClientAdmin, Topic};
use client::Client;
use loadgen::significant;
use rustix::fs::{Advice, fadvise};

use super::session::Session;
use super::store::Measurement;
use super::sustained;
use crate::load::{Load, Pace, Plan};
use crate::prebuilt::{self, FETCH_WAIT_MAX, PREFILL_SHAPE};
use crate::servers::Target;
use crate::work::{Fetch, FetchFrom, FetchShape, OffsetUnit};

const TOPIC: &str = "backlog";
const BYTES: u64 = 2_000_000_000;
/// The default `max.partition.fetch.bytes`.
pub(super) const FETCH_BYTES: i32 = 1 << 20;
const PASS_TIMEOUT: Duration = Duration::from_secs(600);

/// One partition on broker 1.
struct Backlog {
    leader: SocketAddr,
    topic: Topic,
    bytes: u64,
}

/// The produce p99 in milliseconds at `rate` MB/s, while the backlog is read over and over.
pub(super) fn p99_beside(session: &mut Session<'_>, rate: f64) -> Result<Measurement, String> {
    let (node, bytes) = (&session.testbed.nodes[0], session.count(BYTES));
    let (leader, id, directory) = (node.address, node.id, node.data().join(format!("{TOPIC}-0")));
    if session.testbed.setup.target == Target::Bare {
        let failed = |error| format!("{}: {error}", directory.display());
        let log = write_minimal(&directory, bytes).map_err(failed)?;
        let pass = || read_minimal(&log).map_err(failed);
        let measured = measure_beside(session, rate, (&directory, bytes), pass)?;
        return fs::remove_dir_all(&directory).map(|()| measured).map_err(failed);
    }
    sustained::prepare(session)?;
    let mut client = Client::connect(leader)?;
    client.create_topic_on(id, TOPIC, 1)?;
    let backlog = Backlog { leader, topic: client.await_leaders(TOPIC, 1)?, bytes };
    prebuilt::prefill(leader, &client, &backlog.topic, bytes, &PREFILL_SHAPE)?;
    let measured = measure_beside(session, rate, (&directory, bytes), || replay(&backlog))?;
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
        let figures = sustained::run(session, Some(rate));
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

/// Reads that file.
fn read_minimal(path: &Path) -> io::Result<()> {
    let (mut file, mut chunk) = (File::open(path)?, vec![0; FETCH_BYTES as usize]);
    while file.read(&mut chunk)? > 0 {}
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
