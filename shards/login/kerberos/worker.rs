//! A thread for library calls, which read files and contact the KDC.

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex};

use super::Error;

/// Queued steps. Others stay pending and are offered again.
const QUEUED_MAX: usize = 256;

#[derive(Clone)]
pub(super) struct Worker(SyncSender<Box<dyn FnOnce() + Send>>);

type Step<T> = dyn FnMut(&[u8]) -> Result<T, Error> + Send;

/// An exchange whose steps run on a worker.
pub(super) struct Offloaded<T> {
    worker: Worker,
    /// Only the worker locks it.
    step: Arc<Mutex<Step<T>>>,
    result: Option<Receiver<Result<T, Error>>>,
}

impl Worker {
    pub(super) fn start() -> Result<Self, String> {
        let (sender, jobs) = sync_channel::<Box<dyn FnOnce() + Send>>(QUEUED_MAX);
        crate::threads::spawn("kerberos", || jobs.into_iter().for_each(|job| job()))?;
        Ok(Self(sender))
    }

    pub(super) fn offload<T>(
        &self,
        step: impl FnMut(&[u8]) -> Result<T, Error> + Send + 'static,
    ) -> Offloaded<T> {
        Offloaded { worker: self.clone(), step: Arc::new(Mutex::new(step)), result: None }
    }
}

impl<T: Send + 'static> Offloaded<T> {
    /// Starts the step for a token, or takes its result. `None` while it is pending.
    pub(super) fn poll(&mut self, token: &[u8]) -> Option<Result<T, String>> {
        if let Some(receiver) = &self.result {
            let result = receiver.try_recv().ok()?;
            self.result = None;
            return Some(result.map_err(|error| error.to_string()));
        }
        let (sender, receiver) = sync_channel(1);
        let (step, token) = (Arc::downgrade(&self.step), token.to_vec());
        let job = move || {
            // The steps of closed connections are skipped.
            if let Some(step) = step.upgrade()
                && let Ok(mut step) = step.lock()
            {
                sender.send(step(&token)).ok();
            }
        };
        self.result = self.worker.0.try_send(Box::new(job)).ok().map(|()| receiver);
        None
    }
}
