//! Runs a node's operations on threads, with separate limits for reads, copies and deletions.
//!
//! A dispatcher thread owns the queues and the deadlines, and never waits for the store. So a shard
//! shares no queue with a thread of low priority, and an operation fails in time even if its thread
//! is stuck in a system call. That thread counts against its limit until it returns.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use base::Uuid;
use config::Pairs;
use io_api::{
    DOWNLOADS_PER_READ, ReadPace, RemoteCallback, RemoteError, RemoteErrorKind, RemoteOperation,
    RemoteOutcome, RemoteResult, RemoteSegment, RemoteStorage, RemoteThreads, UPLOAD_DURATION_MAX,
};
use rustix::process::{getpriority_process, setpriority_process};

use crate::backend::unavailable;
use crate::encoder::Gate;
use crate::store::Store;

/// How often deadlines are checked while there are threads.
const TICK: Duration = Duration::from_millis(250);
/// A thread without work ends after this time, which frees its memory.
const IDLE_TIME: Duration = Duration::from_secs(60);
const SEGMENT_BYTES_MAX: u64 = i32::MAX as u64;

type Outcome = RemoteResult<RemoteOutcome>;
pub(crate) type Perform =
    Arc<dyn Fn(&RemoteSegment, &RemoteOperation, Gate<'_>) -> Outcome + Send + Sync>;

/// The threads, queues and deadlines of a node.
#[derive(Clone, Copy, Debug)]
pub struct Limits(pub(crate) [PoolLimits; 3]);

#[derive(Clone, Copy, Debug)]
pub(crate) struct PoolLimits {
    name: &'static str,
    /// Added to the nice value, which also lowers the I/O priority.
    niceness: i32,
    pub(crate) threads: usize,
    /// It applies whatever the configs say.
    threads_max: usize,
    pub(crate) queued: usize,
    /// For the wait in the queue, and then again for the operation or each step of a copy.
    pub(crate) timeout: Duration,
    /// For all of that together.
    pub(crate) duration_max: Duration,
}

/// The index of a pool.
#[derive(Clone, Copy)]
enum Kind {
    Read,
    Copy,
    Delete,
}

impl Limits {
    /// Takes the sizes that a broker's configs set.
    pub fn from_properties(pairs: &Pairs) -> Self {
        let size = |key: &str, default: usize| {
            let value = pairs.get(key);
            value.and_then(|it| it.trim().parse().ok()).filter(|it| *it > 0).unwrap_or(default)
        };
        Self([
            PoolLimits {
                name: "remote-read",
                niceness: 5,
                threads: size("remote.log.reader.threads", 10) * DOWNLOADS_PER_READ,
                threads_max: usize::MAX,
                queued: size("remote.log.reader.max.pending.tasks", 100) * DOWNLOADS_PER_READ,
                timeout: Duration::from_secs(30),
                duration_max: UPLOAD_DURATION_MAX,
            },
            PoolLimits {
                name: "remote-copy",
                niceness: 10,
                threads: size("remote.log.manager.copier.thread.pool.size", 10),
                threads_max: usize::MAX,
                queued: 1024,
                timeout: Duration::from_secs(600),
                duration_max: UPLOAD_DURATION_MAX,
            },
            PoolLimits {
                name: "remote-delete",
                niceness: 10,
                threads: size("remote.log.manager.expiration.thread.pool.size", 10),
                threads_max: usize::MAX,
                queued: 1024,
                timeout: Duration::from_secs(120),
                duration_max: UPLOAD_DURATION_MAX,
            },
        ])
    }

    /// Copies share `upload.rate.limit.bytes.per.second`. If too many ran at once, all of them
    /// could reach their deadline, and do so again with every retry.
    pub(crate) fn with_upload_rate(mut self, bytes_per_second: Option<u64>) -> Self {
        let copies = &mut self.0[Kind::Copy as usize];
        if let Some(rate) = bytes_per_second {
            let seconds = copies.duration_max.saturating_sub(copies.timeout).as_secs();
            copies.threads_max = (rate * seconds / SEGMENT_BYTES_MAX).max(1) as usize;
        }
        self
    }
}

impl PoolLimits {
    fn threads(&self) -> usize {
        self.threads.min(self.threads_max)
    }
}

/// The handle that the shards submit to. Dropping it abandons the unfinished operations.
#[derive(Debug)]
pub struct Workers(Sender<Message>);

impl Workers {
    /// Starts the dispatcher. Workers start on demand, on the CPUs of the calling thread.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn start(store: Store, limits: Limits) -> io::Result<Self> {
        let limits = limits.with_upload_rate(store.settings().upload_rate_max);
        Self::start_with(
            Arc::new(move |it, what, proceed| store.perform(it, what, proceed)),
            limits,
        )
    }

    pub(crate) fn start_with(perform: Perform, limits: Limits) -> io::Result<Self> {
        let (sender, messages) = channel();
        let pools = limits.0.map(|limits| Pool {
            limits,
            perform: Arc::clone(&perform),
            dispatcher: sender.clone(),
            queue: VecDeque::new(),
            running: Vec::new(),
            idle: Vec::new(),
        });
        uring::spawn_thread("remote", move || dispatch(pools, &messages))?;
        Ok(Self(sender))
    }
}

