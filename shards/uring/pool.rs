//! Threads for blocking calls, which all cores of a node share (decision 0064).
//!
//! A pool has several queues, each with a limit of running jobs. Threads start on demand until
//! every queue has reached its limit, so no queue waits for another. They exit when idle, except
//! for the first, which does all the work if the process may start no further thread. The caller
//! limits the number of jobs.
#![allow(clippy::disallowed_types)] // A lock is held only to push or pop a job.

use std::cell::OnceCell;
use std::collections::VecDeque;
use std::collections::btree_map::{BTreeMap, Entry};
use std::io;
use std::num::NonZeroUsize;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

/// A thread exits after this time without a job.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The least time between attempts to start a thread, once one has failed.
const SPAWN_BACKOFF: Duration = Duration::from_millis(100);
/// The least time between two reports of such a failure.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// How many further threads one wakes when it takes a job.
const RELAYED_WAKES_MAX: usize = 2;
const UNPOISONED: &str = "no job runs under the lock";

/// A blocking call.
pub type Job = Box<dyn FnOnce() + Send>;

thread_local! {
    static OWN_POOL: OnceCell<Arc<Pool>> = const { OnceCell::new() };
}

/// Runs blocking calls until [`ThreadPool::close`].
#[derive(Debug)]
pub struct ThreadPool(Arc<Pool>);

/// One queue of a [`ThreadPool`]. Any thread may submit to it, also after the pool is closed.
#[derive(Clone, Debug)]
pub struct JobQueue {
    pool: Arc<Pool>,
    index: usize,
}

#[derive(derive_more::Debug)]
#[debug("Pool {{ name: {:?}, .. }}", options.name)]
struct Pool {
    options: Options,
    /// The CPUs of the creating thread. Later threads would inherit those of a pinned core.
    cpus: Option<CpuSet>,
    state: Mutex<State>,
    has_work: Condvar,
    thread_exited: Condvar,
}

struct Options {
    name: &'static str,
    idle_timeout: Duration,
    spawn: fn(&str, Job) -> io::Result<()>,
    report: fn(&io::Error),
}

#[derive(Default)]
struct State {
    queues: Vec<Queue>,
    /// The queues take turns while threads are scarce.
    next_queue: usize,
    threads: usize,
    /// Includes the threads that are starting.
    idle_threads: usize,
    /// The idle threads that must still be woken. A submitter wakes only one, and those that take
    /// a job wake the others.
    owed_wakes: usize,
    /// Set while the last attempt to start a thread has failed.
    spawn_at: Option<Instant>,
    report_at: Option<Instant>,
    is_closed: bool,
}

#[derive(Default)]
struct Queue {
    running: usize,
    running_max: usize,
    /// A temporary limit. See [`JobQueue::throttle`].
    throttle: Option<NonZeroUsize>,
    /// Each job with the sequence that it belongs to.
    ready: VecDeque<(Option<usize>, Job)>,
    /// The later jobs of each sequence that has a ready or running one.
    sequences: BTreeMap<usize, VecDeque<Job>>,
}

/// Where a job waits in its pool.
#[derive(Clone, Copy, Debug)]
pub struct Slot {
    /// The index of the queue. Its jobs start in order.
    pub queue: usize,
    /// The jobs of one sequence run one at a time, in order. Sequences take turns.
    pub sequence: Option<usize>,
}

/// Sleeps for `time`. A thread of a pool instead runs a job for which no thread could be started,
/// since the caller may be waiting for its result.
pub fn pause(time: Duration) {
    let pool = OWN_POOL.with(|pool| pool.get().cloned());
    if !pool.is_some_and(|pool| pool.run_unserved_job()) {
        std::thread::sleep(time);
    }
}

