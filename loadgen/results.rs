//! Measured results. The serialized types are the JSON output.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::latency::Latencies;
use crate::workload::{Rate, Workload};

/// Distinct error messages that are counted separately.
const ERROR_KINDS_MAX: usize = 32;
/// The part of the target rate below which a step counts as overloaded.
const SUSTAINED: f64 = 0.95;

/// The workers' counters and histograms for one period.
#[derive(Default)]
pub(crate) struct Tally {
    pub(crate) produce: Latencies,
    pub(crate) end_to_end: Latencies,
    pub(crate) abandoned: Latencies,
    pub(crate) client_lag: Latencies,
    pub(crate) requests: u64,
    /// Records acknowledged after the warm-up, whenever they were scheduled.
    pub(crate) delivered: u64,
    pub(crate) last_acknowledged: Duration,
    errors: BTreeMap<String, u64>,
}

impl Tally {
    pub(crate) fn count_error(&mut self, error: &str, count: u64) {
        let has_room = self.errors.len() < ERROR_KINDS_MAX || self.errors.contains_key(error);
        let kind = if has_room { error } else { "other errors" };
        *self.errors.entry(kind.to_owned()).or_default() += count;
    }

    pub(crate) fn merge(mut self, other: Self) -> Self {
        self.produce.merge(&other.produce);
        self.end_to_end.merge(&other.end_to_end);
        self.abandoned.merge(&other.abandoned);
        self.client_lag.merge(&other.client_lag);
        self.requests += other.requests;
        self.delivered += other.delivered;
        self.last_acknowledged = self.last_acknowledged.max(other.last_acknowledged);
        other.errors.iter().for_each(|(error, count)| self.count_error(error, *count));
        self
    }
}

/// The records that completed in one interval of a step.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Interval {
    /// The interval's end, counted from the end of the warm-up.
    pub seconds: f64,
    /// Acknowledged records.
    pub records_per_second: f64,
    /// `None` if nothing was acknowledged.
    pub produce_p99_ms: Option<f64>,
    /// `None` if nothing was consumed.
    pub end_to_end_p99_ms: Option<f64>,
    /// Retriable errors and lost connections.
    pub errors: u64,
}

impl Interval {
    pub(crate) fn new(tally: &Tally, index: usize, length: Duration) -> Self {
        let p99 = |all: &Latencies| (all.count() > 0).then(|| all.percentile_ms(99.0));
        Self {
            seconds: (index + 1) as f64 * length.as_secs_f64(),
            records_per_second: tally.delivered as f64 / length.as_secs_f64(),
            produce_p99_ms: p99(&tally.produce),
            end_to_end_p99_ms: p99(&tally.end_to_end),
            errors: tally.errors.values().sum(),
        }
    }
}

/// A latency distribution.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Distribution {
    /// The median.
    pub p50_ms: f64,
    /// The 99th percentile.
    pub p99_ms: f64,
    /// The 99.9th percentile.
    pub p999_ms: f64,
    /// The maximum.
    pub max_ms: f64,
    /// All values.
    pub histogram: Latencies,
}

impl Distribution {
    fn new(mut histogram: Latencies, abandoned: &Latencies) -> Option<Self> {
        histogram.merge(abandoned);
        let [p50_ms, p99_ms, p999_ms, max_ms] =
            [50.0, 99.0, 99.9, 100.0].map(|percent| histogram.percentile_ms(percent));
        (histogram.count() > 0).then_some(Self { p50_ms, p99_ms, p999_ms, max_ms, histogram })
    }
}

/// The result at one rate. Record counts cover what was scheduled after the warm-up.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Step {
    /// The scheduled rate.
    pub target_rate: Rate,
    /// The achieved rate, up to the last acknowledgement.
    pub records_per_second: f64,
    /// The same in 10⁶ bytes of record values.
    pub megabytes_per_second: f64,
    /// Produce requests, including retries.
    pub requests: u64,
    /// Acknowledged records.
    pub acknowledged: u64,
    /// Records without an acknowledgement at the timeout. The latencies include their wait so far.
    pub unacknowledged: u64,
    /// Consumed records, including duplicates from retries. `None` without consumers.
    pub consumed: Option<u64>,
    /// Retriable errors and lost connections, by message.
    pub errors: BTreeMap<String, u64>,
    /// How late the client's timers fired. The latencies include this.
    pub client_lag_p99_ms: f64,
    /// From the scheduled send time to the acknowledgement.
    pub produce: Option<Distribution>,
    /// From the scheduled send time to the fetch response.
    pub end_to_end: Option<Distribution>,
    /// Each full interval.
    pub timeline: Vec<Interval>,
}

