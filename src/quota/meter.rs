//! Measures usage against a rate.

use base::{Burst, Duration, Instant, RateMeter, SortedMap};
use config::SimpleSettings;

use crate::recent::Recent;

/// The default number of meters in one table.
const METERS_MAX: usize = 1 << 15;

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

/// A [`Burst::Window`] that starts with its first usage.
#[derive(Clone, Copy, Debug, Default)]
pub struct Meter {
    rate: Option<RateMeter>,
    /// Only client quotas keep it.
    pub(crate) recent: Recent,
}

impl Meter {
    /// Adds usage. `rate` applies from now on.
    pub fn record(&mut self, now: Instant, window: Window, rate: f64, amount: f64) {
        let burst = Burst::Window { sample: window.sample, ahead: window.burst };
        let meter = self.rate.get_or_insert(RateMeter::new(burst));
        meter.set_rate(now, Some(rate));
        meter.record(now, amount);
    }

    /// Adds usage at the rate of the last [`Self::record`].
    pub(crate) fn add(&mut self, now: Instant, amount: f64) {
        self.rate.iter_mut().for_each(|meter| meter.record(now, amount));
        self.recent.add(now, amount, Duration::ZERO);
    }

    /// The time that the rate needs to cover the excess usage.
    pub fn delay(&self, now: Instant) -> Duration {
        self.rate.map_or(Duration::ZERO, |meter| meter.delay(now))
    }

    /// Forgets excess usage beyond one window. Where delays are capped, it would grow forever.
    pub fn cap_excess(&mut self, window: Window) {
        self.rate.iter_mut().for_each(|meter| meter.cap_delay(window.burst + window.sample));
    }
}

/// A table of meters whose keys clients choose. At `MAX`, it forgets the half with the least usage.
#[derive(Debug)]
pub(crate) struct Meters<K, const MAX: usize = METERS_MAX>(SortedMap<K, Meter>);

impl<K, const MAX: usize> Default for Meters<K, MAX> {
    fn default() -> Self {
        Self(SortedMap::new())
    }
}

impl<K: Ord, const MAX: usize> Meters<K, MAX> {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &Meter)> {
        self.0.iter()
    }

    pub(crate) fn get(&mut self, now: Instant, key: K) -> &mut Meter {
        if self.0.len() >= MAX && !self.0.contains_key(&key) {
            let seconds = |meter: &Meter| meter.rate.map_or(f64::MIN, |it| it.backlog_seconds(now));
            let mut all: Vec<f64> = self.0.values().map(seconds).collect();
            let median = *all.select_nth_unstable_by(MAX / 2, f64::total_cmp).1;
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
    fn a_flood_of_keys_is_bounded_and_frees_no_throttled_client() {
        let mut meters = Meters::<usize>::default();
        meters.get(at(0), 0).record(at(0), Window::default(), 1.0, 15.0);
        for key in 1..3 * METERS_MAX {
            meters.get(at(0), key).record(at(0), Window::default(), 1.0, 1.0);
            assert!(meters.0.len() <= METERS_MAX);
        }
        assert_eq!(meters.get(at(0), 0).delay(at(0)), Duration::from_secs(5));
    }
}
