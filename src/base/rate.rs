//! The arithmetic of every limit on a rate.

use crate::time::{Duration, Instant};

/// The longest delay, which is what `throttle_time_ms` can express.
const DELAY_MAX: Duration = Duration::from_millis(i32::MAX as u64);

/// How far usage may run ahead of a rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Burst {
    /// A token bucket that saves this much of an unused rate. It starts full.
    Saved(Duration),
    /// Allows `rate * max(ahead, age)` in a busy period, as Kafka's `Rate` does in its window.
    ///
    /// A busy period ends when usage is one sample behind the rate. Until then no usage
    /// expires, so a client at its quota gets a steady rate instead of one burst per window.
    Window {
        /// The length of a sample.
        sample: Duration,
        /// How much of the future rate may be used at once.
        ahead: Duration,
    },
}

/// Measures usage against a rate. Usage may overdraw it, because a batch cannot be split; the next
/// use then waits until the debt is paid.
#[derive(Clone, Copy, Debug)]
pub struct RateMeter {
    burst: Burst,
    /// Units per second. `None` is unlimited.
    rate: Option<f64>,
    /// What the rate has earned minus the usage, as of `updated_at`.
    balance: f64,
    updated_at: Instant,
    /// The rate is spent in advance up to this time.
    ahead_until: Instant,
}

impl RateMeter {
    /// A meter without a limit.
    pub const fn new(burst: Burst) -> Self {
        let never = Instant::ZERO;
        Self { burst, rate: None, balance: 0.0, updated_at: never, ahead_until: never }
    }

    /// The limit, in units per second.
    pub fn rate(&self) -> Option<f64> {
        self.rate
    }

    /// Changes the limit. A debt is paid at the new rate, or dropped if there is none.
    pub fn set_rate(&mut self, now: Instant, rate: Option<f64>) {
        // An infinite rate would turn the arithmetic into NaN.
        let rate = rate.map(|rate| rate.clamp(0.0, i64::MAX as f64));
        self.refill(now);
        if std::mem::replace(&mut self.rate, rate).is_none() {
            self.fill();
        }
        self.balance = self.balance.min(self.capacity());
    }

    /// Counts usage.
    pub fn record(&mut self, now: Instant, amount: f64) {
        self.refill(now);
        self.balance -= amount;
    }

    /// Returns usage that was counted but did not happen.
    pub fn refund(&mut self, amount: f64) {
        self.balance = (self.balance + amount).min(self.capacity());
    }

    /// The time that the rate needs to pay the debt.
    pub fn delay(&self, now: Instant) -> Duration {
        self.delay_after(now, 0.0)
    }

    /// What [`Self::delay`] would be after this much more usage.
    pub fn delay_after(&self, now: Instant, amount: f64) -> Duration {
        let Some(rate) = self.rate else { return Duration::ZERO };
        let advance = rate * self.ahead_until.since(now.max(self.updated_at)).as_secs_f64();
        let debt = amount - self.balance_at(now).min(self.capacity()) - advance;
        if debt <= 0.0 {
            return Duration::ZERO;
        }
        Duration::try_from_secs_f64(debt / rate).map_or(DELAY_MAX, |it| it.min(DELAY_MAX))
    }

    /// The seconds by which usage is ahead of the rate, whatever the burst allows.
    pub fn backlog_seconds(&self, now: Instant) -> f64 {
        self.rate.map_or(f64::NEG_INFINITY, |rate| -self.balance_at(now) / rate)
    }

    /// Forgets the part of the debt at this time that exceeds `debt_max`.
    pub fn cap_debt(&mut self, at: Instant, debt_max: f64) {
        let time = at.max(self.ahead_until).since(self.updated_at);
        self.balance = self.balance.max(-debt_max - self.rate.unwrap_or(0.0) * time.as_secs_f64());
    }

    /// Shards read the clock at the start of their turns, so `now` can be in the meter's past.
    fn refill(&mut self, now: Instant) {
        if now > self.updated_at {
            (self.balance, self.updated_at) = (self.balance_at(now), now);
            if self.balance >= self.capacity() {
                self.fill();
            }
        }
    }

    fn fill(&mut self) {
        match self.burst {
            Burst::Saved(_) => self.balance = self.capacity(),
            Burst::Window { ahead, .. } => {
                (self.balance, self.ahead_until) = (0.0, self.updated_at + ahead);
            }
        }
    }

    fn capacity(&self) -> f64 {
        let (Burst::Saved(time) | Burst::Window { sample: time, .. }) = self.burst;
        self.rate.unwrap_or(0.0) * time.as_secs_f64()
    }

    fn balance_at(&self, now: Instant) -> f64 {
        self.balance + self.rate.unwrap_or(0.0) * now.since(self.updated_at).as_secs_f64()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Each step is a time, the rate from then on, the usage and the resulting delay.
    fn check(burst: Burst, steps: &[(u64, Option<f64>, f64, u128)]) {
        let mut meter = RateMeter::new(burst);
        for &(ms, rate, amount, delay_ms) in steps {
            let now = Instant::ZERO + Duration::from_millis(ms);
            meter.set_rate(now, rate);
            meter.record(now, amount);
            assert_eq!(meter.delay(now).as_millis(), delay_ms, "{amount} at {ms} ms");
        }
    }

    #[test]
    fn savings_are_limited_and_a_debt_is_paid_at_the_current_rate() {
        let steps = [
            (0, None, 1e9, 0),
            (0, Some(10.0), 10.0, 0),
            (60_000, Some(10.0), 1_020.0, 101_000),
            (61_000, Some(1_000.0), 0.0, 1_000),
            // Another shard's clock is behind.
            (60_900, Some(1_000.0), 0.0, 1_000),
            (61_500, Some(1_000.0), 0.0, 500),
            (61_500, None, 0.0, 0),
            (61_500, Some(f64::INFINITY), 1e9, 0),
        ];
        check(Burst::Saved(SECOND), &steps);
    }

    #[test]
    fn a_window_allows_one_burst_per_busy_period() {
        let steps = [
            (0, Some(100.0), 1000.0, 0),
            (0, Some(100.0), 50.0, 500),
            (5_000, Some(100.0), 50.0, 1_000),
            (11_000, Some(100.0), 25.0, 250),
            // A short pause earns credit; a longer one ends the period.
            (11_750, Some(100.0), 75.0, 250),
            (13_000, Some(100.0), 1000.0, 0),
            (13_000, Some(100.0), 9000.0, 90_000),
            // A new rate applies to the backlog.
            (13_000, Some(500.0), 0.0, 10_000),
            (13_000, Some(0.0), 1.0, DELAY_MAX.as_millis()),
        ];
        check(Burst::Window { sample: SECOND, ahead: 10 * SECOND }, &steps);
    }
}
