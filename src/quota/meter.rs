//! Measures usage against a rate.

use base::{Duration, Instant, SortedMap};
use config::SimpleSettings;

/// Meters in one table. At the limit, the half with the least usage is forgotten.
pub(crate) const METERS_MAX: usize = 1 << 15;
/// The longest delay, which is what `throttle_time_ms` can express.
const DELAY_MAX: Duration = Duration::from_millis(i32::MAX as u64);

/// The time over which rates are averaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// `quota.window.size.seconds`.
    pub sample: Duration,
    /// How much of its future quota a client may use at once: all samples but one, or one.
    pub burst: Duration,
}

impl Window {
    /// From `quota.window.num` and `quota.window.size.seconds`.
    pub fn new(config: &SimpleSettings) -> Self {
        let sample = Duration::from_secs(config.quota_window_size_seconds.unsigned_abs().into());
        let samples = config.quota_window_num.unsigned_abs().saturating_sub(1);
        Self { sample, burst: sample.saturating_mul(samples.max(1)) }
    }
}

impl Default for Window {
    fn default() -> Self {
        Self { sample: Duration::from_secs(1), burst: Duration::from_secs(10) }
    }
}

/// Allows `rate * max(burst, age)` in a busy period, as Kafka's `Rate` does in its window.
///
/// A busy period ends when usage is one sample behind the rate. Until then nothing is forgotten,
/// so a client that stays at its quota gets a steady rate instead of one burst per window.
#[derive(Clone, Copy, Debug, Default)]
pub struct Meter {
    /// Units per second.
    rate: f64,
    /// The period's usage minus `rate * age`, as of `updated_at`.
    backlog: f64,
    updated_at: Instant,
    burst_until: Instant,
}

impl Meter {
    /// Adds usage. `rate` applies from now on.
    pub fn record(&mut self, now: Instant, window: Window, rate: f64, amount: f64) {
        self.backlog = self.backlog_at(now);
        if self.backlog <= -self.rate * window.sample.as_secs_f64() {
            (self.backlog, self.burst_until) = (0.0, now + window.burst);
        }
        // Credit that was earned at a higher rate does not carry over.
        self.backlog = self.backlog.max(-rate * window.sample.as_secs_f64()) + amount;
        (self.rate, self.updated_at) = (rate, now);
    }

    /// The time that the rate needs to cover the excess usage.
    pub fn delay(&self, now: Instant) -> Duration {
        let excess = self.backlog_at(now) - self.rate * self.burst_until.since(now).as_secs_f64();
        if excess <= 0.0 {
            return Duration::ZERO;
        }
        Duration::try_from_secs_f64(excess / self.rate).map_or(DELAY_MAX, |it| it.min(DELAY_MAX))
    }

    /// Forgets excess usage beyond one window. Where delays are capped, it would grow forever.
    pub fn cap_excess(&mut self, window: Window) {
        let time = self.burst_until.since(self.updated_at) + window.burst + window.sample;
        self.backlog = self.backlog.min(self.rate * time.as_secs_f64());
    }

    fn backlog_at(&self, now: Instant) -> f64 {
        self.backlog - self.rate * now.since(self.updated_at).as_secs_f64()
    }
}

/// A bounded table of meters whose keys clients choose.
#[derive(Debug)]
pub(crate) struct Meters<K>(SortedMap<K, Meter>);

impl<K> Default for Meters<K> {
    fn default() -> Self {
        Self(SortedMap::new())
    }
}

impl<K: Ord> Meters<K> {
    pub(crate) fn get(&mut self, now: Instant, key: K) -> &mut Meter {
        if self.0.len() >= METERS_MAX && !self.0.contains_key(&key) {
            let seconds = |meter: &Meter| meter.backlog_at(now) / meter.rate;
            let mut all: Vec<f64> = self.0.values().map(seconds).collect();
            let median = *all.select_nth_unstable_by(METERS_MAX / 2, f64::total_cmp).1;
            self.0.retain(|_, meter| seconds(meter) > median);
        }
        self.0.entry(key).or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::at;

    #[test]
    fn a_burst_is_allowed_once_per_busy_period() {
        let mut meter = Meter::default();
        for (ms, rate, amount, delay_ms) in [
            (0, 100.0, 1000.0, 0),
            (0, 100.0, 50.0, 500),
            (5_000, 100.0, 50.0, 1_000),
            (11_000, 100.0, 25.0, 250),
            // A short pause earns credit; a longer one ends the period.
            (11_750, 100.0, 75.0, 250),
            (13_000, 100.0, 1000.0, 0),
            (13_000, 100.0, 9000.0, 90_000),
            // A new rate applies to the backlog.
            (13_000, 500.0, 0.0, 10_000),
            (13_000, 0.0, 1.0, DELAY_MAX.as_millis()),
        ] {
            meter.record(at(ms), Window::default(), rate, amount);
            assert_eq!(meter.delay(at(ms)).as_millis(), delay_ms, "{amount} at {ms} ms");
        }
    }

    #[test]
    fn a_flood_of_keys_is_bounded_and_frees_no_throttled_client() {
        let mut meters = Meters::default();
        meters.get(at(0), 0).record(at(0), Window::default(), 1.0, 15.0);
        for key in 1..3 * METERS_MAX {
            meters.get(at(0), key).record(at(0), Window::default(), 1.0, 1.0);
            assert!(meters.0.len() <= METERS_MAX);
        }
        assert_eq!(meters.get(at(0), 0).delay(at(0)), Duration::from_secs(5));
    }
}
