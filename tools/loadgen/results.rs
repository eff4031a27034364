//! Measured results. The serialized types are the JSON output.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::details::{Backlog, Details, Pause};
use crate::latency::{Distribution, Latencies};
use crate::search::overrun_max_ms;
use crate::workload::{Rate, Workload};

/// Distinct error messages that are counted separately.
const ERROR_KINDS_MAX: usize = 32;
/// The part of the target rate below which a step counts as overloaded.
const SUSTAINED: f64 = 0.95;
/// The part of its time from which a thread of the client counts as saturated.
const BUSY_MAX: f64 = 0.9;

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
    /// Records consumed after the warm-up, whenever they were scheduled.
    pub(crate) fetched: u64,
    pub(crate) last_acknowledged: Duration,
    pub(crate) errors: BTreeMap<String, u64>,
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
        self.fetched += other.fetched;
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
    /// Consumed records, over all groups.
    #[serde(default)]
    pub consumed_per_second: f64,
    /// Acknowledged records that a group has yet to consume, on average. `None` without
    /// consumers, and for one of several processes.
    pub backlog: Option<u64>,
}

impl Interval {
    pub(crate) fn new(tally: &Tally, index: usize, length: Duration, backlog: Option<u64>) -> Self {
        let p99 = |all: &Latencies| (all.count() > 0).then(|| all.percentile_ms(99.0));
        Self {
            seconds: (index + 1) as f64 * length.as_secs_f64(),
            records_per_second: tally.delivered as f64 / length.as_secs_f64(),
            produce_p99_ms: p99(&tally.produce),
            end_to_end_p99_ms: p99(&tally.end_to_end),
            errors: tally.errors.values().sum(),
            consumed_per_second: tally.fetched as f64 / length.as_secs_f64(),
            backlog,
        }
    }
}

/// The result at one rate. Record counts cover what was scheduled after the warm-up.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Step {
    /// The scheduled rate.
    pub target_rate: Rate,
    /// The achieved rate, up to the last acknowledgement.
    pub records_per_second: f64,
    /// The achieved rate in 10⁶ bytes of record values.
    pub megabytes_per_second: f64,
    /// Produce requests, including retries.
    pub requests: u64,
    /// Acknowledged records.
    pub acknowledged: u64,
    /// Records without an acknowledgement at the timeout. The latencies include their wait so far.
    pub unacknowledged: u64,
    /// Consumed records over all groups, with duplicates from retries. `None` without consumers.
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
    /// The rest.
    #[serde(flatten)]
    pub details: Details,
}

