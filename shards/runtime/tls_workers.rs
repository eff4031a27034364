//! Threads for the TLS work that would stall a core: an RSA signature takes about a millisecond,
//! and loading a store waits for the disk.
#![allow(clippy::disallowed_types)] // The lock is among the workers. Cores only send.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, channel, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tls::Registry;

/// The limit of queued handshake steps per [`StepClass`]. Further connections are closed.
const CLASS_STEPS_MAX: usize = 1 << 14;
/// The limit over all classes, including steps that no worker has classified yet.
const STEPS_MAX: usize = 1 << 17;
/// The limit of queued updates. Further ones are rejected.
const UPDATES_MAX: usize = 256;
/// Between two looks at the store files. A change applies at the second look.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Work for a thread. It gets no registry if it is rejected because a queue is full.
pub(crate) type Job = Box<dyn FnOnce(Option<&Registry>) + Send>;

/// A class of handshake steps. Classes are served round-robin, so a flood of new clients delays
/// neither other listeners nor handshakes in progress.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct StepClass {
    pub(crate) listener: Arc<str>,
    pub(crate) is_new_inbound: bool,
}

/// A node's TLS threads. They end when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct TlsWorkers {
    steps: Sender<(StepClass, Job)>,
    queued_steps: Arc<AtomicUsize>,
    updates: SyncSender<Job>,
}

impl TlsWorkers {
    /// Starts `count` handshake threads and one that loads stores. They inherit the caller's CPU
    /// affinity and priority, so that handshakes progress while the shards keep every CPU busy.
    ///
    /// # Errors
    /// If a thread cannot be started.
    pub fn start(registry: impl Into<Arc<Registry>>, count: usize) -> io::Result<Self> {
        let (registry, queued_steps) = (registry.into(), Arc::<AtomicUsize>::default());
        let (steps, arrivals) = channel();
        let queue =
            FairQueue { arrivals, classes: VecDeque::new(), len: Arc::clone(&queued_steps) };
        let queue = Arc::new(Mutex::new(queue));
        for _ in 0..count {
            let (registry, queue) = (Arc::clone(&registry), Arc::clone(&queue));
            uring::spawn_thread("tls-handshake", move || {
                let next = || queue.lock().ok()?.next();
                std::iter::from_fn(next).for_each(|job| job(Some(&registry)));
            })?;
        }
        let (updates, pending) = sync_channel::<Job>(UPDATES_MAX);
        let load = move || load_stores(&registry, &pending);
        uring::spawn_thread("tls-stores", load)?;
        Ok(Self { steps, queued_steps, updates })
    }

    pub(crate) fn run_step(&self, class: StepClass, job: Job) {
        if self.queued_steps.load(Ordering::Relaxed) >= STEPS_MAX {
            return job(None);
        }
        self.queued_steps.fetch_add(1, Ordering::Relaxed);
        self.steps.send((class, job)).expect("the workers outlive their handles");
    }

    /// Updates run one at a time, in order.
    pub(crate) fn run_update(&self, job: Job) {
        use std::sync::mpsc::TrySendError::{Disconnected, Full};
        if let Err(Full(job) | Disconnected(job)) = self.updates.try_send(job) {
            job(None);
        }
    }
}

/// Runs updates and reloads changed files, until all senders are gone.
#[allow(clippy::disallowed_methods, reason = "the thread runs no machine")]
fn load_stores(registry: &Registry, updates: &Receiver<Job>) {
    let mut reloaded = Instant::now();
    loop {
        match updates.recv_timeout(RELOAD_INTERVAL.saturating_sub(reloaded.elapsed())) {
            Ok(job) => job(Some(registry)),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        if reloaded.elapsed() >= RELOAD_INTERVAL {
            registry.reload_changed();
            reloaded = Instant::now();
        }
    }
}

struct FairQueue {
    arrivals: Receiver<(StepClass, Job)>,
    /// The non-empty queues, in the order of service.
    classes: VecDeque<(StepClass, VecDeque<Job>)>,
    len: Arc<AtomicUsize>,
}

impl FairQueue {
    /// Waits for a job. Returns none once all senders are gone.
    fn next(&mut self) -> Option<Job> {
        if self.classes.is_empty() {
            self.classify(self.arrivals.recv().ok()?);
        }
        while let Ok(arrival) = self.arrivals.try_recv() {
            self.classify(arrival);
        }
        let (class, mut jobs) = self.classes.pop_front()?;
        let job = jobs.pop_front();
        if !jobs.is_empty() {
            self.classes.push_back((class, jobs));
        }
        self.len.fetch_sub(1, Ordering::Relaxed);
        job
    }

    fn classify(&mut self, (class, job): (StepClass, Job)) {
        match self.classes.iter_mut().find(|(other, _)| *other == class) {
            Some((_, jobs)) if jobs.len() < CLASS_STEPS_MAX => jobs.push_back(job),
            Some(_) => {
                self.len.fetch_sub(1, Ordering::Relaxed);
                job(None);
            }
            None => self.classes.push_back((class, VecDeque::from([job]))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flooded_class_is_bounded_and_does_not_delay_others() {
        let workers = TlsWorkers::start(Registry::default(), 1).unwrap();
        let class = |name: &str| StepClass { listener: name.into(), is_new_inbound: true };
        let ((done, results), (release, released)) = (channel(), sync_channel(0));
        workers.run_step(class("busy"), Box::new(move |_| released.iter().for_each(drop)));
        release.send(()).unwrap();
        for name in std::iter::repeat_n("flood", CLASS_STEPS_MAX + 1).chain(["nodes"]) {
            let done = done.clone();
            let job: Job = Box::new(move |registry| done.send((name, registry.is_some())).unwrap());
            workers.run_step(class(name), job);
        }
        drop((release, done));
        let results: Vec<_> = results.iter().collect();
        assert_eq!(results[..3], [("flood", false), ("flood", true), ("nodes", true)]);
        assert_eq!(results.len(), CLASS_STEPS_MAX + 2);
        assert_eq!(workers.queued_steps.load(Ordering::Relaxed), 0);
    }
}
