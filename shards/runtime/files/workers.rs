//! Runs file operations on the ring or on disk threads, within the limits of [`DiskQueues`].

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};

use api::Token;
use base::{Instant, SortedMap};
use uring::{DiskPool, DiskQueue, EventFd, JobQueue, Operation, QueueKind, Ring};

use super::jobs::{Job, JobResult};
use super::reclaimer::Reclaimer;
use crate::context::{MachineId, UserData};
use crate::counters::Counters;
use crate::disk_queues::DiskQueues;
use crate::shared::Shared;

pub(super) enum Work {
    /// Completes with [`UserData::File`] and this id.
    Ring(Token, Operation),
    /// Completes through [`Workers::next_result`].
    Job(Job),
}

pub(super) struct Workers {
    pub(super) queues: DiskQueues<Work>,
    pool: DiskPool,
    reclaimers: SortedMap<DiskQueue, Arc<Reclaimer>>,
    sender: Sender<(DiskQueue, JobResult)>,
    results: Receiver<(DiskQueue, JobResult)>,
    jobs_in_flight: usize,
    /// The turn's jobs for queues of [`QueueKind::Paths`]. They are batched, because their thread
    /// would otherwise wake up, preempt the core and sleep again for each short job.
    path_jobs: Vec<(DiskQueue, Box<dyn FnOnce() + Send>)>,
    /// Wakes the core.
    eventfd: Arc<EventFd>,
    /// Whether a job has notified the eventfd since the core last checked for results.
    is_notified: Arc<AtomicBool>,
    counters: Arc<Counters>,
    shared: Arc<Shared>,
}

impl Workers {
    pub(super) fn new(queues: DiskQueues<Work>, shared: Arc<Shared>, thread: usize) -> Self {
        let ((sender, results), eventfd) = (channel(), Arc::clone(shared.eventfd(thread)));
        Self {
            queues,
            pool: DiskPool::default(),
            reclaimers: SortedMap::new(),
            sender,
            results,
            jobs_in_flight: 0,
            path_jobs: Vec::new(),
            eventfd,
            is_notified: Arc::default(),
            counters: shared.counters(thread),
            shared,
        }
    }

    /// Starts the work as soon as its queue has room.
    pub(super) fn submit(
        &mut self,
        queue: DiskQueue,
        work: Work,
        ring: &mut Ring<UserData>,
        now: Instant,
    ) {
        if let Some(work) = self.queues.admit(queue, work, now) {
            self.start(queue, work, ring);
        }
    }

    /// Records a completion in `queue`, and starts its next waiting operation.
    pub(super) fn complete(&mut self, queue: DiskQueue, ring: &mut Ring<UserData>, now: Instant) {
        if let Some(work) = self.queues.complete(queue, now) {
            self.start(queue, work, ring);
        }
    }

    /// The result of a job. [`Self::complete`] must follow.
    #[inline]
    pub(super) fn next_result(&mut self) -> Option<(DiskQueue, JobResult)> {
        if self.is_notified.load(Ordering::Relaxed) {
            // The swap acquires the results of the jobs that skipped their notification.
            self.is_notified.swap(false, Ordering::AcqRel);
        }
        if self.jobs_in_flight == 0 {
            return None;
        }
        self.results.try_recv().ok().inspect(|_| self.jobs_in_flight -= 1)
    }

    /// Passes the turn's calls that take a path to their threads, in order.
    #[inline]
    pub(super) fn end_of_turn(&mut self) {
        while let Some(&(queue, _)) = self.path_jobs.first() {
            let jobs = self.path_jobs.extract_if(.., |(own, _)| *own == queue);
            self.pool.queue(queue).submit_all(jobs.map(|(_, job)| job));
        }
    }

    /// The queue that closes the files opened in `queue`.
    pub(super) fn close_queue(&mut self, queue: DiskQueue) -> JobQueue {
        self.pool.queue(DiskQueue { kind: QueueKind::Closes, ..queue })
    }

    /// Offers a file on the disk of `path` to [`Reclaimer::accept`].
    pub(super) fn reclaims(
        &mut self,
        owner: MachineId,
        path: &Path,
    ) -> impl Fn(&Path) -> bool + use<> {
        let queue = self.queues.queue_of(owner, path, QueueKind::Reclaims);
        let new = || Arc::new(Reclaimer::new(self.pool.queue(queue), Arc::clone(&self.counters)));
        let reclaimer = Arc::clone(self.reclaimers.entry(queue).or_insert_with(new));
        let shared = Arc::clone(&self.shared);
        move |path| reclaimer.accept(path, &shared)
    }

    fn start(&mut self, queue: DiskQueue, work: Work, ring: &mut Ring<UserData>) {
        match work {
            Work::Ring(id, operation) => {
                ring.start_in(queue, operation, UserData::File(id));
            }
            Work::Job(job) => {
                self.jobs_in_flight += 1;
                let (sender, eventfd) = (self.sender.clone(), Arc::clone(&self.eventfd));
                let (shared, is_notified) =
                    (Arc::clone(&self.shared), Arc::clone(&self.is_notified));
                let run = move || {
                    // The core may have ended meanwhile.
                    let _ = sender.send((queue, job(&shared)));
                    if !is_notified.swap(true, Ordering::AcqRel) {
                        eventfd.notify();
                    }
                };
                match queue.kind {
                    QueueKind::Paths => self.path_jobs.push((queue, Box::new(run))),
                    _ => self.pool.submit(queue, Box::new(run)),
                }
            }
        }
    }
}