impl Step {
    pub(crate) fn new(
        workload: &Workload,
        target_rate: Rate,
        tally: Tally,
        measured: Range<Duration>,
        timeline: Vec<Interval>,
        details: Details,
    ) -> Self {
        let elapsed = measured.end.max(tally.last_acknowledged).saturating_sub(measured.start);
        let seconds = elapsed.as_secs_f64().max(1e-3);
        let records_per_second = tally.delivered as f64 / seconds;
        let linger = Duration::from_millis(workload.linger_ms.into());
        let lingering =
            tally.last_acknowledged.saturating_sub(measured.end).min(linger).as_secs_f64()
                / seconds;
        let consumed = (workload.consumers > 0).then(|| tally.end_to_end.count());
        let with_abandoned = |mut latencies: Latencies| {
            latencies.merge(&tally.abandoned);
            Distribution::of(latencies)
        };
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
            produce: with_abandoned(tally.produce),
            end_to_end: consumed.and(with_abandoned(tally.end_to_end)),
            timeline,
            details: Details { seconds: Some(seconds), lingering, ..details },
        }
    }

    /// Fails unless every record was acknowledged and consumed, and passed any verification.
    pub fn check_complete(&self) -> Result<(), String> {
        self.details.failure.clone().map_or(Ok(()), Err)?;
        self.check_acknowledged().and(self.check_verified()).and(self.check_consumed())
    }

    /// Whether the client, and not the cluster, may have limited the rate or caused the latency.
    pub fn client_was_bottleneck(&self) -> bool {
        self.client_ran_late() || self.details.client_busy > BUSY_MAX
    }

    /// Fails unless the cluster kept up with the rate, within the workload's bound on the p99.
    pub(crate) fn check_sustained(&self, workload: &Workload) -> Result<(), String> {
        let latencies = || self.produce.iter().chain(&self.end_to_end);
        // Older files have only the latencies after the warm-up.
        let fastest = latencies().map(|it| it.histogram.percentile_ms(1.0)).fold(0.0, f64::max);
        let overrun_max_ms =
            self.details.overrun_max_ms.unwrap_or(overrun_max_ms(workload, fastest));
        self.check_complete()?;
        let p99_ms = latencies().map(|it| it.p99_ms).fold(0.0, f64::max);
        if self.missed_its_rate() {
            Err(format!("only {} records/s were reached", significant(self.records_per_second)))
        } else if self.details.overrun_ms > overrun_max_ms {
            Err(format!("a backlog of {} ms remained", significant(self.details.overrun_ms)))
        } else if workload.p99_ms.is_some_and(|bound| p99_ms > bound) {
            Err(format!("a p99 of {} ms exceeds --p99-ms", significant(p99_ms)))
        } else {
            Ok(())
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

    /// The results of the optional parts of the workload, as text.
    pub fn notes(&self) -> Vec<String> {
        let (details, mut notes) = (&self.details, Vec::new());
        if let (Some(true), Some(seconds)) = (details.is_steady, details.warmup_seconds) {
            notes.push(format!(
                "the latency was steady after {} s of warm-up",
                significant(seconds)
            ));
        }
        notes.extend(details.backlog.as_ref().and_then(drain_note));
        if let Some(commit) = &details.commit {
            let [p50, p99] = [commit.p50_ms, commit.p99_ms].map(significant);
            let count = commit.histogram.count();
            notes.push(format!(
                "{count} transactions; a commit took {p50} ms at p50 and {p99} ms at p99"
            ));
        }
        if let Some(verification) = details.verification {
            if details.failure.is_some() {
                // The log may have lost records that the consumers had read already.
                notes.push("the error leaves the verification incomplete".to_owned());
            } else if details.is_share {
                notes.push("only the merged results show whether a record was lost".to_owned());
            } else if self.unacknowledged > 0 {
                // One of them that arrived would hide a lost record in the counts.
                notes.push("unacknowledged records leave the verification incomplete".to_owned());
            } else if self.check_verified().is_ok() {
                let count = verification.expected / u64::from(details.fan_out.max(1));
                notes.push(format!("all {count} acknowledged records arrived once and in order"));
            }
            let bound = if verification.timed_out { "at least " } else { "" };
            for (what, pause) in [
                ("acknowledgements", &details.produce_pause),
                ("deliveries", &details.consume_pause),
            ] {
                notes.extend(pause.iter().map(|Pause { ms, at_seconds, partition }| {
                    let ms = significant(*ms);
                    let place = format!("in {partition} at {at_seconds:.1} s");
                    format!("the longest pause of {what} was {bound}{ms} ms, {place}")
                }));
            }
        }
        notes
    }

    pub(crate) fn check_acknowledged(&self) -> Result<(), String> {
        match (self.unacknowledged, self.acknowledged) {
            (0, 0) => Err("no record was measured".to_owned()),
            (0, _) => match self.details.open_transactions {
                0 => Ok(()),
                count => Err(format!("{count} transactions were not committed in time")),
            },
            (count, _) => Err(format!("{count} records were not acknowledged in time")),
        }
    }

    pub(crate) fn check_consumed(&self) -> Result<(), String> {
        let expected = self.acknowledged.saturating_mul(self.details.fan_out.max(1).into());
        match self.consumed.filter(|_| !self.details.is_share).map(|it| expected.saturating_sub(it))
        {
            None | Some(0) => Ok(()),
            Some(count) => Err(format!("{count} acknowledged records were not consumed in time")),
        }
    }

    pub(crate) fn check_verified(&self) -> Result<(), String> {
        let Some(it) = self.details.verification else { return Ok(()) };
        let fate = if it.timed_out { "lost or late" } else { "lost" };
        match (if self.details.is_share { 0 } else { it.lost() }, it.duplicated, it.reordered) {
            (0, 0, 0) => Ok(()),
            (lost, duplicated, reordered) => Err(format!(
                "verification failed: {lost} {fate}, {duplicated} duplicated, {reordered} reordered"
            )),
        }
    }

    pub(crate) fn missed_its_rate(&self) -> bool {
        let rate = self.target_rate.0.filter(|_| !self.details.is_share);
        let part = SUSTAINED * (1.0 - self.details.lingering);
        rate.is_some_and(|rate| self.records_per_second < rate as f64 * part)
    }

    pub(crate) fn client_ran_late(&self) -> bool {
        let lag = self.client_lag_p99_ms;
        self.produce.as_ref().is_some_and(|produce| lag > (produce.p99_ms / 2.0).max(0.5))
    }
}

fn drain_note(backlog: &Backlog) -> Option<String> {
    let figures =
        [backlog.build_seconds, backlog.drain_seconds?, backlog.drain_records_per_second?];
    let ([build, drain, rate], records) = (figures.map(significant), backlog.records);
    let p99 = number(backlog.produce_while_draining.as_ref().map(|it| it.p99_ms));
    Some(format!(
        "a backlog of {records} records was built in {build} s and drained in {drain} s, at {rate} \
         records/s and a produce p99 of {p99} ms"
    ))
}

/// One invocation of the command.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Run {
    /// [`Run::FORMAT`].
    pub(crate) format: u32,
    pub(crate) label: String,
    pub(crate) started_unix_ms: u64,
    pub(crate) target: Target,
    pub(crate) workload: Workload,
    /// Why the sweep ended early.
    pub(crate) error: Option<String>,
    /// With `--find-rate`, the trials in the order in which they ran.
    pub(crate) steps: Vec<Step>,
    pub(crate) sustainable: Option<Sustainable>,
}

