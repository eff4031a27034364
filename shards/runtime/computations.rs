//! Passes a core's computations to the node's threads for them, and collects the results.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use io_api::{Computation, Event};
use uring::{EventFd, JobQueue};

use crate::context::{Events, MachineId};

/// The limit of computations that a node runs at once. They take their CPU time from the cores.
pub(crate) const COMPUTE_THREADS_MAX: usize = 4;

pub(crate) struct Computations<M> {
    jobs: JobQueue,
    eventfd: Arc<EventFd>,
    release_memory: fn(),
    sender: Sender<(MachineId, Event<M>)>,
    results: Receiver<(MachineId, Event<M>)>,
}

impl<M: Send + 'static> Computations<M> {
    pub(crate) fn new(jobs: JobQueue, eventfd: Arc<EventFd>, release_memory: fn()) -> Self {
        let (sender, results) = channel();
        Self { jobs, eventfd, release_memory, sender, results }
    }

    /// The eventfd is notified when it has completed.
    #[cold]
    pub(crate) fn start(&self, owner: MachineId, computation: Computation) {
        let (sender, eventfd) = (self.sender.clone(), Arc::clone(&self.eventfd));
        let release_memory = self.release_memory;
        self.jobs.submit(Box::new(move || {
            // The core may have stopped.
            let _ = sender.send((owner, computation.run()));
            eventfd.notify();
            release_memory();
        }));
    }

    pub(crate) fn take_completed(&self, events: &mut Events<M>) {
        events.extend(self.results.try_iter());
    }
}
