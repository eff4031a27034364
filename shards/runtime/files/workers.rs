//! Passes a core's file operations to the disk threads, within the limits of [`DiskQueues`].

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};

use base::Instant;
use uring::{JobQueue, Slot};

use super::disks::Disks;
use super::jobs::{Job, JobResult};
use super::waits::DiskWaits;
use crate::disk_queues::{DiskQueue, DiskQueues, QueueKind};
use crate::settings::Settings;
use crate::shared::Shared;

/// The most jobs that one thread takes from a turn's batch.
const BATCH_JOBS_MAX: usize = 64;

pub(super) struct Workers {
    pub(super) queues: DiskQueues<Job>,
    pub(super) disks: Arc<Disks>,
    /// Whether this is the [`Settings::urgent_shard`].
    is_urgent: bool,
    results: Receiver<(DiskQueue, JobResult)>,
    jobs_in_flight: usize,
    /// The turn's jobs. The core locks each pool and wakes a thread once for all of them.
    /// Each has whether it is [serial](Self::submit_with).
    pending: Vec<(DiskQueue, bool, uring::Job)>,
    /// Those from [`Self::submit_batched`], which also share a thread.
    batched: Vec<(DiskQueue, uring::Job)>,
    /// The queue of each job from [`Self::submit_first`] that waits for room.
    waiting_first: Vec<DiskQueue>,
    inbox: Arc<Inbox>,
}

/// How a job returns its result to the core.
struct Inbox {
    sender: Sender<(DiskQueue, JobResult)>,
    /// Whether a job has notified the core's eventfd since the core last checked for results.
    is_notified: AtomicBool,
    shared: Arc<Shared>,
    thread: usize,
    waits: DiskWaits,
}

impl Workers {
    pub(super) fn new(
        settings: &Settings,
        (shared, disks): (Arc<Shared>, Arc<Disks>),
        thread: usize,
    ) -> Self {
        let (sender, results) = channel();
        Self {
            queues: DiskQueues::new(settings.disks.clone(), disks.progress()),
            disks,
            is_urgent: settings.urgent_shard.is_some_and(|shard| usize::from(shard.0) == thread),
            results,
            jobs_in_flight: 0,
            pending: Vec::new(),
            batched: Vec::new(),
            waiting_first: Vec::new(),
            inbox: Arc::new(Inbox {
                sender,
                is_notified: AtomicBool::new(false),
                shared,
                thread,
                waits: DiskWaits::new(settings),
            }),
        }
    }

    /// Starts the job at the end of the first turn in which its queue has room.
    pub(super) fn submit(&mut self, queue: DiskQueue, job: Job, now: Instant) {
        self.submit_with(queue, job, false, now);
    }

    /// Like [`Self::submit`]. The serial jobs of a queue run one at a time, unless it was full.
    pub(super) fn submit_with(
        &mut self,
        queue: DiskQueue,
        job: Job,
        is_serial: bool,
        now: Instant,
    ) {
        if let Some(job) = self.queues.admit(queue, job, now) {
            self.start(queue, job, is_serial);
        }
    }

    /// Like [`Self::submit`], but at once, and ahead of the waiting jobs of all shards.
    pub(super) fn submit_first(&mut self, queue: DiskQueue, job: Job, now: Instant) {
        match self.queues.admit_first(queue, job, now) {
            Some(job) => self.start_first(queue, job),
            None => self.waiting_first.push(queue),
        }
    }

    fn start_first(&mut self, queue: DiskQueue, job: Job) {
        let job = self.prepare(queue, job);
        self.threads_of(queue).submit_first(job);
    }

    /// Like [`Self::submit`], for short jobs that may run one after another.
    pub(super) fn submit_batched(&mut self, queue: DiskQueue, job: Job, now: Instant) {
        if let Some(job) = self.queues.admit(queue, job, now) {
            let job = self.prepare(queue, job);
            self.batched.push((queue, job));
        }
    }

    /// The result of a job. This also starts the next one that waits in its queue.
    #[inline]
    pub(super) fn next_result(&mut self, now: Instant) -> Option<(DiskQueue, JobResult)> {
        if self.jobs_in_flight == 0 && !self.inbox.is_notified.load(Ordering::Relaxed) {
            return None;
        }
        self.take_result(now)
    }