impl ThreadPool {
    /// Starts the first thread. `limits` has the most running jobs of each queue, and `report`
    /// learns that a later thread could not be started.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn start(name: &'static str, limits: &[usize], report: fn(&io::Error)) -> io::Result<Self> {
        Self::with_options(limits, Options { name, idle_timeout: IDLE_TIMEOUT, spawn, report })
    }

    fn with_options(limits: &[usize], options: Options) -> io::Result<Self> {
        let queue = |limit: &usize| Queue { running_max: *limit, ..Queue::default() };
        let queues = limits.iter().map(queue).collect();
        let pool = Arc::new(Pool {
            options,
            cpus: sched_getaffinity(None).ok(),
            state: Mutex::new(State { queues, threads: 1, idle_threads: 1, ..State::default() }),
            has_work: Condvar::new(),
            thread_exited: Condvar::new(),
        });
        pool.spawn(true).map(|()| Self(pool))
    }

    /// The queue that has the limit at `index`.
    pub fn queue(&self, index: usize) -> JobQueue {
        JobQueue { pool: Arc::clone(&self.0), index }
    }

    /// However many jobs there are, the caller takes the lock once, wakes at most one thread and
    /// starts at most one.
    pub fn submit_all(&self, jobs: impl IntoIterator<Item = (Slot, Job)>) {
        self.0.change(|queues| {
            jobs.into_iter().for_each(|(slot, job)| queues[slot.queue].push(slot.sequence, job));
        });
    }

    /// Makes the threads exit once the queued jobs have run, and waits up to `timeout` for that.
    /// Threads that are still blocked then are detached. That is safe: jobs own their resources.
    pub fn close<'a>(pools: impl IntoIterator<Item = &'a Self>, timeout: Duration) {
        let (pools, deadline) = (Vec::from_iter(pools), Instant::now() + timeout);
        for Self(pool) in &pools {
            pool.begin_close();
        }
        for Self(pool) in pools {
            let left = deadline.saturating_duration_since(Instant::now());
            drop(pool.thread_exited.wait_timeout_while(pool.lock(), left, |it| it.threads > 0));
        }
    }
}

impl Drop for ThreadPool {
    fn drop(&mut self) {
        self.0.begin_close();
    }
}

impl JobQueue {
    /// Jobs start in order.
    pub fn submit(&self, job: Job) {
        self.add(|queue| queue.ready.push_back((None, job)));
    }

    /// The job starts before those that are waiting.
    pub fn submit_first(&self, job: Job) {
        self.add(|queue| queue.ready.push_front((None, job)));
    }

    /// Lowers the limit of running jobs until the next call. Those that run already continue.
    pub fn throttle(&self, running_max: Option<NonZeroUsize>) {
        self.add(|queue| queue.throttle = running_max);
    }

    /// Whether the calling thread belongs to this queue's pool.
    pub fn is_own_thread(&self) -> bool {
        let is_own = |own: &Arc<Pool>| Arc::ptr_eq(own, &self.pool);
        OWN_POOL.try_with(|own| own.get().is_some_and(is_own)).unwrap_or(false)
    }

    fn add(&self, add: impl FnOnce(&mut Queue)) {
        self.pool.change(|queues| add(&mut queues[self.index]));
    }
}

impl Pool {
    /// Changes the queues, and finds threads for the jobs that this makes runnable.
    fn change(self: &Arc<Self>, change: impl FnOnce(&mut [Queue])) {
        let mut state = self.lock();
        let before = state.runnable();
        change(&mut state.queues);
        state.owed_wakes += state.runnable().saturating_sub(before);
        self.unlock_and_wake(state, 1);
    }

    fn unlock_and_wake(self: &Arc<Self>, mut state: MutexGuard<'_, State>, wakes_max: usize) {
        let owed = state.owed_wakes.min(state.runnable()).min(state.idle_threads);
        let wakes = owed.min(wakes_max);
        state.owed_wakes = owed - wakes;
        self.unlock_and_grow(state);
        (0..wakes).for_each(|_| self.has_work.notify_one());
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect(UNPOISONED)
    }

    fn begin_close(&self) {
        self.lock().is_closed = true;
        self.has_work.notify_all();
    }