impl Step {
    pub(crate) fn new(
        workload: &Workload,
        target_rate: Rate,
        tally: Tally,
        end: Duration,
        timeline: Vec<Interval>,
    ) -> Self {
        let elapsed = end.max(tally.last_acknowledged).saturating_sub(workload.start());
        let records_per_second = tally.delivered as f64 / elapsed.as_secs_f64().max(1e-3);
        let consumed = (workload.consumers > 0).then(|| tally.end_to_end.count());
        Self {
            target_rate,
            records_per_second,
            megabytes_per_second: records_per_second * f64::from(workload.record_size) / 1e6,
            requests: tally.requests,
            acknowledged: tally.produce.count(),
            unacknowledged: tally.abandoned.count(),
            consumed,
            errors: tally.errors,
            client_lag_p99_ms: tally.client_lag.percentile_ms(99.0),
            produce: Distribution::new(tally.produce, &tally.abandoned),
            end_to_end: consumed.and(Distribution::new(tally.end_to_end, &tally.abandoned)),
            timeline,
        }
    }

    /// Fails unless every record was acknowledged and consumed.
    pub fn check_complete(&self) -> Result<(), String> {
        let unread = self.consumed.map_or(0, |count| self.acknowledged.saturating_sub(count));
        match (self.unacknowledged, unread) {
            (0, 0) if self.acknowledged == 0 => Err("no record was measured".to_owned()),
            (0, 0) => Ok(()),
            (0, count) => Err(format!("{count} acknowledged records were not consumed in time")),
            (count, _) => Err(format!("{count} records were not acknowledged in time")),
        }
    }

    /// Records/s, MB/s, then p50, p99, p99.9 and maximum of produce and of end-to-end latency.
    pub(crate) fn figures(&self) -> Vec<Option<f64>> {
        let latencies = [&self.produce, &self.end_to_end].into_iter().flat_map(|it| match it {
            Some(it) => [it.p50_ms, it.p99_ms, it.p999_ms, it.max_ms].map(Some),
            None => [None; 4],
        });
        let rates = [self.records_per_second, self.megabytes_per_second];
        rates.into_iter().map(Some).chain(latencies).collect()
    }

    /// What a reader must know to interpret the latencies.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Err(error) = self.check_complete() {
            warnings.push(format!("{error}: the latencies are lower bounds"));
        }
        match self.target_rate.0 {
            None => warnings.push("closed loop: the latencies understate stalls".to_owned()),
            Some(rate) if self.records_per_second < rate as f64 * SUSTAINED => {
                warnings.push("the target rate was not sustained".to_owned());
            }
            Some(_) => {}
        }
        let lag = self.client_lag_p99_ms;
        if self.produce.as_ref().is_some_and(|produce| lag > (produce.p99_ms / 2.0).max(0.5)) {
            let lag = significant(lag);
            warnings.push(format!("the client ran {lag} ms late at p99: it needs more CPU"));
        }
        let errors = self.errors.iter();
        warnings.extend(errors.map(|(error, count)| format!("retried {count} times: {error}")));
        warnings
    }
}

/// One invocation of the command.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Run {
    /// [`Run::FORMAT`].
    pub(crate) format: u32,
    pub(crate) label: String,
    pub(crate) started_unix_ms: u64,
    pub(crate) target: Target,
    pub(crate) workload: Workload,
    /// Why the sweep ended early.
    pub(crate) error: Option<String>,
    pub(crate) steps: Vec<Step>,
}

impl Run {
    /// Changes when older programs could misread the JSON.
    pub(crate) const FORMAT: u32 = 1;
}

/// The measured cluster and topic.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Target {
    pub(crate) bootstrap_server: String,
    pub(crate) security_protocol: String,
    pub(crate) brokers: usize,
    /// The distinct versions of the partitions' leaders. Older files lack it.
    pub(crate) broker_version: Option<String>,
    pub(crate) topic: String,
    pub(crate) partitions: i32,
    pub(crate) replication_factor: usize,
}

/// At least three significant digits down to 0.1, with thousands separators.
pub fn significant(value: f64) -> String {
    let digits = match value.abs() {
        size if size == 0.0 || size >= 99.95 => 0,
        size if size >= 9.995 => 1,
        size if size >= 0.995 => 2,
        _ => 3,
    };
    let mut text = format!("{value:.digits$}");
    if value >= 999.5 {
        (1..text.len()).rev().skip(2).step_by(3).for_each(|index| text.insert(index, ','));
    }
    text
}

/// The same, or a dash.
pub fn number(value: Option<f64>) -> String {
    value.map_or("–".to_owned(), significant)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_rounded_and_grouped() {
        let texts = [0.0, 0.1234, 9.996, 999.6, 123_456.0, 1_234_567.0].map(significant);
        assert_eq!(texts, ["0", "0.123", "10.0", "1,000", "123,456", "1,234,567"]);
    }

    #[test]
    fn error_messages_are_bounded_and_all_counted() {
        let mut tally = Tally::default();
        (0..100).for_each(|error| tally.count_error(&error.to_string(), 1));
        assert_eq!(tally.errors.len(), ERROR_KINDS_MAX + 1);
        assert_eq!(tally.errors.values().sum::<u64>(), 100);
    }
}
