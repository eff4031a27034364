//! The state that a node's threads share, including shutdown and failure.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use base::{Duration, SharedMemory};
use mesh::SleepFlag;
use uring::{EventFd, JobQueue, RingHandle, ThreadPool};

use crate::clock::Clock;
use crate::computations::COMPUTE_THREADS_MAX;
use crate::counters::{Counters, CountersSnapshot};
use crate::inbound::Inbound;
use crate::open_files::OpenFiles;
use crate::resolver::{LOOKUP_THREADS_MAX, Lookups};

const LOOKUP_QUEUE: usize = 0;
const COMPUTE_QUEUE: usize = 1;

/// The flags, counters and wake-up handles that a node's threads share.
pub(crate) struct Shared {
    threads: Vec<SharedThread>,
    stopping: AtomicBool,
    /// Machines that have not stopped.
    running: AtomicUsize,
    failure: OnceLock<String>,
    /// Notified when all machines have stopped, or the node has failed.
    termination: EventFd,
    clock: Clock,
    pub(crate) open_files: Arc<OpenFiles>,
    pub(crate) inbound: Inbound,
    pub(crate) lookups: Arc<Lookups>,
    pub(crate) computations: JobQueue,
    pub(crate) receive_memory: SharedMemory,
    /// When a shortage of descriptors or memory may next be logged, in nanoseconds.
    warn_of_shortage_at: AtomicU64,
}

struct SharedThread {
    name: String,
    sleep: SleepFlag,
    eventfd: Arc<EventFd>,
    ring: OnceLock<Arc<RingHandle>>,
    counters: Arc<Counters>,
}

impl Shared {
    /// Starts the first of the threads for name lookups and computations. The latter get one for
    /// every two `shards`.
    pub(crate) fn start_helpers(shards: usize) -> std::io::Result<ThreadPool> {
        let limits = [LOOKUP_THREADS_MAX, (shards / 2).clamp(1, COMPUTE_THREADS_MAX)];
        let warn = |error: &std::io::Error| tracing::warn!(%error, "cannot start a helper thread");
        ThreadPool::start("helper", &limits, warn)
    }

    /// `names` has one entry per thread. Fails if the eventfds cannot be created.
    pub(crate) fn new(
        names: Vec<String>,
        open_files: OpenFiles,
        helpers: &ThreadPool,
        receive_memory: SharedMemory,
    ) -> Result<Self, String> {
        let eventfd = || EventFd::new().map_err(backend_failure);
        let running = AtomicUsize::new(names.len());
        let threads = names
            .into_iter()
            .map(|name| {
                Ok(SharedThread {
                    name,
                    sleep: SleepFlag::new(),
                    eventfd: Arc::new(eventfd()?),
                    ring: OnceLock::new(),
                    counters: Arc::default(),
                })
            })
            .collect::<Result<_, String>>()?;
        Ok(Self {
            threads,
            stopping: AtomicBool::new(false),
            running,
            failure: OnceLock::new(),
            termination: eventfd()?,
            clock: Clock::start(),
            open_files: Arc::new(open_files),
            inbound: Inbound::default(),
            lookups: Lookups::new(helpers.queue(LOOKUP_QUEUE)),
            computations: helpers.queue(COMPUTE_QUEUE),
            receive_memory,
            warn_of_shortage_at: AtomicU64::new(0),
        })
    }

    /// The name and the counters of each thread.
    pub(crate) fn all_counters(&self) -> Vec<(String, CountersSnapshot)> {
        let threads = self.threads.iter();
        threads.map(|thread| (thread.name.clone(), thread.counters.read())).collect()
    }

    /// Publishes the handle with which other threads wake this one.
    pub(crate) fn set_ring(&self, thread: usize, handle: Arc<RingHandle>) {
        self.threads[thread].ring.set(handle).expect("a thread makes its ring once");
    }

    pub(crate) fn termination(&self) -> &EventFd {
        &self.termination
    }

    #[inline]
    pub(crate) fn failure(&self) -> Option<&String> {
        self.failure.get()
    }

    pub(crate) fn counters(&self, thread: usize) -> Arc<Counters> {
        Arc::clone(&self.threads[thread].counters)
    }

    pub(crate) fn eventfd(&self, thread: usize) -> &Arc<EventFd> {
        &self.threads[thread].eventfd
    }

    pub(crate) fn ring_handle(&self, thread: usize) -> Option<&Arc<RingHandle>> {
        self.threads[thread].ring.get()
    }

    pub(crate) fn must_wake(&self, thread: usize) -> bool {
        self.threads[thread].sleep.must_wake()
    }

    #[inline]
    pub(crate) fn announce_sleep(&self, thread: usize) {
        self.threads[thread].sleep.announce();
    }

    #[inline]
    pub(crate) fn awake(&self, thread: usize) {
        self.threads[thread].sleep.awake();
    }

    pub(crate) fn clock(&self) -> Clock {
        self.clock
    }

    /// Limits the warnings of shortages to one in ten seconds.
    pub(crate) fn may_warn_of_shortage(&self) -> bool {
        let now = self.clock.mono();
        let next = (now + Duration::from_secs(10)).as_nanos();
        let update = |at| (at <= now.as_nanos()).then_some(next);
        self.warn_of_shortage_at.try_update(Ordering::Relaxed, Ordering::Relaxed, update).is_ok()
    }

    #[inline]
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::SeqCst)
    }

    #[inline]
    pub(crate) fn is_terminated(&self) -> bool {
        self.running.load(Ordering::SeqCst) == 0 || self.failure.get().is_some()
    }

    /// Starts a graceful shutdown.
    pub(crate) fn stop(&self) {
        self.stopping.store(true, Ordering::SeqCst);
        self.wake_all();
    }

    pub(crate) fn machine_stopped(&self) {
        if self.running.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.wake_all();
        }
    }

    /// Terminates the node. Only the first failure is returned, since later ones follow from it.
    pub(crate) fn fail(&self, error: String) {
        if let Err(error) = self.failure.set(error) {
            tracing::debug!(%error, "additional error during shutdown");
        }
        self.wake_all();
    }

    fn wake_all(&self) {
        for thread in &self.threads {
            thread.eventfd.notify();
        }
        if self.is_terminated() {
            self.termination.notify();
        }
    }
}

/// The error of a thread whose ring could not be created, or has failed.
pub(crate) fn backend_failure(cause: impl std::fmt::Display) -> String {
    format!("the I/O backend failed: {cause}")
}
