//! Passes a core's remote effects to the object store's threads, and collects the results.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use base::Duration;
use io_api::{
    Event, RemoteEffect, RemoteError, RemoteErrorKind, RemoteEvent, RemoteStorage, RemoteThreads,
};
use uring::EventFd;

use crate::context::{Events, MachineId};

pub(crate) struct Remote {
    storage: Option<Arc<dyn RemoteStorage>>,
    eventfd: Arc<EventFd>,
    sender: Sender<(MachineId, Box<RemoteEvent>)>,
    completed: Receiver<(MachineId, Box<RemoteEvent>)>,
    in_flight: usize,
}

impl Remote {
    pub(crate) fn new(storage: Option<Arc<dyn RemoteStorage>>, eventfd: Arc<EventFd>) -> Self {
        let (sender, completed) = channel();
        Self { storage, eventfd, sender, completed, in_flight: 0 }
    }

    /// Starts an operation. The eventfd is notified when it has completed.
    #[cold]
    pub(crate) fn start(&mut self, owner: MachineId, effect: RemoteEffect) {
        let RemoteEffect { token, segment, operation } = effect;
        let (sender, eventfd) = (self.sender.clone(), Arc::clone(&self.eventfd));
        let done = move |result| {
            // The core may have stopped.
            let _ = sender.send((owner, Box::new(RemoteEvent { token, result })));
            eventfd.notify();
        };
        self.in_flight += 1;
        match &self.storage {
            Some(storage) => storage.submit(segment, operation, Box::new(done)),
            None => done(Err(RemoteError::new(
                RemoteErrorKind::Unavailable,
                "this node has no object store",
            ))),
        }
    }

    #[cold]
    pub(crate) fn resize(&self, threads: RemoteThreads) {
        if let Some(storage) = &self.storage {
            storage.resize(threads);
        }
    }

    pub(crate) fn oldest_upload(&self) -> Option<Duration> {
        self.storage.as_ref()?.oldest_upload()
    }

    pub(crate) fn limit_uploads(&self, rate: Option<u64>) {
        self.storage.iter().for_each(|storage| storage.limit_uploads(rate));
    }

    pub(crate) fn take_completed<M>(&mut self, events: &mut Events<M>) {
        while self.in_flight > 0
            && let Ok((owner, event)) = self.completed.try_recv()
        {
            self.in_flight -= 1;
            events.push((owner, Event::Remote(event)));
        }
    }
}
