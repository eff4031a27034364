//! A shard's readers under the node's limit on the rate of remote fetches (KIP-956).
//!
//! A read may overdraw the rate. Readers then take turns, each paying before it is woken.

use std::collections::VecDeque;

use base::{Duration, Instant, RateWaiter, SharedRate, Token};

#[derive(Debug)]
pub(super) struct Quota {
    waiter: RateWaiter,
    /// Without a limit, a read takes no lock.
    is_limited: bool,
    /// The throttled cursors, each once, with the sizes of their reads.
    queue: VecDeque<(Token, usize)>,
}

impl Quota {
    pub(super) fn new(rate: &SharedRate) -> Self {
        Self { waiter: rate.waiter(), is_limited: false, queue: VecDeque::new() }
    }

    pub(super) fn set_rate(&mut self, now: Instant, bytes_per_second: Option<u64>) {
        self.is_limited = bytes_per_second.is_some();
        self.waiter.rate().set_rate(now, bytes_per_second.map(|rate| rate as f64));
        if !self.is_limited {
            self.waiter.cancel();
        }
    }

    /// Pays for a read, or queues it for [`Self::next_paid`].
    pub(super) fn try_pay(&mut self, now: Instant, cursor: Token, bytes: usize) -> bool {
        self.queue.push_back((cursor, bytes));
        self.queue.len() == 1 && self.next_paid(now).is_some()
    }

    pub(super) fn next_paid(&mut self, now: Instant) -> Option<Token> {
        let paid = self.queue.pop_front_if(|it| !self.is_limited || self.waiter.take(now, it.1));
        paid.map(|(cursor, _)| cursor)
    }

    /// Returns whether the cursor was queued.
    pub(super) fn cancel(&mut self, cursor: Token) -> bool {
        let index = self.queue.iter().position(|(other, _)| *other == cursor);
        let was_queued = index.and_then(|index| self.queue.remove(index)).is_some();
        if self.queue.is_empty() {
            self.waiter.cancel();
        }
        was_queued
    }

    pub(super) fn throttle_time(&self, now: Instant) -> Duration {
        self.waiter.rate().with_meter(|meter| meter.delay(now))
    }

    pub(super) fn next_timer(&self, now: Instant) -> Option<Instant> {
        self.queue.front().map(|_| self.waiter.retry_at().unwrap_or(now))
    }
}
