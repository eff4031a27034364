//! A histogram of durations.

use base::Duration;
use hdrhistogram::Histogram;

/// Longer durations count as this one, except in the sum.
const MICROS_MAX: u64 = 1_000_000_000;
const SIGNIFICANT_DIGITS: u8 = 2;

/// An HdrHistogram of durations from 1 µs to 1,000 s, exact to 1 %.
#[derive(Clone, Debug)]
pub struct Latency {
    micros: Histogram<u64>,
    sum: Duration,
}

impl Default for Latency {
    fn default() -> Self {
        let micros = Histogram::new_with_max(MICROS_MAX, SIGNIFICANT_DIGITS);
        Self { micros: micros.expect("the bounds are valid"), sum: Duration::ZERO }
    }
}

impl Latency {
    /// Adds one sample.
    pub fn record(&mut self, duration: Duration) {
        let micros = duration.as_micros().min(u128::from(MICROS_MAX)) as u64;
        self.micros.saturating_record(micros);
        self.sum = self.sum.saturating_add(duration);
    }

    /// The number of samples.
    pub fn count(&self) -> u64 {
        self.micros.len()
    }

    /// The exact sum of the samples.
    pub fn sum(&self) -> Duration {
        self.sum
    }

    /// The duration at a quantile from 0 to 1. Zero without samples.
    pub fn quantile(&self, quantile: f64) -> Duration {
        Duration::from_micros(self.micros.value_at_quantile(quantile))
    }

    /// The number of samples up to `bound`: a cumulative bucket.
    pub fn count_at_most(&self, bound: Duration) -> u64 {
        self.micros.count_between(0, bound.as_micros().min(u128::from(MICROS_MAX)) as u64)
    }

    /// Adds the samples of another histogram.
    pub fn merge(&mut self, other: &Self) {
        self.micros.add(&other.micros).expect("all histograms have the same bounds");
        self.sum = self.sum.saturating_add(other.sum);
    }

    /// The samples since an earlier state of this histogram. None if `earlier` is no such state.
    pub fn since(&self, earlier: &Self) -> Option<Self> {
        let mut micros = self.micros.clone();
        micros.subtract(&earlier.micros).ok()?;
        Some(Self { micros, sum: self.sum.checked_sub(earlier.sum)? })
    }
}