/// The result of `--find-rate`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Sustainable {
    /// The bound on the p99, if there was one.
    pub(crate) p99_ms: Option<f64>,
    /// The highest rate that was sustained, if any was.
    pub(crate) records_per_second: Option<u64>,
}

impl Run {
    /// Changes when older programs could misread the JSON.
    pub(crate) const FORMAT: u32 = 1;
}

/// The measured cluster and topic.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Target {
    pub(crate) bootstrap_server: String,
    pub(crate) security_protocol: String,
    pub(crate) brokers: usize,
    /// The distinct versions of the partitions' leaders. Older files lack it.
    pub(crate) broker_version: Option<String>,
    /// With several topics, the start of their names.
    pub(crate) topic: String,
    #[serde(default = "one")]
    pub(crate) topics: u32,
    /// Of the first topic.
    pub(crate) partitions: i32,
    pub(crate) replication_factor: usize,
    /// The configs that are set on the first topic.
    pub(crate) topic_config: Option<String>,
    /// The `--topic-config` of an existing topic whose configs could not be read.
    pub(crate) unverified_config: Option<String>,
    /// Its most influential configs, with the broker's defaults. `None` if they are unknown.
    pub(crate) effective_config: Option<String>,
    /// How many topics differ from the first in partitions, replicas or configs, if any do.
    pub(crate) differing_topics: Option<usize>,
    /// The names of the workload and driver files.
    pub(crate) omb_files: Option<String>,
}

