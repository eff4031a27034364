//! The token bucket of replication throttles and controller mutation quotas.

use crate::time::Instant;

const NANOS_PER_SECOND: i128 = 1_000_000_000;

/// A bucket that may be overdrawn. The default is empty. The caller passes the rate, in tokens a
/// second, because a dynamic config can change it at any time.
#[derive(Clone, Copy, Debug, Default)]
pub struct TokenBucket {
    /// In billionths of a token, so that frequent refills lose nothing to rounding.
    balance: i128,
    refilled_at: Instant,
}

impl TokenBucket {
    /// A bucket that is full after its first refill.
    pub const FULL: Self = Self { balance: i128::MAX, refilled_at: Instant::ZERO };

    /// Adds the tokens earned since the last refill, up to `burst_seconds` of the rate.
    pub fn refill(&mut self, now: Instant, rate: f64, burst_seconds: f64) {
        let elapsed = now.since(std::mem::replace(&mut self.refilled_at, now));
        let earned = (rate * elapsed.as_nanos() as f64) as i128;
        let capacity = (rate * burst_seconds * NANOS_PER_SECOND as f64) as i128;
        self.balance = self.balance.saturating_add(earned).min(capacity);
    }

    /// Takes tokens, even if there are too few.
    pub fn take(&mut self, tokens: usize) {
        self.balance = self.balance.saturating_sub(tokens as i128 * NANOS_PER_SECOND);
    }

    /// Returns tokens that were taken but not used.
    pub fn refund(&mut self, tokens: usize) {
        self.balance = self.balance.saturating_add(tokens as i128 * NANOS_PER_SECOND);
    }

    /// Whether the balance is negative.
    pub fn is_overdrawn(&self) -> bool {
        self.balance < 0
    }

    /// Drops a debt, and any savings.
    pub fn clear(&mut self) {
        self.balance = 0;
    }

    /// The milliseconds until the debt is paid at `rate`, rounded up.
    pub fn debt_ms(&self, rate: f64) -> i32 {
        (-(self.balance.min(0) as f64) / rate / 1e6).ceil() as i32
    }
}
