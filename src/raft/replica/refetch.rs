//! Decides when a follower fetches while its log is still being synced.
//!
//! A follower gets the high watermark only from a Fetch response, and a Fetch acknowledges all
//! records below its offset. To wait for the sync would let a queue at this node's disk delay
//! every change of a partition's leader. The follower therefore *refetches*: it fetches from the
//! end of its durable records, and skips the records of the response that it already has.

use base::{Duration, Instant};

/// A disk without a queue completes its sync sooner, and then nothing is fetched twice.
const INTERVAL_MIN: Duration = Duration::from_millis(20);
/// The most bytes per second that a follower receives again.
const BYTES_PER_SECOND_MAX: f64 = 4e6;

/// Exists only while the follower's whole log is known to match that of its current leader.
#[derive(Clone, Debug)]
pub(super) struct Refetch {
    due_at: Instant,
    /// A disk that has completed no sync by then is treated as stalled, and the fetches end.
    until: Instant,
    /// Whether one has been sent, so that the next response starts below the log end.
    pub(super) has_started: bool,
}

impl Refetch {
    pub(super) fn new(until: Instant) -> Self {
        Self { due_at: Instant::FAR_FUTURE, until, has_started: false }
    }

    pub(super) fn due_at(&self) -> Instant {
        self.due_at
    }

    /// Schedules the next Fetch after a response of `bytes`.
    pub(super) fn schedule(&mut self, now: Instant, bytes: usize) {
        let at = now + INTERVAL_MIN + Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND_MAX);
        self.due_at = if at < self.until { at } else { Instant::FAR_FUTURE };
    }

    /// More records are durable, so the leader should learn of them at once.
    pub(super) fn on_progress(&mut self, now: Instant, until: Instant) {
        (self.due_at, self.until) = (now, until);
    }

    /// Returns whether a Fetch is due. If none can be sent now, it is due again after the interval.
    pub(super) fn take_due(&mut self, now: Instant) -> bool {
        let is_due = self.due_at <= now;
        if is_due {
            self.schedule(now, 0);
        }
        is_due
    }
}
