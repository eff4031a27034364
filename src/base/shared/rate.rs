//! A rate that applies to a whole node.

use std::sync::Arc;

use super::Locked;
use super::queue::{Queue, Ticket};
use crate::rate::{Burst, RateMeter};
use crate::time::{Duration, Instant};

const RETRY_MIN: Duration = Duration::from_millis(1);
/// A waiter notices a new rate or a refund within this time.
const RETRY_MAX: Duration = Duration::from_millis(100);

/// A node's limit on bytes or other units per second. Clones share it.
///
/// Every call takes a lock, so count per read, segment or millisecond of the rate, not per request.
#[derive(Clone, Debug)]
pub struct SharedRate(Arc<Locked<State>>);

#[derive(Debug)]
struct State {
    meter: RateMeter,
    queue: Queue,
    /// All usage so far.
    total: u64,
}

impl Default for SharedRate {
    /// A token bucket that saves one second of its rate.
    fn default() -> Self {
        Self::new(Burst::Saved(Duration::from_secs(1)))
    }
}

impl SharedRate {
    /// A rate without a limit.
    pub fn new(burst: Burst) -> Self {
        let state = State { meter: RateMeter::new(burst), queue: Queue::default(), total: 0 };
        Self(Arc::new(Locked::new(state)))
    }

    /// Sets the limit in units per second. Every shard may call it for the same change.
    pub fn set_rate(&self, now: Instant, rate: Option<f64>) {
        self.with_meter(|meter| meter.set_rate(now, rate));
    }

    /// Counts usage that did not wait for its turn. Returns the time until the debt is paid.
    pub fn record(&self, now: Instant, amount: usize) -> Duration {
        self.0.with(|State { meter, total, .. }| {
            *total += amount as u64;
            meter.record(now, amount as f64);
            meter.delay(now)
        })
    }

    /// Counts usage that is about to begin. Returns the time until all earlier usage is paid.
    pub fn reserve(&self, now: Instant, amount: usize) -> Duration {
        self.0.with(|State { meter, total, .. }| {
            let wait = meter.delay(now);
            *total += amount as u64;
            meter.record(now, amount as f64);
            wait
        })
    }

    /// All that was recorded and taken so far, with or without a limit.
    pub fn total(&self) -> u64 {
        self.0.with(|state| state.total)
    }

    /// Returns the part of an estimate that was not used.
    pub fn refund(&self, amount: usize) {
        self.with_meter(|meter| meter.refund(amount as f64));
    }

    /// The time that a new waiter would wait.
    pub fn delay(&self, now: Instant) -> Duration {
        self.0.with(|it| it.meter.delay_after(now, it.queue.total().unwrap_or(0) as f64))
    }

    /// Runs several operations under one lock.
    pub fn with_meter<R>(&self, change: impl FnOnce(&mut RateMeter) -> R) -> R {
        self.0.with(|state| change(&mut state.meter))
    }

    /// A handle with which one user takes turns with the others.
    pub fn waiter(&self) -> RateWaiter {
        RateWaiter { rate: self.clone(), place: None }
    }
}

/// Pays for work before it starts, in turn with other waiters. So the node overdraws the rate by
/// one piece of work, however many shards it has.
#[derive(Debug)]
pub struct RateWaiter {
    rate: SharedRate,
    /// With the time of the next attempt.
    place: Option<(Ticket, Instant)>,
}

impl RateWaiter {
    /// The rate that it waits for.
    pub fn rate(&self) -> &SharedRate {
        &self.rate
    }

    /// Counts `amount` if the rate has no debt after serving earlier waiters. Otherwise it keeps a
    /// place in the queue: call it again at [`Self::retry_at`], or call [`Self::cancel`].
    pub fn take(&mut self, now: Instant, amount: usize) -> bool {
        if self.retry_at().is_some_and(|at| now < at) {
            return false;
        }
        let ticket = self.place.map(|(ticket, _)| ticket);
        self.place = self.rate.0.with(|State { meter, queue, total }| {
            let (ticket, ahead) = queue.enter(now, ticket, amount);
            let delay = meter.delay_after(now, ahead.unwrap_or(0) as f64);
            if !delay.is_zero() {
                return Some((ticket, now + delay.clamp(RETRY_MIN, RETRY_MAX)));
            }
            queue.leave(ticket);
            *total += amount as u64;
            meter.record(now, amount as f64);
            None
        });
        self.place.is_none()
    }

    /// When to try again, if it is waiting.
    #[inline]
    pub fn retry_at(&self) -> Option<Instant> {
        self.place.map(|(_, at)| at)
    }

    /// Gives up its place, as dropping it does.
    pub fn cancel(&mut self) {
        if let Some((ticket, _)) = self.place.take() {
            self.rate.0.with(|state| state.queue.leave(ticket));
        }
    }
}

impl Drop for RateWaiter {
    fn drop(&mut self) {
        self.cancel();
    }
}