    fn take_result(&mut self, now: Instant) -> Option<(DiskQueue, JobResult)> {
        if self.inbox.is_notified.load(Ordering::Relaxed) {
            // The swap acquires the results of the jobs that skipped their notification.
            self.inbox.is_notified.swap(false, Ordering::AcqRel);
        }
        let (queue, result) = self.results.try_recv().ok()?;
        self.jobs_in_flight -= 1;
        if let Some(job) = self.queues.complete(queue, now) {
            if let Some(index) = self.waiting_first.iter().position(|it| *it == queue) {
                self.waiting_first.swap_remove(index);
                self.start_first(queue, job);
            } else {
                self.start(queue, job, false);
            }
        }
        Some((queue, result))
    }

    /// Passes the turn's jobs to the disk threads.
    #[inline]
    pub(super) fn end_of_turn(&mut self) {
        if !self.pending.is_empty() || !self.batched.is_empty() {
            self.submit_pending();
        }
    }

    #[inline(never)]
    fn submit_pending(&mut self) {
        let Self { pending, batched, disks, is_urgent, inbox, .. } = self;
        while let Some(&(queue, _)) = batched.first() {
            let jobs = batched.extract_if(.., |(own, _)| *own == queue).map(|(_, job)| job);
            let batch = Vec::from_iter(jobs.take(BATCH_JOBS_MAX));
            pending.push((queue, false, Box::new(move || batch.into_iter().for_each(|job| job()))));
        }
        let pool_of = |queue: &DiskQueue| disks.pool(queue.disk, *is_urgent);
        let slot_of = |queue: DiskQueue, is_serial: bool| Slot {
            queue: queue.kind as usize,
            sequence: is_serial.then_some(inbox.thread),
        };
        while let Some(pool) = pending.first().map(|(queue, ..)| pool_of(queue)) {
            let jobs = pending.extract_if(.., |(queue, ..)| std::ptr::eq(pool_of(queue), pool));
            pool.submit_all(jobs.map(|(queue, is_serial, job)| (slot_of(queue, is_serial), job)));
        }
    }

    pub(super) fn waits(&self) -> &DiskWaits {
        &self.inbox.waits
    }

    /// The queue that closes the files opened in `queue`.
    pub(super) fn close_queue(&self, queue: DiskQueue) -> JobQueue {
        self.threads_of(DiskQueue { kind: QueueKind::Closes, ..queue })
    }

    /// Offers a file on `disk` to its reclaimer.
    pub(super) fn reclaims(&self, disk: Option<usize>) -> impl Fn(&Path) -> bool + use<> {
        let (reclaimer, shared) = (self.disks.reclaimer(disk), Arc::clone(&self.inbox.shared));
        move |path| reclaimer.accept(path, &shared)
    }

    fn threads_of(&self, queue: DiskQueue) -> JobQueue {
        self.disks.pool(queue.disk, self.is_urgent).queue(queue.kind as usize)
    }

    fn start(&mut self, queue: DiskQueue, job: Job, is_serial: bool) {
        let job = self.prepare(queue, job);
        // The calls that take a path run in order, for each shard and disk.
        self.pending.push((queue, is_serial || queue.kind == QueueKind::Paths, job));
    }

    /// Makes the job return its result to this core.
    fn prepare(&mut self, queue: DiskQueue, job: Job) -> uring::Job {
        self.jobs_in_flight += 1;
        let inbox = Arc::clone(&self.inbox);
        let tally = self.disks.tally(queue.disk, queue.kind);
        let throttle =
            matches!(queue.kind, QueueKind::Paths | QueueKind::Removals | QueueKind::Writes)
                .then(|| Arc::clone(self.disks.throttle(queue.disk)))
                .filter(|_| !self.is_urgent);
        let syncs =
            (queue.kind == QueueKind::Syncs).then(|| Arc::clone(self.disks.throttle(queue.disk)));
        Box::new(move || {
            let Inbox { sender, is_notified, shared, thread, waits } = &*inbox;
            if queue.kind == QueueKind::Reads && shared.is_terminated() {
                return;
            }
            let started = shared.clock().mono();
            let result = match syncs {
                Some(throttle) => throttle.sync(shared.clock(), || job(shared)),
                None => job(shared),
            };
            let ended = shared.clock().mono();
            if let Some(tally) = tally {
                tally.add(ended.since(started));
            }
            waits.record(ended, ended.since(started), queue.disk, queue.kind);
            // The core may have ended meanwhile.
            let _ = sender.send((queue, result));
            if !is_notified.swap(true, Ordering::AcqRel) {
                shared.eventfd(*thread).notify();
            }
            match (throttle, ended.since(started)) {
                (Some(throttle), time) if queue.kind == QueueKind::Writes => {
                    throttle.add_write(time);
                }
                // Between two jobs the thread holds no lock for which an append could wait.
                (Some(throttle), time) if throttle.ends_slice(time) => std::thread::yield_now(),
                _ => {}
            }
        })
    }
}