    /// Starts a thread if a job could run and no idle thread is left for it.
    fn unlock_and_grow(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        let is_backing_off = |at| state.threads > 0 && Instant::now() < at;
        if !state.has_unserved_job() || state.spawn_at.is_some_and(is_backing_off) {
            return;
        }
        state.spawn_at = None;
        state.threads += 1;
        state.idle_threads += 1;
        drop(state);
        if let Err(error) = self.spawn(false) {
            self.on_spawn_failed(&error);
        }
    }

    fn spawn(self: &Arc<Self>, is_first: bool) -> io::Result<()> {
        let pool = Arc::clone(self);
        (self.options.spawn)(self.options.name, Box::new(move || pool.work(is_first)))
    }

    fn on_spawn_failed(&self, error: &io::Error) {
        let (mut state, now) = (self.lock(), Instant::now());
        state.threads -= 1;
        state.idle_threads -= 1;
        state.spawn_at = Some(now + SPAWN_BACKOFF);
        let reports = state.report_at.is_none_or(|at| at <= now);
        if reports {
            state.report_at = Some(now + REPORT_INTERVAL);
        }
        // Only a closed pool can be without a thread.
        let is_alone = state.threads == 0;
        drop(state);
        if reports {
            (self.options.report)(error);
        }
        while is_alone && self.run_unserved_job() {}
    }

    fn work(self: Arc<Self>, is_first: bool) {
        if let Some(cpus) = &self.cpus {
            let _ = sched_setaffinity(None, cpus);
        }
        OWN_POOL.with(|own| _ = own.set(Arc::clone(&self)));
        let mut state = self.lock();
        loop {
            let is_idle = |state: &mut State| state.runnable() == 0 && !state.is_closed;
            let timeout = self.options.idle_timeout;
            state = self.has_work.wait_timeout_while(state, timeout, is_idle).expect(UNPOISONED).0;
            match state.take() {
                Some((slot, job)) => {
                    state.idle_threads -= 1;
                    // This also starts the next thread, if the idle ones are too few.
                    self.unlock_and_wake(state, RELAYED_WAKES_MAX);
                    job();
                    state = self.lock();
                    state.finish(slot);
                    state.idle_threads += 1;
                }
                None if is_first && !state.is_closed => {}
                None => break,
            }
        }
        state.idle_threads -= 1;
        state.threads -= 1;
        self.thread_exited.notify_all();
    }

    fn run_unserved_job(&self) -> bool {
        let mut state = self.lock();
        let Some((slot, job)) = state.has_unserved_job().then(|| state.take()).flatten() else {
            return false;
        };
        drop(state);
        job();
        self.lock().finish(slot);
        // The caller may not take the job that this has made runnable.
        self.has_work.notify_one();
        true
    }
}

impl State {
    fn runnable(&self) -> usize {
        self.queues.iter().map(Queue::runnable).sum()
    }

    fn has_unserved_job(&self) -> bool {
        self.runnable() > self.idle_threads
    }

    fn take(&mut self) -> Option<(Slot, Job)> {
        let mut order = (self.next_queue..self.queues.len()).chain(0..self.next_queue);
        let index = order.find(|index| self.queues[*index].runnable() > 0)?;
        self.next_queue = index + 1;
        let queue = &mut self.queues[index];
        let (sequence, job) = queue.ready.pop_front()?;
        queue.running += 1;
        Some((Slot { queue: index, sequence }, job))
    }

    fn finish(&mut self, Slot { queue, sequence }: Slot) {
        let queue = &mut self.queues[queue];
        queue.running -= 1;
        let Some(id) = sequence else { return };
        match queue.sequences.get_mut(&id).and_then(VecDeque::pop_front) {
            Some(next) => queue.ready.push_back((sequence, next)),
            None => _ = queue.sequences.remove(&id),
        }
    }
}

impl Queue {
    fn push(&mut self, sequence: Option<usize>, job: Job) {
        match sequence.map(|id| self.sequences.entry(id)) {
            Some(Entry::Occupied(mut later)) => return later.get_mut().push_back(job),
            Some(Entry::Vacant(later)) => _ = later.insert(VecDeque::new()),
            None => {}
        }
        self.ready.push_back((sequence, job));
    }

