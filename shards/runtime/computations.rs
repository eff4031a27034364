//! Passes a core's computations to the node's threads for them, and collects the results.

use std::sync::Arc;

use io_api::{Computation, Event};
use uring::{EventFd, JobQueue};

use crate::context::Events;
use crate::mailbox::Mailbox;

/// The limit of computations that a node runs at once. They take their CPU time from the cores.
pub(crate) const COMPUTE_THREADS_MAX: usize = 4;

pub(crate) struct Computations<M> {
    jobs: JobQueue,
    release_memory: fn(),
    results: Mailbox<Event<M>>,
}

impl<M: Send + 'static> Computations<M> {
    pub(crate) fn new(jobs: JobQueue, eventfd: Arc<EventFd>, release_memory: fn()) -> Self {
        Self { jobs, release_memory, results: Mailbox::new(eventfd) }
    }

    /// The eventfd is notified when it has completed.
    #[cold]
    pub(crate) fn start(&self, computation: Computation) {
        let deliver = self.results.delivery();
        let release_memory = self.release_memory;
        self.jobs.submit(Box::new(move || {
            deliver(computation.run());
            release_memory();
        }));
    }

    pub(crate) fn take_completed(&self, events: &mut Events<M>) {
        events.extend(self.results.try_iter());
    }
}
