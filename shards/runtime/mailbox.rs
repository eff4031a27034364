//! Carries the results of other threads to a core.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use uring::EventFd;

/// The results that a core has yet to take. It dereferences to their receiver.
#[derive(derive_more::Deref)]
pub(crate) struct Mailbox<T> {
    #[deref]
    receiver: Receiver<T>,
    sender: Sender<T>,
    eventfd: Arc<EventFd>,
}

impl<T> Mailbox<T> {
    pub(crate) fn new(eventfd: Arc<EventFd>) -> Self {
        let (sender, receiver) = channel();
        Self { receiver, sender, eventfd }
    }

    /// A function with which any thread delivers one result, and then wakes the core.
    pub(crate) fn delivery(&self) -> impl FnOnce(T) + use<T> {
        let (sender, eventfd) = (self.sender.clone(), Arc::clone(&self.eventfd));
        move |result| {
            // The core may have stopped.
            let _ = sender.send(result);
            eventfd.notify();
        }
    }
}
