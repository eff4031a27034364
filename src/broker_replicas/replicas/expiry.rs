//! The schedule of purgatory sweeps. Parked requests release their memory and expire in a periodic
//! sweep, so a request that completes quickly pays for neither.

use base::{Duration, Instant, Set};

use crate::mail::Requester;

const SWEEP_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub(super) struct Expiry {
    /// Requests whose home shards have stopped waiting.
    expired: Set<Requester>,
    next_sweep: Option<Instant>,
}

impl Expiry {
    pub(super) fn schedule(&mut self, now: Instant) {
        self.next_sweep.get_or_insert_with(|| now + SWEEP_INTERVAL);
    }

    /// The next sweep completes this request, if it is still parked.
    pub(super) fn expire(&mut self, now: Instant, requester: Requester) {
        self.expired.insert(requester);
        self.schedule(now);
    }

    pub(super) fn next_sweep(&self) -> Option<Instant> {
        self.next_sweep
    }

    /// The requests to expire, if a sweep is due.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<Set<Requester>> {
        self.next_sweep.take_if(|at| *at <= now).map(|_| std::mem::take(&mut self.expired))
    }
}
