//! Runs file operations on the ring or on disk threads, within the limits of [`DiskQueues`].

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};

use api::Token;
use base::{Instant, SortedMap};
use uring::{Bell, DiskPool, DiskQueue, JobQueue, Operation, QueueKind, Ring};

use super::jobs::{Done, Job};
use super::reclaimer::Reclaimer;
use crate::disk_queues::DiskQueues;
use crate::purpose::{Purpose, Seat};
use crate::shared::Shared;

pub(super) enum Work {
    /// It completes with [`Purpose::File`] and this name.
    Ring(Token, Operation),
    /// Its result comes from [`Workers::next_done`].
    Job(Job),
}

pub(super) struct Workers {
    pub(super) queues: DiskQueues<Work>,
    pool: DiskPool,
    reclaimers: SortedMap<DiskQueue, Arc<Reclaimer>>,
    sender: Sender<(DiskQueue, Done)>,
    results: Receiver<(DiskQueue, Done)>,
    jobs_in_flight: usize,
    /// The turn's jobs for queues of [`QueueKind::Names`]. Each is so short that its thread would
    /// otherwise be woken, preempt the core and sleep again for every one.
    lookups: Vec<(DiskQueue, Box<dyn FnOnce() + Send>)>,
    /// Wakes the core.
    bell: Arc<Bell>,
    /// Whether a job has rung the bell since the core last looked for results.
    has_rung: Arc<AtomicBool>,
    shared: Arc<Shared>,
}

impl Workers {
    pub(super) fn new(queues: DiskQueues<Work>, shared: Arc<Shared>, thread: usize) -> Self {
        let ((sender, results), bell) = (channel(), Arc::clone(shared.bell(thread)));
        Self {
            queues,
            pool: DiskPool::default(),
            reclaimers: SortedMap::new(),
            sender,
            results,
            jobs_in_flight: 0,
            lookups: Vec::new(),
            bell,
            has_rung: Arc::default(),
            shared,
        }
    }

    /// Starts the work as soon as its queue has room.
    pub(super) fn submit(
        &mut self,
        queue: DiskQueue,
        work: Work,
        ring: &mut Ring<Purpose>,
        now: Instant,
    ) {
        if let Some(work) = self.queues.admit(queue, work, now) {
            self.start(queue, work, ring);
        }
    }

    /// Work of this queue has ended.
    pub(super) fn complete(&mut self, queue: DiskQueue, ring: &mut Ring<Purpose>, now: Instant) {
        if let Some(work) = self.queues.complete(queue, now) {
            self.start(queue, work, ring);
        }
    }

    /// The result of a job. [`Self::complete`] must follow.
    #[inline]
    pub(super) fn next_done(&mut self) -> Option<(DiskQueue, Done)> {
        if self.has_rung.load(Ordering::Relaxed) {
            // It acquires the results of the jobs that did not ring.
            self.has_rung.swap(false, Ordering::AcqRel);
        }
        if self.jobs_in_flight == 0 {
            return None;
        }
        self.results.try_recv().ok().inspect(|_| self.jobs_in_flight -= 1)
    }

    /// Passes the turn's calls that take a path to their threads, in order.
    #[inline]
    pub(super) fn end_of_turn(&mut self) {
        while let Some(&(queue, _)) = self.lookups.first() {
            let jobs = self.lookups.extract_if(.., |(own, _)| *own == queue);
            self.pool.queue(queue).submit_all(jobs.map(|(_, job)| job));
        }
    }

    /// Where the files that are opened in `queue` are closed.
    pub(super) fn closes(&mut self, queue: DiskQueue) -> JobQueue {
        self.pool.queue(DiskQueue { kind: QueueKind::Closes, ..queue })
    }

    /// Offers a file on the disk of `path` to [`Reclaimer::accept`].
    pub(super) fn reclaims(&mut self, seat: Seat, path: &Path) -> impl Fn(&Path) -> bool + use<> {
        let queue = self.queues.queue_of(seat, path, QueueKind::Reclaims);
        let new = || Arc::new(Reclaimer::new(self.pool.queue(queue)));
        let reclaimer = Arc::clone(self.reclaimers.entry(queue).or_insert_with(new));
        let shared = Arc::clone(&self.shared);
        move |path| reclaimer.accept(path, &shared)
    }

    fn start(&mut self, queue: DiskQueue, work: Work, ring: &mut Ring<Purpose>) {
        match work {
            Work::Ring(name, operation) => {
                ring.start_in(queue, operation, Purpose::File(name));
            }
            Work::Job(job) => {
                self.jobs_in_flight += 1;
                let (sender, bell) = (self.sender.clone(), Arc::clone(&self.bell));
                let (shared, has_rung) = (Arc::clone(&self.shared), Arc::clone(&self.has_rung));
                let run = move || {
                    // The core may have ended meanwhile.
                    let _ = sender.send((queue, job(&shared)));
                    if !has_rung.swap(true, Ordering::AcqRel) {
                        bell.ring();
                    }
                };
                match queue.kind {
                    QueueKind::Names => self.lookups.push((queue, Box::new(run))),
                    _ => self.pool.submit(queue, Box::new(run)),
                }
            }
        }
    }
}