    fn runnable(&self) -> usize {
        let limit = self.throttle.map_or(self.running_max, |it| it.get().min(self.running_max));
        self.ready.len().min(limit.saturating_sub(self.running))
    }
}

fn spawn(name: &str, work: Job) -> io::Result<()> {
    std::thread::Builder::new().name(name.to_owned()).spawn(work).map(drop)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc::{Sender, channel};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);
    const OPTIONS: Options = Options { name: "test", idle_timeout: TIMEOUT, spawn, report: |_| {} };

    fn pool(limits: &[usize]) -> ThreadPool {
        ThreadPool::with_options(limits, OPTIONS).unwrap()
    }

    /// A job that reports its id, then blocks until the returned sender is dropped.
    fn stalling(id: usize, log: &Sender<usize>) -> (Job, Sender<()>) {
        let ((release, released), log) = (channel(), log.clone());
        let job = move || {
            log.send(id).unwrap();
            released.iter().for_each(drop);
        };
        (Box::new(job), release)
    }

    fn stall(queue: &JobQueue, id: usize, log: &Sender<usize>) -> Sender<()> {
        let (job, release) = stalling(id, log);
        queue.submit(job);
        release
    }

    #[test]
    fn a_stalled_queue_has_a_bounded_number_of_threads_and_delays_no_other() {
        let (pool, (log, started)) = (pool(&[16, 1]), channel());
        let next = || started.recv_timeout(TIMEOUT).unwrap();
        let mut stalled: Vec<_> = (0..100).map(|id| stall(&pool.queue(0), id, &log)).collect();
        assert!((0..16).all(|_| next() < 16));
        assert_eq!(pool.0.lock().threads, 16);
        stall(&pool.queue(1), 1000, &log);
        assert_eq!(next(), 1000);
        stalled.remove(0);
        assert_eq!(next(), 16, "the oldest job takes the free place");
        drop(stalled);
        assert_eq!((17..100).map(|_| next()).max(), Some(99));
        assert_eq!(pool.0.lock().threads, 17);
    }

    /// The first round starts the threads, and the later ones find them asleep.
    #[test]
    fn all_jobs_of_one_submission_run_at_the_same_time() {
        let (pool, (log, started)) = (pool(&[8, 8]), channel());
        for _ in 0..20 {
            let (jobs, releases): (Vec<_>, Vec<_>) = (0..16).map(|id| stalling(id, &log)).unzip();
            pool.submit_all((0..).map(|id| Slot { queue: id % 2, sequence: None }).zip(jobs));
            assert!((0..16).all(|_| started.recv_timeout(TIMEOUT / 2).is_ok()));
            drop(releases);
            while pool.0.lock().idle_threads < 16 {
                std::thread::yield_now();
            }
        }
    }

    #[test]
    fn an_urgent_job_overtakes_the_waiting_ones() {
        let (pool, (log, started)) = (pool(&[1]), channel());
        let (queue, next) = (pool.queue(0), || started.recv_timeout(TIMEOUT).unwrap());
        let stalled = [0, 1].map(|id| stall(&queue, id, &log));
        assert_eq!(next(), 0);
        queue.submit_first(stalling(2, &log).0);
        drop(stalled);
        assert_eq!([next(), next()], [2, 1]);
    }

    #[test]
    fn a_throttle_holds_jobs_back_until_it_is_lifted() {
        let (pool, (log, started)) = (pool(&[4]), channel());
        let (queue, next) = (pool.queue(0), || started.recv_timeout(TIMEOUT).unwrap());
        let _running = [0, 1].map(|id| stall(&queue, id, &log));
        assert_eq!(next() + next(), 1);
        queue.throttle(NonZeroUsize::new(1));
        let _held = [2, 3].map(|id| stall(&queue, id, &log));
        assert_eq!(pool.0.lock().threads, 2);
        queue.throttle(None);
        assert_eq!(next() + next(), 5);
    }

    #[test]
    fn a_sequence_runs_in_order_and_delays_no_other() {
        let (pool, (log, started)) = (pool(&[4]), channel());
        let next = || started.recv_timeout(TIMEOUT).unwrap();
        let [slot, other] = [7, 8].map(|id| Slot { queue: 0, sequence: Some(id) });
        let (first, release) = stalling(0, &log);
        pool.submit_all([(slot, first), (slot, stalling(1, &log).0)]);
        pool.submit_all((2..50).map(|id| (slot, stalling(id, &log).0)));
        assert_eq!(next(), 0);
        pool.submit_all([(other, stalling(1000, &log).0)]);
        assert_eq!(next(), 1000);
        drop(release);
        assert!((1..50).all(|id| next() == id));
        ThreadPool::close([&pool], TIMEOUT);
        assert!(pool.0.lock().queues[0].sequences.is_empty());
    }

    #[test]
    fn idle_threads_exit_except_for_the_first_and_no_job_is_lost_meanwhile() {
        let options = Options { idle_timeout: Duration::from_micros(20), ..OPTIONS };
        let (pool, (log, started)) = (ThreadPool::with_options(&[2], options).unwrap(), channel());
        for _ in 0..300 {
            let _both = [0, 1].map(|id| stall(&pool.queue(0), id, &log));
            assert_eq!((0..2).map(|_| started.recv_timeout(TIMEOUT).unwrap()).sum::<usize>(), 1);
        }
        let exited = &pool.0.thread_exited;
        let waited = exited.wait_timeout_while(pool.0.lock(), TIMEOUT, |it| it.threads > 1);
        assert_eq!(waited.unwrap().0.threads, 1);
    }

    #[test]
    fn without_further_threads_the_first_runs_every_job_also_while_one_waits_for_another() {
        static SPAWNS: AtomicUsize = AtomicUsize::new(0);
        static REPORTS: AtomicUsize = AtomicUsize::new(0);
        let options = Options {
            spawn: |name, work| match SPAWNS.fetch_add(1, Ordering::Relaxed) {
                0 => spawn(name, work),
                _ => Err(io::ErrorKind::WouldBlock.into()),
            },
            report: |_| _ = REPORTS.fetch_add(1, Ordering::Relaxed),
            ..OPTIONS
        };
        let pool = ThreadPool::with_options(&[4, 4], options).unwrap();
        let ((log, ran), (done, is_done)) = (channel(), channel());
        let (queue, first_log) = (pool.queue(1), log.clone());
        pool.queue(0).submit(Box::new(move || {
            first_log.send(true).unwrap();
            while is_done.try_recv().is_err() {
                pause(Duration::from_millis(1));
            }
            first_log.send(true).unwrap();
        }));
        assert_eq!(ran.recv_timeout(TIMEOUT), Ok(true));
        for _ in 0..10 {
            let (log, own) = (log.clone(), queue.clone());
            queue.submit(Box::new(move || log.send(own.is_own_thread()).unwrap()));
        }
        queue.submit(Box::new(move || done.send(()).unwrap()));
        assert!((0..11).all(|_| ran.recv_timeout(TIMEOUT) == Ok(true)));
        assert!(!queue.is_own_thread() && REPORTS.load(Ordering::Relaxed) > 0);
    }

    #[test]
    fn closing_does_not_wait_forever_for_a_stalled_disk_and_later_jobs_still_run() {
        let (pool, (log, started)) = (pool(&[2]), channel());
        let release = stall(&pool.queue(0), 7, &log);
        assert_eq!(started.recv_timeout(TIMEOUT), Ok(7));
        ThreadPool::close([&pool], Duration::from_millis(10));
        assert!(release.send(()).is_ok(), "the job is still running");
        stall(&pool.queue(0), 8, &log);
        assert_eq!(started.recv_timeout(TIMEOUT), Ok(8));
    }
}
