//! `bench appends`: how long the file system alone delays small appends, without any broker.
//!
//! One thread appends to 24 files, and times each append from its scheduled start. A second syncs
//! a metadata log twice a second. A third performs an [`Event`].

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use loadgen::Latencies;
use rustix::fs::syncfs;
use tempfile::TempDir;

const SECONDS: u32 = 20;
const APPENDED_FILES: usize = 24;
const PARTITIONS: u32 = 1_000;
/// These fill the journal of a new ext4 file system, so that it must write its blocks back.
const EARLIER_PARTITIONS: u32 = 4_000;
const SMALL_FILE_BYTES: usize = 40_000;

/// What else happens on the file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The kernel writes back 1,000 small files at once, as it does by itself when their pages get
    /// old or memory is short.
    WriteBack,
    /// The directories of 1,000 partitions are created, one after the other and at an even pace.
    Creations,
}

/// Returns the latencies of 400 appends per second to files under `directory`.
///
/// # Errors
/// A file operation fails.
pub fn run(directory: &Path, event: Event) -> io::Result<Latencies> {
    let root = TempDir::with_prefix_in("appends-", directory)?;
    let path = |name: String| root.path().join(name);
    let files = (0..APPENDED_FILES).map(|index| File::create(path(format!("{index}.log"))));
    let files = files.collect::<io::Result<Vec<_>>>()?;
    let mut metadata = File::create(path("metadata.log".to_owned()))?;
    syncfs(&metadata)?;
    match event {
        Event::WriteBack => (0..PARTITIONS).try_for_each(|index| {
            fs::write(path(format!("small-{index}.log")), vec![0; SMALL_FILE_BYTES])
        })?,
        Event::Creations => (0..EARLIER_PARTITIONS)
            .try_for_each(|index| create_partition(&path(format!("earlier-{index}"))))?,
    }
    let mut latencies = Latencies::default();
    thread::scope(|scope| {
        let syncs = scope.spawn(|| {
            at_rate(2, |_, _| metadata.write_all(&[0; 72]).and_then(|()| metadata.sync_data()))
        });
        let other = scope.spawn(|| match event {
            Event::WriteBack => {
                thread::sleep(Duration::from_secs(SECONDS.into()) / 2);
                Ok(syncfs(&files[0])?)
            }
            Event::Creations => at_rate(PARTITIONS / SECONDS, |index, _| {
                create_partition(&path(format!("topic-{index}")))
            }),
        });
        at_rate(400, |index, due| {
            (&files[index % APPENDED_FILES]).write_all(&[0; 270])?;
            latencies.record(due.elapsed());
            Ok(())
        })?;
        [syncs, other].into_iter().try_for_each(|it| it.join().expect("it does not panic"))
    })?;
    Ok(latencies)
}

/// Creates the files of an empty partition, and syncs the two that have content.
fn create_partition(directory: &Path) -> io::Result<()> {
    fs::create_dir(directory)?;
    for name in ["0.log", "0.index", "0.timeindex"] {
        File::create(directory.join(name))?;
    }
    for name in ["partition.metadata", "leader-epoch-checkpoint"] {
        let mut file = File::create(directory.join(name))?;
        file.write_all(&[0; 43])?;
        file.sync_data()?;
    }
    Ok(())
}

/// Calls `work` throughout the run, each time with an index and the scheduled time.
fn at_rate(
    per_second: u32,
    mut work: impl FnMut(usize, Instant) -> io::Result<()>,
) -> io::Result<()> {
    let started = Instant::now();
    (0..per_second * SECONDS).try_for_each(|index| {
        let due = started + Duration::from_secs(index.into()) / per_second;
        thread::sleep(due.saturating_duration_since(Instant::now()));
        work(index as usize, due)
    })
}
