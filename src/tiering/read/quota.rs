//! The node's limit on the rate of remote fetches (KIP-956).
//!
//! As with client quotas, every shard meters the whole node and reports its own usage to the
//! others. A read may overdraw the bucket. Readers then take turns, each paying before it is woken.

use std::collections::VecDeque;

use base::{Duration, Instant, Token, TokenBucket, millis};

/// How much of an unused rate is saved.
const BURST_SECONDS: f64 = 1.0;

#[derive(Debug, Default)]
pub(super) struct Quota {
    bytes_per_second: Option<f64>,
    bucket: TokenBucket,
    /// Cursors, each once, and the size of their reads.
    queue: VecDeque<(Token, usize)>,
    /// When the debt is paid.
    paid_at: Instant,
    unreported: usize,
}

impl Quota {
    pub(super) fn set_rate(&mut self, now: Instant, bytes_per_second: Option<u64>) {
        self.count(now, 0);
        if self.bytes_per_second.is_none() {
            self.bucket = TokenBucket::FULL;
        }
        self.bytes_per_second = bytes_per_second.map(|rate| rate as f64);
        self.count(now, 0);
    }

    /// Counts usage of any shard.
    pub(super) fn count(&mut self, now: Instant, bytes: usize) {
        self.paid_at = now;
        if let Some(rate) = self.bytes_per_second {
            self.bucket.refill(now, rate, BURST_SECONDS);
            self.bucket.take(bytes);
            self.paid_at = now + millis(self.bucket.debt_ms(rate));
        }
    }

    /// Pays for a read, or queues it for [`Self::next_paid`].
    pub(super) fn try_pay(&mut self, now: Instant, cursor: Token, bytes: usize) -> bool {
        self.queue.push_back((cursor, bytes));
        self.queue.len() == 1 && self.next_paid(now).is_some()
    }

    pub(super) fn next_paid(&mut self, now: Instant) -> Option<Token> {
        let (cursor, bytes) = self.queue.pop_front_if(|_| self.paid_at <= now)?;
        self.count(now, bytes);
        self.unreported += self.bytes_per_second.map_or(0, |_| bytes);
        Some(cursor)
    }

    /// Returns whether the cursor was queued.
    pub(super) fn cancel(&mut self, cursor: Token) -> bool {
        let index = self.queue.iter().position(|(other, _)| *other == cursor);
        index.and_then(|index| self.queue.remove(index)).is_some()
    }

    pub(super) fn throttle_time(&self, now: Instant) -> Duration {
        self.paid_at.since(now)
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.queue.front().map(|_| self.paid_at)
    }

    pub(super) fn take_unreported(&mut self) -> usize {
        std::mem::take(&mut self.unreported)
    }
}
