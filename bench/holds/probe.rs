//! Repeats ApiVersions on each shard, and records the most CPU time that the shard's thread uses
//! while one of them waits. Other load on the machine hardly counts.
//!
//! The kernel updates the CPU time of a running thread only at each timer tick. To read it exactly,
//! a probe moves to that thread's CPU, where it preempts the node, which gets the idle policy.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use core_affinity::CoreId;

/// ApiVersions v0 without a client id. The response is not decoded, to leave the CPU to the node.
const REQUEST: [u8; 14] = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff];
const INTERVAL: Duration = Duration::from_micros(500);
/// The position of `processor` in a thread's `stat` file.
const CPU_FIELD: usize = 38;

/// A thread that probes one shard until it is dropped.
pub(super) struct Probe {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<io::Result<()>>>,
}

#[derive(Default)]
struct Shared {
    longest_ns: AtomicU64,
    is_stopped: AtomicBool,
}

/// Lets any other thread preempt those of the process.
pub(super) fn lower_priority(pid: &str) -> Result<(), String> {
    match Command::new("chrt").args(["--idle", "--all-tasks", "--pid", "0", pid]).status() {
        Ok(status) if status.success() => Ok(()),
        other => Err(format!("running chrt: {other:?}")),
    }
}

impl Probe {
    /// Probes the listener at `address`, which the thread with this name serves.
    pub(super) fn start(pid: &str, name: &str, address: SocketAddr) -> Result<Self, String> {
        let tasks = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
        let has_name =
            |it: &PathBuf| fs::read_to_string(it.join("comm")).is_ok_and(|it| it.trim() == name);
        let task = tasks.map(|it| it.path()).find(has_name).ok_or("this needs two cores")?;
        let shared = Arc::<Shared>::default();
        let own = Arc::clone(&shared);
        let thread = thread::spawn(move || {
            let (stat, schedstat) =
                (File::open(task.join("stat"))?, File::open(task.join("schedstat"))?);
            let cpu_ns = || {
                core_affinity::set_for_current(CoreId { id: field(&stat, CPU_FIELD)? as usize });
                field(&schedstat, 0)
            };
            let (mut stream, mut length) = (TcpStream::connect(address)?, [0; 4]);
            while !own.is_stopped.load(Relaxed) {
                let before = cpu_ns()?;
                stream.write_all(&REQUEST)?;
                stream.read_exact(&mut length)?;
                own.longest_ns.fetch_max(cpu_ns()? - before, Relaxed);
                stream.read_exact(&mut vec![0; u32::from_be_bytes(length) as usize])?;
                thread::sleep(INTERVAL);
            }
            Ok(())
        });
        Ok(Self { shared, thread: Some(thread) })
    }

    /// The longest hold since the last call.
    pub(super) fn take_longest(&mut self) -> Result<Duration, String> {
        if let Some(thread) = self.thread.take_if(|it| it.is_finished()) {
            thread
                .join()
                .expect("a probe does not panic")
                .map_err(|error| format!("probing: {error}"))?;
        }
        Ok(Duration::from_nanos(self.shared.longest_ns.swap(0, Relaxed)))
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Relaxed);
    }
}

fn field(file: &File, index: usize) -> io::Result<u64> {
    let mut text = [0; 1024];
    let length = file.read_at(&mut text, 0)?;
    let value = text[..length].split(|it| *it == b' ').nth(index);
    let value = value.and_then(|it| str::from_utf8(it).ok()?.parse().ok());
    value.ok_or_else(|| io::Error::other("a thread's statistics have an unknown format"))
}
