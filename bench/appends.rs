//! `bench appends`: how long the file system alone delays small appends, without any broker.
//!
//! One thread appends to 24 files, and times each append from its scheduled start. A second syncs
//! a metadata log twice a second. A third has the kernel write back 1,000 small files at once, as
//! the kernel does by itself when their pages have been dirty for 30 s or memory is short.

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
const SMALL_FILES: usize = 1_000;
const SMALL_FILE_BYTES: usize = 40_000;

/// Returns the latencies of 400 appends per second to files under `directory`.
///
/// # Errors
/// A file operation fails.
pub fn run(directory: &Path) -> io::Result<Latencies> {
    let root = TempDir::with_prefix_in("appends-", directory)?;
    let path = |name: String| root.path().join(name);
    let files = (0..APPENDED_FILES).map(|index| File::create(path(format!("{index}.log"))));
    let files = files.collect::<io::Result<Vec<_>>>()?;
    let mut metadata = File::create(path("metadata.log".to_owned()))?;
    syncfs(&metadata)?;
    for index in 0..SMALL_FILES {
        fs::write(path(format!("small-{index}.log")), vec![0; SMALL_FILE_BYTES])?;
    }
    let mut latencies = Latencies::default();
    thread::scope(|scope| {
        let syncs = scope.spawn(|| {
            at_rate(2, |_, _| metadata.write_all(&[0; 72]).and_then(|()| metadata.sync_data()))
        });
        let write_back = scope.spawn(|| {
            thread::sleep(Duration::from_secs(SECONDS.into()) / 2);
            Ok(syncfs(&files[0])?)
        });
        at_rate(400, |index, due| {
            (&files[index % APPENDED_FILES]).write_all(&[0; 270])?;
            latencies.record(due.elapsed());
            Ok(())
        })?;
        [syncs, write_back].into_iter().try_for_each(|it| it.join().expect("it does not panic"))
    })?;
    Ok(latencies)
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
