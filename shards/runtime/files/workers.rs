//! Passes a core's file operations to the disk threads, within the limits of [`DiskQueues`].

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};

use base::Instant;
use uring::JobQueue;

use super::disks::Disks;
use super::jobs::{Job, JobResult};
use crate::context::MachineId;
use crate::disk_queues::{DiskQueue, DiskQueues, QueueKind};
use crate::settings::Settings;
use crate::shared::Shared;

/// The most jobs that one thread takes from a turn's batch.
const BATCH_JOBS_MAX: usize = 64;

pub(super) struct Workers {
    pub(super) queues: DiskQueues<Job>,
    pub(super) disks: Arc<Disks>,
    /// The machine of [`Settings::urgent_shard`], if it is on this core.
    urgent: Option<MachineId>,
    results: Receiver<(DiskQueue, JobResult)>,
    jobs_in_flight: usize,
    /// The turn's jobs for [`QueueKind::Paths`] and from [`Self::submit_batched`]. Threads
    /// would otherwise wake up, preempt the core and sleep again for each short job.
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
}

impl Workers {
    pub(super) fn new(
        settings: &Settings,
        (shared, disks): (Arc<Shared>, Arc<Disks>),
        thread: usize,
        urgent: Option<MachineId>,
    ) -> Self {
        let (sender, results) = channel();
        Self {
            queues: DiskQueues::new(settings.disks.clone(), disks.progress()),
            disks,
            urgent,
            results,
            jobs_in_flight: 0,
            batched: Vec::new(),
            waiting_first: Vec::new(),
            inbox: Arc::new(Inbox { sender, is_notified: AtomicBool::new(false), shared, thread }),
        }
    }

    /// Starts the job as soon as its queue has room.
    pub(super) fn submit(&mut self, queue: DiskQueue, job: Job, now: Instant) {
        if let Some(job) = self.queues.admit(queue, job, now) {
            self.start(queue, job);
        }
    }

    /// Like [`Self::submit`], but ahead of the waiting jobs of all shards.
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
                self.start(queue, job);
            }
        }
        Some((queue, result))
    }

    /// Passes the turn's batched jobs to the disk threads.
    #[inline]
    pub(super) fn end_of_turn(&mut self) {
        while let Some(&(queue, _)) = self.batched.first() {
            self.start_batch(queue);
        }
    }

    /// The calls that take a path run in order, for each machine and disk.
    #[inline(never)]
    fn start_batch(&mut self, queue: DiskQueue) {
        let threads = self.threads_of(queue);
        let jobs = self.batched.extract_if(.., |(own, _)| *own == queue).map(|(_, job)| job);
        if queue.kind == QueueKind::Paths {
            let sequence = (self.inbox.thread << MachineId::BITS) | usize::from(queue.owner);
            return threads.submit_in_sequence(sequence, jobs);
        }
        let batch = Vec::from_iter(jobs.take(BATCH_JOBS_MAX));
        threads.submit(Box::new(move || batch.into_iter().for_each(|job| job())));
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
        if self.urgent == Some(queue.owner) {
            self.disks.urgent_queue(queue.kind)
        } else {
            self.disks.queue(queue.disk, queue.kind)
        }
    }

    fn start(&mut self, queue: DiskQueue, job: Job) {
        let job = self.prepare(queue, job);
        match queue.kind {
            QueueKind::Paths => self.batched.push((queue, job)),
            _ => self.threads_of(queue).submit(job),
        }
    }

    /// Makes the job return its result to this core.
    fn prepare(&mut self, queue: DiskQueue, job: Job) -> uring::Job {
        self.jobs_in_flight += 1;
        let inbox = Arc::clone(&self.inbox);
        let tally = self.disks.tally(queue.disk, queue.kind);
        Box::new(move || {
            let Inbox { sender, is_notified, shared, thread } = &*inbox;
            if queue.kind == QueueKind::Reads && shared.is_terminated() {
                return;
            }
            let timed = tally.map(|tally| (tally, shared.clock().mono()));
            let result = job(shared);
            if let Some((tally, started)) = timed {
                tally.add(shared.clock().mono().since(started));
            }
            // The core may have ended meanwhile.
            let _ = sender.send((queue, result));
            if !is_notified.swap(true, Ordering::AcqRel) {
                shared.eventfd(*thread).notify();
            }
        })
    }
}
