//! Passes a core's remote effects to the object store's threads, and collects the results.

use std::sync::Arc;

use io_api::{
    DiskAccount, DiskBudget, Event, Part, RemoteEffect, RemoteError, RemoteErrorKind, RemoteEvent,
    RemoteOperation, RemoteStorage, RemoteThreads, WorkClass,
};
use uring::EventFd;

use crate::clock::Clock;
use crate::context::Events;
use crate::files::Files;
use crate::mailbox::Mailbox;

pub(crate) struct Remote {
    storage: Option<Arc<dyn RemoteStorage>>,
    completed: Mailbox<Box<RemoteEvent>>,
    in_flight: usize,
    /// By log directory.
    budgets: Vec<DiskBudget>,
}

impl Remote {
    pub(crate) fn new(storage: Option<Arc<dyn RemoteStorage>>, eventfd: Arc<EventFd>) -> Self {
        Self { storage, completed: Mailbox::new(eventfd), in_flight: 0, budgets: Vec::new() }
    }

    /// Starts an operation. The eventfd is notified when it has completed.
    #[cold]
    pub(crate) fn start(&mut self, effect: RemoteEffect, files: &Files, clock: Clock) {
        let RemoteEffect { token, segment, operation } = effect;
        let deliver = self.completed.delivery();
        let done = move |result| deliver(Box::new(RemoteEvent { token, result }));
        let account = self.account(&operation, files).unwrap_or_default();
        let pace = move |bytes| account.charge(clock.mono(), bytes);
        self.in_flight += 1;
        match &self.storage {
            Some(storage) => storage.submit(segment, operation, Box::new(pace), Box::new(done)),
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

    pub(crate) fn set_budgets(&mut self, budgets: &[DiskBudget]) {
        if self.budgets.is_empty() {
            self.budgets = budgets.to_vec();
        }
    }

    /// The account for the reads of a copy, in the log directory that has its segment.
    fn account(&self, operation: &RemoteOperation, files: &Files) -> Option<DiskAccount> {
        let RemoteOperation::Copy(upload) = operation else { return None };
        let Part::File(slice) = &upload.log else { return None };
        Some(self.budgets.get(files.disk_of(&slice.file)?)?.account(WorkClass::Uploads))
    }

    pub(crate) fn take_completed<M>(&mut self, events: &mut Events<M>) {
        while self.in_flight > 0
            && let Ok(event) = self.completed.try_recv()
        {
            self.in_flight -= 1;
            events.push(Event::Remote(event));
        }
    }
}
