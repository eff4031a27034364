//! The threads that wait for disks on behalf of one core.
//!
//! Each [`DiskQueue`] has its own threads, so a stalled disk cannot take those of another. They
//! start on demand and exit when idle. The caller limits the number of jobs.
#![allow(clippy::disallowed_types)] // A lock is held only to push or pop a job.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use rustix::thread::{sched_getaffinity, sched_setaffinity};

/// How long a dropped ring or pool waits for the operations that are still running.
pub(crate) const DROP_TIMEOUT: Duration = Duration::from_secs(2);
/// Syncs that run at once in one queue. Concurrent syncs share journal commits and cache flushes.
pub const SYNCS_MAX: usize = 16;
/// Threads of any other queue, unless its jobs are sequential.
const THREADS_MAX: usize = 4;
/// A thread exits after this time without a job.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const UNPOISONED: &str = "no job runs under the lock";

type Job = Box<dyn FnOnce() + Send>;

/// Identifies a queue of file operations. In a pool, each queue has its own threads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct DiskQueue {
    /// The index of the state machine that started the operations.
    pub owner: u16,
    /// The caller's number for the disk; none for files on no known disk.
    pub disk: Option<usize>,
    /// The class of the operations.
    pub kind: QueueKind,
}

/// File operations that must not wait behind those of another kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum QueueKind {
    /// Syncs of files and directories.
    #[default]
    Syncs,
    /// Reads, advice and queries for the free space.
    Reads,
    /// Writes.
    Writes,
    /// Allocations and truncations, for which appends wait.
    Resizes,
    /// Write-backs.
    WriteBacks,
    /// Calls that resolve or change a path. They run one at a time, in order.
    Paths,
    /// Removals, whose duration grows with the size of the files.
    Removals,
    /// The gradual removal of discarded files, one at a time.
    Reclaims,
    /// The closing of descriptors, one at a time.
    Closes,
}

thread_local! {
    static IS_DISK_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// Whether the calling thread only runs file operations, and so may wait.
pub fn is_disk_thread() -> bool {
    IS_DISK_THREAD.get()
}

pub(crate) fn mark_disk_thread() {
    IS_DISK_THREAD.set(true);
}

/// Runs blocking calls. Dropping it waits briefly for the queued ones.
#[derive(Debug)]
pub struct DiskPool {
    groups: BTreeMap<DiskQueue, Arc<Group>>,
    idle_timeout: Duration,
    spawn: fn(Job) -> io::Result<()>,
}

/// One queue of a [`DiskPool`]. Any thread may submit to it, also after the pool is dropped.
#[derive(Clone, Debug)]
pub struct JobQueue {
    group: Arc<Group>,
    threads_max: usize,
    idle_timeout: Duration,
    spawn: fn(Job) -> io::Result<()>,
}

/// The jobs and threads of one queue.
#[derive(Default)]
struct Group {
    state: Mutex<State>,
    has_work: Condvar,
    thread_exited: Condvar,
}

#[derive(Default)]
struct State {
    jobs: VecDeque<Job>,
    threads: usize,
    idle_threads: usize,
    is_closed: bool,
}

impl fmt::Debug for Group {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Group").finish_non_exhaustive()
    }
}

impl Default for DiskPool {
    fn default() -> Self {
        Self { groups: BTreeMap::new(), idle_timeout: IDLE_TIMEOUT, spawn }
    }
}

impl DiskPool {
    /// See [`JobQueue::submit`].
    pub fn submit(&mut self, queue: DiskQueue, job: Job) {
        self.queue(queue).submit(job);
    }

    /// A handle to `queue`, which is created on first use.
    pub fn queue(&mut self, queue: DiskQueue) -> JobQueue {
        JobQueue {
            group: Arc::clone(self.groups.entry(queue).or_default()),
            threads_max: match queue.kind {
                QueueKind::Paths | QueueKind::Reclaims | QueueKind::Closes => 1,
                QueueKind::Syncs => SYNCS_MAX,
                _ => THREADS_MAX,
            },
            idle_timeout: self.idle_timeout,
            spawn: self.spawn,
        }
    }
}

impl JobQueue {
    /// Jobs start in order. If the queue has no thread and the process may start none,
    /// the caller runs the job: an error would take a healthy log directory offline.
    pub fn submit(&self, job: Job) {
        self.submit_all([job]);
    }

    /// Like [`Self::submit`], but wakes or starts only one thread for all the jobs.
    pub fn submit_all(&self, jobs: impl IntoIterator<Item = Job>) {
        let group = &self.group;
        let mut state = group.lock();
        let has_idle_thread = state.jobs.len() < state.idle_threads;
        state.jobs.extend(jobs);
        let needs_thread = !has_idle_thread && state.threads < self.threads_max;
        state.threads += usize::from(needs_thread);
        drop(state);
        if has_idle_thread {
            group.has_work.notify_one();
        } else if needs_thread {
            let (shared, idle_timeout) = (Arc::clone(group), self.idle_timeout);
            if (self.spawn)(Box::new(move || shared.work(idle_timeout))).is_err() {
                group.on_spawn_failed();
            }
        }
    }
}