fn one() -> u32 {
    1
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

/// Formats a number with [`significant`], and a missing one as a dash.
pub fn number(value: Option<f64>) -> String {
    value.map_or("–".to_owned(), significant)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::details::Verification;

    #[test]
    fn numbers_are_rounded_and_grouped() {
        let texts = [0.0, 0.1234, 9.996, 999.6, 123_456.0, 1_234_567.0].map(significant);
        assert_eq!(texts, ["0", "0.123", "10.0", "1,000", "123,456", "1,234,567"]);
    }

    #[test]
    fn a_rate_is_sustained_if_no_backlog_grows_and_the_p99_holds() {
        // 10 s at 100 records/s, of which 2% take 50 ms and the rest 1 ms.
        let is_sustained = |p99_ms, overrun_ms, consumed: u64| {
            let (workload, mut tally) =
                (Workload { p99_ms, ..Workload::default() }, Tally::default());
            tally.delivered = 1_000;
            tally.produce.record_many(Duration::from_millis(1), 1_000);
            tally.end_to_end.record_many(Duration::from_millis(1), consumed - 20);
            tally.end_to_end.record_many(Duration::from_millis(50), 20);
            let (measured, details) = (
                Duration::ZERO..Duration::from_secs(10),
                Details { overrun_ms, ..Details::default() },
            );
            Step::new(&workload, Rate(Some(100)), tally, measured, Vec::new(), details)
                .check_sustained(&workload)
                .is_ok()
        };
        assert!(is_sustained(None, 50.0, 1_000) && is_sustained(Some(51.0), 50.0, 1_000));
        assert!(!is_sustained(Some(49.0), 50.0, 1_000), "the end-to-end p99 is too high");
        assert!(!is_sustained(None, 300.0, 1_000), "the consumers have fallen behind");
        assert!(!is_sustained(None, 50.0, 999), "a record is missing");
    }

    #[test]
    fn a_backlog_that_delays_every_measured_record_is_not_sustained() {
        let (workload, mut tally) = (Workload::default(), Tally::default());
        tally.delivered = 1_000;
        tally.produce.record_many(Duration::from_millis(1), 1_000);
        tally.end_to_end.record_many(Duration::from_secs(8), 1_000);
        let details =
            Details { overrun_ms: 8e3, overrun_max_ms: Some(202.0), ..Details::default() };
        let measured = Duration::ZERO..Duration::from_secs(10);
        let step = Step::new(&workload, Rate(Some(100)), tally, measured, Vec::new(), details);
        assert_eq!(step.check_sustained(&workload), Err("a backlog of 8,000 ms remained".into()));
    }

    #[test]
    fn the_linger_of_the_last_batch_does_not_miss_the_rate() {
        for (linger_ms, is_missed) in [(1_000, false), (100, true)] {
            let workload = Workload { linger_ms, ..Workload::default() };
            let [end, last_acknowledged] = [2, 3].map(Duration::from_secs);
            let tally = Tally { delivered: 200, last_acknowledged, ..Tally::default() };
            let (start, timeline, details) = Default::default();
            let step = Step::new(&workload, Rate(Some(100)), tally, start..end, timeline, details);
            assert_eq!(step.missed_its_rate(), is_missed);
        }
    }

    #[test]
    fn a_verification_claims_only_what_it_saw() {
        for (received, unacknowledged, timed_out, is_damage, verdict) in [
            (9, 0, false, false, "all 9 acknowledged records arrived"),
            (8, 0, false, true, "1 lost, 0 duplicated"),
            (8, 0, true, false, "1 lost or late, 0 duplicated"),
            (9, 1, true, false, "leave the verification incomplete"),
        ] {
            let it = Verification { expected: 9, received, timed_out, ..Verification::default() };
            let details = Details { verification: Some(it), ..Details::default() };
            let (workload, tally, measured, timeline) = Default::default();
            let step = Step::new(&workload, Rate(None), tally, measured, timeline, details);
            let step = Step { unacknowledged, ..step };
            let text = [step.notes(), step.warnings()].concat().join("; ");
            assert!(text.contains(verdict) && it.proves_damage() == is_damage, "{text}");
            assert_eq!(text.contains("arrived once"), verdict.starts_with("all"), "{text}");
        }
    }

    #[test]
    fn error_messages_are_bounded_and_all_counted() {
        let mut tally = Tally::default();
        (0..100).for_each(|error| tally.count_error(&error.to_string(), 1));
        assert_eq!(tally.errors.len(), ERROR_KINDS_MAX + 1);
        assert_eq!(tally.errors.values().sum::<u64>(), 100);
    }
}
