//! Mergeable latency histograms.

use std::fmt::Write;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

/// Longer latencies are clamped to this.
const LATENCY_MAX: Duration = Duration::from_secs(3_600);
const SIGNIFICANT_DIGITS: u8 = 3;

/// A distribution of latencies, exact to three digits, in microseconds from 1 µs to an hour.
/// It is serialized as pairs of nanoseconds and count.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(into = "Vec<(u64, u64)>", try_from = "Vec<(u64, u64)>")]
pub struct Latencies(Histogram<u64>);

/// A latency distribution.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Distribution {
    /// The median.
    pub p50_ms: f64,
    /// The 99th percentile.
    pub p99_ms: f64,
    /// The 99.9th percentile.
    pub p999_ms: f64,
    /// The 99.99th percentile. Older files lack it.
    pub p9999_ms: Option<f64>,
    /// The maximum.
    pub max_ms: f64,
    /// All values.
    pub histogram: Latencies,
}

impl Distribution {
    /// `None` without samples.
    pub(crate) fn of(histogram: Latencies) -> Option<Self> {
        (histogram.count() > 0).then(|| Self::new(histogram))
    }

    /// The distribution of the samples of both.
    pub(crate) fn plus(mut self, other: &Self) -> Self {
        self.histogram.merge(&other.histogram);
        Self::new(self.histogram)
    }

    fn new(histogram: Latencies) -> Self {
        let [p50_ms, p99_ms, p999_ms, p9999_ms, max_ms] =
            [50.0, 99.0, 99.9, 99.99, 100.0].map(|percent| histogram.percentile_ms(percent));
        Self { p50_ms, p99_ms, p999_ms, p9999_ms: Some(p9999_ms), max_ms, histogram }
    }
}

impl Default for Latencies {
    fn default() -> Self {
        let max = LATENCY_MAX.as_nanos() as u64;
        Self(
            Histogram::new_with_bounds(1_000, max, SIGNIFICANT_DIGITS)
                .expect("the bounds are in order"),
        )
    }
}

impl Latencies {
    /// Records one sample.
    pub fn record(&mut self, latency: Duration) {
        self.record_many(latency, 1);
    }

    /// Records `count` equal samples.
    pub fn record_many(&mut self, latency: Duration, count: u64) {
        self.0.saturating_record_n(latency.min(LATENCY_MAX).as_nanos() as u64, count);
    }

    /// Adds the samples of another histogram.
    pub fn merge(&mut self, other: &Latencies) {
        self.0.add(&other.0).expect("all have the same bounds");
    }

    /// The number of samples.
    pub fn count(&self) -> u64 {
        self.0.len()
    }

    /// A percentile in milliseconds; 100 is the maximum.
    pub fn percentile_ms(&self, percent: f64) -> f64 {
        self.0.value_at_percentile(percent) as f64 / 1e6
    }

    /// HdrHistogram's percentile distribution format (`.hgrm`), in milliseconds.
    pub fn to_hgrm(&self) -> String {
        let mut text = "       Value     Percentile TotalCount 1/(1-Percentile)\n\n".to_owned();
        let mut total = 0;
        for step in self.0.iter_quantiles(5) {
            total += step.count_since_last_iteration();
            let (ms, part) = (step.value_iterated_to() as f64 / 1e6, step.quantile_iterated_to());
            let _ = write!(text, "{ms:12.3} {part:.12} {total:10}");
            if part < 1.0 {
                let _ = write!(text, " {:14.2}", 1.0 / (1.0 - part));
            }
            text.push('\n');
        }
        let [mean, deviation, max] =
            [self.0.mean(), self.0.stdev(), self.0.max() as f64].map(|nanos| nanos / 1e6);
        let _ = writeln!(text, "#[Mean    = {mean:12.3}, StdDeviation   = {deviation:12.3}]");
        let _ = writeln!(text, "#[Max     = {max:12.3}, Total count    = {total:12}]");
        text
    }
}

impl From<Latencies> for Vec<(u64, u64)> {
    fn from(latencies: Latencies) -> Self {
        let buckets = latencies.0.iter_recorded();
        buckets.map(|bucket| (bucket.value_iterated_to(), bucket.count_at_value())).collect()
    }
}

impl TryFrom<Vec<(u64, u64)>> for Latencies {
    type Error = &'static str;

    fn try_from(buckets: Vec<(u64, u64)>) -> Result<Self, Self::Error> {
        let mut latencies = Self::default();
        for (nanos, count) in buckets {
            latencies.count().checked_add(count).ok_or("the counts of a histogram overflow")?;
            latencies.record_many(Duration::from_nanos(nanos), count);
        }
        Ok(latencies)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(milliseconds: impl Iterator<Item = u64>) -> Latencies {
        let mut latencies = Latencies::default();
        milliseconds.for_each(|value| latencies.record(Duration::from_millis(value)));
        latencies
    }

    #[track_caller]
    fn check(latencies: &Latencies, percent: f64, expected: f64) {
        let found = latencies.percentile_ms(percent);
        assert!((found / expected - 1.0).abs() < 0.002, "{percent}: {found}, not {expected}");
    }

    #[test]
    fn merged_percentiles_are_those_of_all_values_together() {
        let mut merged = of((1..=1_000).filter(|value| value % 3 == 0));
        merged.merge(&of((1..=1_000).filter(|value| value % 3 != 0)));
        let whole = of(1..=1_000);
        assert_eq!(merged.count(), 1_000);
        for percent in [50.0, 90.0, 99.0, 99.9, 100.0] {
            assert!((merged.percentile_ms(percent) - whole.percentile_ms(percent)).abs() < 1e-9);
        }
        check(&merged, 50.0, 500.0);
        check(&merged, 99.0, 990.0);
        check(&merged, 100.0, 1_000.0);
    }

    #[test]
    fn an_outlier_is_clamped_and_leaves_the_median() {
        let mut latencies = of((0..999).map(|_| 1));
        latencies.record(Duration::from_secs(1_000_000));
        check(&latencies, 50.0, 1.0);
        check(&latencies, 100.0, 3_600_000.0);
    }

    #[test]
    fn json_keeps_the_distribution() {
        let text = serde_json::to_string(&of(1..=1_000)).unwrap();
        let hgrm = serde_json::from_str::<Latencies>(&text).unwrap().to_hgrm();
        assert_eq!(hgrm, of(1..=1_000).to_hgrm());
        assert!(hgrm.contains("500.171 0.500000000000        500           2.00\n"), "{hgrm}");
        assert!(serde_json::from_str::<Latencies>(&format!("[[1,1],[2,{}]]", u64::MAX)).is_err());
    }

    #[test]
    fn an_empty_histogram_reports_zero() {
        assert!(Latencies::default().percentile_ms(99.0) < 0.001);
    }
}
