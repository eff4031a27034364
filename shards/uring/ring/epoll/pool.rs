//! The threads that wait for disks on behalf of one ring.
//!
//! Each [`DiskQueue`] has its own threads, so a stalled disk cannot take those of another. They
//! start on demand and exit when idle. The ring limits the number of jobs.
#![allow(clippy::disallowed_types)] // A lock is held only to push or pop a job.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use rustix::thread::{sched_getaffinity, sched_setaffinity};

use crate::ring::{DiskQueue, END_WAIT_MAX};

/// Threads per queue: as many as the driver has syncs in flight there.
const THREADS_MAX: usize = 4;
/// A thread exits after so long without a job.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const UNPOISONED: &str = "no job runs under the lock";

type Job = Box<dyn FnOnce() + Send>;

pub(super) struct DiskPool {
    groups: BTreeMap<DiskQueue, Arc<Group>>,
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

impl Default for DiskPool {
    fn default() -> Self {
        Self { groups: BTreeMap::new(), idle_timeout: IDLE_TIMEOUT, spawn }
    }
}

impl DiskPool {
    /// Jobs of a queue start in order. If the queue has no thread and the process may start none,
    /// the caller runs the job: an error would take a healthy log directory offline.
    pub(super) fn submit(&mut self, queue: DiskQueue, job: Job) {
        let group = self.groups.entry(queue).or_default();
        let mut state = group.lock();
        state.jobs.push_back(job);
        let has_idle_thread = state.jobs.len() <= state.idle_threads;
        let needs_thread = !has_idle_thread && state.threads < THREADS_MAX;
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
    /// Threads that a stalled disk holds past the deadline are left behind. They own all they use.
    fn drop(&mut self) {
        for (queue, group) in &self.groups {
            let mut state = group.lock();
            state.is_closed = true;
            if queue.is_read {
                state.jobs.clear();
            }
            group.has_work.notify_all();
        }
        let deadline = Instant::now() + END_WAIT_MAX;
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
        while let Some(job) = self.next_job(idle_timeout) {
            job();
        }
        self.thread_exited.notify_all();
    }

    /// Without a job, the thread no longer counts and must exit.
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
        // A thread inherits the one CPU of a pinned shard. It takes those of the process instead.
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
        assert!((0..THREADS_MAX).all(|_| next() < THREADS_MAX));
        assert_eq!(pool.groups[&disk(0)].lock().threads, THREADS_MAX);
        let (other_owner, reads) =
            (DiskQueue { owner: 1, ..disk(0) }, DiskQueue { is_read: true, ..disk(0) });
        for queue in [disk(1), other_owner, reads] {
            stall(&mut pool, queue, 1000, &log);
            assert_eq!(next(), 1000, "{queue:?}");
        }
        stalled.remove(0);
        assert_eq!(next(), THREADS_MAX, "the oldest job takes the free thread");
        drop(stalled);
        assert_eq!((THREADS_MAX + 1..100).map(|_| next()).max(), Some(99));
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