impl RemoteStorage for Workers {
    fn submit(
        &self,
        segment: RemoteSegment,
        operation: RemoteOperation,
        pace: ReadPace,
        done: RemoteCallback,
    ) {
        let job = Job { segment, operation, pace, status: Arc::default() };
        self.0.send(Message::Submit(job, done)).expect("the dispatcher outlives its handle");
    }

    fn resize(&self, threads: RemoteThreads) {
        self.0.send(Message::Resize(threads)).expect("the dispatcher outlives its handle");
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        let _ = self.0.send(Message::Stop);
    }
}

enum Message {
    Submit(Job, RemoteCallback),
    Finished(Job, Outcome),
    Resize(RemoteThreads),
    Stop,
}

struct Job {
    segment: RemoteSegment,
    operation: RemoteOperation,
    pace: ReadPace,
    status: Arc<Status>,
}

impl Job {
    fn kind(&self) -> Kind {
        match self.operation {
            RemoteOperation::Copy(_) => Kind::Copy,
            RemoteOperation::Delete => Kind::Delete,
            _ => Kind::Read,
        }
    }
}

/// What the dispatcher and a worker tell each other about a job.
#[derive(Default)]
struct Status {
    has_advanced: AtomicBool,
    is_cancelled: AtomicBool,
}

/// The dispatcher's side of a job.
struct Ticket {
    segment: Uuid,
    status: Arc<Status>,
    submitted_at: Instant,
    deadline: Instant,
    /// None once the outcome is delivered.
    done: Option<RemoteCallback>,
}

impl Ticket {
    fn finish(&mut self, outcome: Outcome) {
        self.status.is_cancelled.store(true, Ordering::Relaxed);
        if let Some(done) = self.done.take() {
            done(outcome);
        }
    }
}

fn dispatch(mut pools: [Pool; 3], messages: &Receiver<Message>) {
    let mut tick_at = Instant::now();
    loop {
        let has_threads = pools.iter().any(|it| !it.running.is_empty() || !it.idle.is_empty());
        let message = messages.recv_timeout(if has_threads { TICK } else { Duration::MAX });
        let now = Instant::now();
        match message {
            Ok(Message::Submit(job, done)) => {
                if let Kind::Delete = job.kind() {
                    pools[Kind::Copy as usize].cancel(job.segment.id);
                }
                pools[job.kind() as usize].enqueue(now, job, done);
            }
            Ok(Message::Finished(job, outcome)) => {
                pools[job.kind() as usize].finish(now, &job, outcome);
            }
            Ok(Message::Resize(RemoteThreads { readers, copiers, deleters })) => {
                let [reads, copies, deletions] = &mut pools;
                reads.limits.threads = readers as usize * DOWNLOADS_PER_READ;
                copies.limits.threads = copiers as usize;
                deletions.limits.threads = deleters as usize;
            }
            Ok(Message::Stop) => return,
            Err(_) => {}
        }
        if now >= tick_at {
            tick_at = now + TICK;
            pools.iter_mut().for_each(|pool| pool.expire(now));
        }
        let [reads, copies, deletions] = &mut pools;
        reads.start(now, &[]);
        copies.start(now, &[]);
        // A cancelled copy can still write an object until its thread returns.
        deletions.start(now, &copies.running);
    }
}

/// The queue of one thread. Dropping it ends the thread.
type Worker = Sender<Job>;

