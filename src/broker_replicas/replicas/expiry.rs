//! The schedule of purgatory sweeps. Parked requests release their memory and expire in a periodic
//! sweep, so a request that completes quickly pays for neither.

use base::{Duration, Instant, Set};

use crate::mail::Requester;

const SWEEP_INTERVAL: Duration = Duration::from_millis(50);
/// Cancellations are this far apart, so that a busy shard does not reset its timer per request.
const CANCEL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(super) struct Expiry {
    /// Requests whose home shards have stopped waiting.
    expired: Set<Requester>,
    next_sweep: Option<Instant>,
    next_cancel: Instant,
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

    /// No append is parked any more, so the shard need not wake up for their sweep.
    #[inline]
    pub(super) fn cancel(&mut self, now: Instant) {
        if now >= self.next_cancel && self.expired.is_empty() && self.next_sweep.take().is_some() {
            self.next_cancel = now + CANCEL_INTERVAL;
        }
    }

    pub(super) fn next_sweep(&self) -> Option<Instant> {
        self.next_sweep
    }

    /// The requests to expire, if a sweep is due.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<Set<Requester>> {
        self.next_sweep.take_if(|at| *at <= now).map(|_| std::mem::take(&mut self.expired))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logs::testing::requester;

    #[test]
    fn a_sweep_is_cancelled_unless_one_just_was_or_a_request_has_expired() {
        let (mut expiry, at) = (Expiry::default(), |ms: i32| Instant::ZERO + base::millis(ms));
        for (ms, sweep_ms) in [(0, None), (9, Some(59)), (10, None)] {
            expiry.schedule(at(ms));
            expiry.cancel(at(ms));
            assert_eq!(expiry.next_sweep(), sweep_ms.map(at));
        }
        expiry.expire(at(100), requester(1));
        expiry.cancel(at(100));
        assert_eq!(expiry.next_sweep(), Some(at(150)));
    }
}