impl Drop for DiskPool {
    /// Threads still blocked at the deadline are detached. That is safe: jobs own their resources.
    fn drop(&mut self) {
        for (queue, group) in &self.groups {
            let mut state = group.lock();
            state.is_closed = true;
            // Queued reads are dropped without the lock, because closing a file submits a job.
            let reads = (queue.kind == QueueKind::Reads).then(|| std::mem::take(&mut state.jobs));
            drop(state);
            drop(reads);
            group.has_work.notify_all();
        }
        let deadline = Instant::now() + DROP_TIMEOUT;
        for group in self.groups.values() {
            let left = deadline.saturating_duration_since(Instant::now());
            drop(group.thread_exited.wait_timeout_while(group.lock(), left, |it| it.threads > 0));
        }
    }
}

impl Group {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect(UNPOISONED)
    }

    fn work(&self, idle_timeout: Duration) {
        mark_disk_thread();
        while let Some(job) = self.next_job(idle_timeout) {
            job();
        }
        self.thread_exited.notify_all();
    }

    /// `None` removes the calling thread from the count, so it must exit.
    fn next_job(&self, idle_timeout: Duration) -> Option<Job> {
        let mut state = self.lock();
        state.idle_threads += 1;
        let is_idle = |state: &mut State| state.jobs.is_empty() && !state.is_closed;
        let waited = self.has_work.wait_timeout_while(state, idle_timeout, is_idle);
        let (mut state, _) = waited.expect(UNPOISONED);
        state.idle_threads -= 1;
        let job = state.jobs.pop_front();
        state.threads -= usize::from(job.is_none());
        job
    }

    fn on_spawn_failed(&self) {
        let mut state = self.lock();
        state.threads -= 1;
        if state.threads == 0 {
            let jobs = std::mem::take(&mut state.jobs);
            drop(state);
            jobs.into_iter().for_each(|job| job());
        }
    }
}

fn spawn(work: Job) -> io::Result<()> {
    let run = move || {
        // The thread inherits a pinned shard's affinity. Reset it to that of the process.
        let cpus = sched_getaffinity(Some(rustix::process::getpid()));
        let _ = cpus.and_then(|cpus| sched_setaffinity(None, &cpus));
        work();
    };
    std::thread::Builder::new().name("disk-io".to_owned()).spawn(run).map(drop)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);

    fn disk(number: usize) -> DiskQueue {
        DiskQueue { disk: Some(number), ..DiskQueue::default() }
    }

    /// Submits a job that reports its id, then blocks until the returned sender is dropped.
    fn stall(pool: &mut DiskPool, queue: DiskQueue, id: usize, log: &Sender<usize>) -> Sender<()> {
        let ((release, released), log) = (channel(), log.clone());
        let job = move || {
            log.send(id).unwrap();
            released.iter().for_each(drop);
        };
        pool.submit(queue, Box::new(job));
        release
    }

    #[test]
    fn a_stalled_queue_has_a_bounded_number_of_threads_and_delays_no_other() {
        let (mut pool, (log, started)) = (DiskPool::default(), channel());
        let next = || started.recv_timeout(TIMEOUT).unwrap();
        let mut stalled: Vec<_> = (0..100).map(|id| stall(&mut pool, disk(0), id, &log)).collect();
        assert!((0..SYNCS_MAX).all(|_| next() < SYNCS_MAX));
        assert_eq!(pool.groups[&disk(0)].lock().threads, SYNCS_MAX);
        let (other_owner, reads) =
            (DiskQueue { owner: 1, ..disk(0) }, DiskQueue { kind: QueueKind::Reads, ..disk(0) });
        for queue in [disk(1), other_owner, reads] {
            stall(&mut pool, queue, 1000, &log);
            assert_eq!(next(), 1000, "{queue:?}");
        }
        stalled.remove(0);
        assert_eq!(next(), SYNCS_MAX, "the oldest job takes the free thread");
        drop(stalled);
        assert_eq!((SYNCS_MAX + 1..100).map(|_| next()).max(), Some(99));
    }

    #[test]
    fn idle_threads_exit_and_no_job_is_lost_meanwhile() {
        let (mut pool, (log, started)) = (DiskPool::default(), channel());
        pool.idle_timeout = Duration::from_micros(20);
        for id in 0..500 {
            stall(&mut pool, disk(0), id, &log);
            assert_eq!(started.recv_timeout(TIMEOUT), Ok(id));
        }
        let group = &pool.groups[&disk(0)];
        let exited = group
            .thread_exited
            .wait_timeout_while(group.lock(), TIMEOUT, |state| state.threads > 0);
        assert_eq!(exited.unwrap().0.threads, 0);
    }

    #[test]
    fn the_caller_runs_a_job_if_no_thread_can_start() {
        let (mut pool, (log, ran_on)) = (DiskPool::default(), channel());
        pool.spawn = |_| Err(io::ErrorKind::WouldBlock.into());
        pool.submit(disk(0), Box::new(move || log.send(std::thread::current().id()).unwrap()));
        assert_eq!(ran_on.try_recv(), Ok(std::thread::current().id()));
    }

    #[test]
    fn dropping_the_pool_does_not_wait_forever_for_a_stalled_disk() {
        let (mut pool, (log, started)) = (DiskPool::default(), channel());
        let release = stall(&mut pool, disk(0), 7, &log);
        assert_eq!(started.recv_timeout(TIMEOUT), Ok(7));
        drop(pool);
        assert!(release.send(()).is_ok(), "the job is still running");
    }
}