struct Pool {
    limits: PoolLimits,
    perform: Perform,
    dispatcher: Sender<Message>,
    queue: VecDeque<(Ticket, Job)>,
    running: Vec<(Ticket, Worker)>,
    /// Each with the end of its last job. The latest is reused first.
    idle: Vec<(Instant, Worker)>,
}

impl Pool {
    fn enqueue(&mut self, now: Instant, job: Job, done: RemoteCallback) {
        if self.queue.len() >= self.limits.queued {
            return done(Err(self.busy()));
        }
        let (segment, status) = (job.segment.id, Arc::clone(&job.status));
        let deadline = now + self.limits.timeout;
        let ticket = Ticket { segment, status, submitted_at: now, deadline, done: Some(done) };
        self.queue.push_back((ticket, job));
    }

    /// Starts queued jobs, except those for the segments of `blockers`.
    fn start(&mut self, now: Instant, blockers: &[(Ticket, Worker)]) {
        let is_free = |it: &(Ticket, Job)| blockers.iter().all(|by| by.0.segment != it.0.segment);
        while self.running.len() < self.limits.threads()
            && let Some(index) = self.queue.iter().position(is_free)
            && let Some((mut ticket, job)) = self.queue.remove(index)
        {
            match self.idle.pop().map_or_else(|| self.spawn(), |(_, worker)| Ok(worker)) {
                Ok(worker) => {
                    worker.send(job).expect("a worker outlives its queue");
                    ticket.deadline = now + self.limits.timeout;
                    self.running.push((ticket, worker));
                }
                Err(error) => ticket.finish(Err(unavailable(format!("no thread: {error}")))),
            }
        }
    }

    fn finish(&mut self, now: Instant, job: &Job, outcome: Outcome) {
        let index = self.running.iter().position(|it| Arc::ptr_eq(&it.0.status, &job.status));
        let (mut ticket, worker) = self.running.swap_remove(index.expect("the job was running"));
        ticket.finish(outcome);
        self.idle.push((now, worker));
    }

    fn cancel(&mut self, segment: Uuid) {
        let queued = self.queue.iter_mut().map(|it| &mut it.0);
        let tickets = queued.chain(self.running.iter_mut().map(|it| &mut it.0));
        tickets.filter(|it| it.segment == segment).for_each(|it| it.finish(Err(cancelled())));
        self.queue.retain(|(ticket, _)| ticket.done.is_some());
    }

    fn expire(&mut self, now: Instant) {
        while let Some((mut ticket, _)) = self.queue.pop_front_if(|it| it.0.deadline <= now) {
            ticket.finish(Err(self.busy()));
        }
        let PoolLimits { timeout, duration_max, .. } = self.limits;
        for (ticket, _) in &mut self.running {
            if now >= ticket.submitted_at + duration_max {
                ticket.finish(Err(unavailable(format!("it took longer than {duration_max:?}"))));
            } else if ticket.status.has_advanced.swap(false, Ordering::Relaxed) {
                ticket.deadline = now + timeout;
            } else if ticket.deadline <= now {
                ticket.finish(Err(unavailable(format!("the store was silent for {timeout:?}"))));
            }
        }
        self.idle.retain(|(since, _)| now < *since + IDLE_TIME);
    }

    fn busy(&self) -> RemoteError {
        let (name, threads) = (self.limits.name, self.limits.threads());
        RemoteError::new(RemoteErrorKind::Busy, format!("all {threads} {name} threads are busy"))
    }

    fn spawn(&self) -> io::Result<Worker> {
        let (worker, jobs) = channel::<Job>();
        let (perform, dispatcher) = (Arc::clone(&self.perform), self.dispatcher.clone());
        let PoolLimits { name, niceness, .. } = self.limits;
        std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            // On Linux this affects only the calling thread.
            let _ =
                getpriority_process(None).and_then(|it| setpriority_process(None, it + niceness));
            for job in jobs {
                let outcome = perform(&job.segment, &job.operation, &|bytes| {
                    if bytes > 0 {
                        std::thread::sleep((job.pace)(bytes));
                    }
                    job.status.has_advanced.store(true, Ordering::Relaxed);
                    let is_cancelled = job.status.is_cancelled.load(Ordering::Relaxed);
                    if is_cancelled { Err(cancelled()) } else { Ok(()) }
                });
                let _ = dispatcher.send(Message::Finished(job, outcome));
            }
        })?;
        Ok(worker)
    }
}

fn cancelled() -> RemoteError {
    unavailable("the copy was cancelled")
}
