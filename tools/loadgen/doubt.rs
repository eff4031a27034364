//! Warnings, and the reasons for which a figure may describe something other than the cluster.

use crate::results::{Run, Step, significant};

/// A shorter stall of the client is left to the warning about its timers.
const STALL_MS_MIN: f64 = 50.0;
/// A clock error below this part of the median latency does not spoil a comparison.
const CLOCK_ERROR_MAX: f64 = 0.1;

/// Why a comparison draws no conclusion from a figure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Doubt {
    Quota,
    Clocks,
    Client,
    Incomplete,
}

impl Doubt {
    pub(crate) fn of_step(step: &Step) -> Option<Self> {
        Self::of_conditions(step).or(step.check_complete().is_err().then_some(Self::Incomplete))
    }

    /// The lowest trial above the rate that a search found shows what limited it.
    pub(crate) fn of_search(run: &Run) -> Option<Self> {
        let found = run.sustainable?.records_per_second;
        let failed = run.steps.iter().filter(|step| step.target_rate.0 > found);
        match run.error {
            Some(_) => Some(Self::Incomplete),
            None => Self::of_conditions(failed.min_by_key(|step| step.target_rate.0)?),
        }
    }

    /// For a row of a table.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Quota => "limited by a quota",
            Self::Clocks => "clocks disagree",
            Self::Client => "limited by the client",
            Self::Incomplete => "incomplete",
        }
    }

    pub(crate) fn verdict(self) -> &'static str {
        match self {
            Self::Quota => "A quota throttled the clients, so this is inconclusive.",
            Self::Clocks => "The clients' clocks disagree, so this is inconclusive.",
            Self::Client => "The client was the bottleneck, so this is inconclusive.",
            Self::Incomplete => "A run is incomplete, so this is inconclusive.",
        }
    }

    fn of_conditions(step: &Step) -> Option<Self> {
        let (details, latency) =
            (&step.details, step.end_to_end.as_ref().or(step.produce.as_ref()));
        let (p50_ms, p99_ms) = latency.map_or((0.0, 0.0), |it| (it.p50_ms, it.p99_ms));
        // A stall reaches the p99 if it delays a hundredth of the records.
        let hundredth_ms = details.seconds.unwrap_or(0.0) * 10.0;
        let stall_ms_max = STALL_MS_MIN.max(hundredth_ms).max(p99_ms / 2.0);
        if details.throttled_responses > 0 {
            Some(Self::Quota)
        } else if details.clock_error_ms() > p50_ms * CLOCK_ERROR_MAX {
            Some(Self::Clocks)
        } else {
            let has_stalled = details.client_stall.is_some_and(|it| it.ms > stall_ms_max);
            (has_stalled || step.client_was_bottleneck()).then_some(Self::Client)
        }
    }
}

impl Step {
    /// What a reader must know to interpret the latencies.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = condition_warnings(self);
        if self.details.failure.is_some() {
            warnings.push("an error ended the measurement".to_owned());
        }
        if let Err(error) = self.check_acknowledged().and(self.check_consumed()) {
            warnings.push(format!("{error}: the latencies are lower bounds"));
        }
        warnings.extend(self.check_verified().err());
        if self.target_rate.0.is_none() {
            warnings.push("closed loop: the latencies understate stalls".to_owned());
        } else if self.missed_its_rate() {
            warnings.push("the target rate was not sustained".to_owned());
        } else if self.details.overrun_max_ms.is_some_and(|max| self.details.overrun_ms > max) {
            let ms = significant(self.details.overrun_ms);
            warnings.push(format!("a backlog of {ms} ms remained at the end"));
        }
        if self.client_ran_late() {
            let lag = significant(self.client_lag_p99_ms);
            warnings.push(format!("the client ran {lag} ms late at p99: it needs more CPU"));
        } else if self.client_was_bottleneck() {
            let percent = self.details.client_busy * 100.0;
            warnings
                .push(format!("a thread of the client was {percent:.0}% busy: it needs more CPU"));
        }
        if self.details.is_steady == Some(false) {
            warnings.push("the latency was not steady at the end of the warm-up".to_owned());
        }
        if self.details.backlog.as_ref().is_some_and(|it| it.drain_seconds.is_none()) {
            warnings.push("the backlog was not drained while the producers ran".to_owned());
        }
        if self.details.rebalances > 0 {
            warnings
                .push(format!("members of groups rebalanced {} times", self.details.rebalances));
        }
        let errors = self.errors.iter();
        warnings.extend(errors.map(|(error, count)| format!("retried {count} times: {error}")));
        warnings
    }
}

/// Warnings about the conditions under which a step ran.
fn condition_warnings(step: &Step) -> Vec<String> {
    let (details, mut warnings) = (&step.details, Vec::new());
    if let count @ 1.. = details.throttled_responses {
        let ms = significant(details.throttle_max_ms.into());
        warnings.push(format!("a quota throttled {count} requests, by up to {ms} ms"));
    }
    if details.clock_error_ms() > 0.0 {
        warnings.push(format!(
            "the clients' clocks differ by at least {} ms, which shifts their schedules and \
             falsifies the end-to-end latency",
            significant(details.clock_error_ms())
        ));
    }
    let max_ms = step.produce.as_ref().map_or(0.0, |it| it.max_ms);
    if let Some(it) = details.client_stall.filter(|it| it.ms > STALL_MS_MIN.max(max_ms / 2.0)) {
        let (ms, at) = (significant(it.ms), it.at_seconds);
        warnings
            .push(format!("the client stalled for {ms} ms at {at:.1} s, which counts as latency"));
    }
    if let count @ 1.. = details.under_replicated {
        warnings.push(format!("up to {count} partitions were under-replicated"));
    }
    warnings
}

/// Warnings about the topics of a run.
pub(crate) fn topic_warnings(run: &Run) -> impl Iterator<Item = String> {
    let differing = run.target.differing_topics.map(|count| {
        format!("The settings describe the first topic, and {count} of the others differ from it")
    });
    let is_compacted =
        run.target.effective_config.as_ref().is_some_and(|it| it.contains("compact"));
    let compacted = (is_compacted && run.workload.consumers > 0)
        .then(|| "Records that compaction removes before they are read count as lost".to_owned());
    let unverified = run.target.unverified_config.as_ref().map(|configs| {
        format!("The existing topic may lack {configs}; checking that needs DescribeConfigs")
    });
    differing.into_iter().chain(compacted).chain(unverified)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::clock::ClockOffset;
    use crate::details::{Details, Stall};
    use crate::results::Tally;
    use crate::workload::{Rate, Workload};

    fn clock(controller: i32, low_ms: f64) -> Option<ClockOffset> {
        Some(ClockOffset { controller, low_ms, high_ms: low_ms + 2.0 })
    }

    fn stall(ms: f64) -> Option<Stall> {
        Some(Stall { ms, at_seconds: 3.0 })
    }

    #[test]
    fn what_distorts_one_part_of_a_step_is_reported_for_the_whole() {
        use Doubt::{Client, Clocks, Incomplete, Quota};
        let cases: [(fn(&mut Details), _, _); 12] = [
            (|it| it.throttled_responses = 2, Some(Quota), "a quota throttled 2 requests"),
            (|it| it.early_ms = 500.0, Some(Clocks), "at least 500 ms"),
            (|it| it.clock = clock(1, 502.0), Some(Clocks), "at least 500 ms"),
            (|it| it.clock = clock(1, -502.0), Some(Clocks), "at least 500 ms"),
            (|it| it.clock = clock(1, 1.0), None, ""),
            (|it| it.clock = clock(2, 502.0), None, ""),
            (|it| it.client_stall = stall(900.0), Some(Client), "stalled for 900 ms at 3.0 s"),
            (|it| it.client_stall = stall(60.0), None, "stalled for 60.0 ms"),
            (|it| it.under_replicated = 3, None, "3 partitions were under-replicated"),
            (|it| (it.overrun_ms, it.overrun_max_ms) = (900.0, Some(200.0)), None, "a backlog"),
            (|it| it.open_transactions = 1, Some(Incomplete), "not committed"),
            (|it| it.failure = Some("cause".into()), Some(Incomplete), "an error ended"),
        ];
        for (change, doubt, warning) in cases {
            let (mut other, mut tally) = (Details::default(), Tally::default());
            change(&mut other);
            let mut details = Details { clock: clock(1, 0.0), ..Details::default() };
            details.merge(&other);
            tally.delivered = 1_000;
            tally.produce.record_many(Duration::from_millis(1), 1_000);
            tally.end_to_end = tally.produce.clone();
            let (workload, measured) =
                (Workload::default(), Duration::ZERO..Duration::from_secs(10));
            let step = Step::new(&workload, Rate(Some(100)), tally, measured, Vec::new(), details);
            let text = step.warnings().join("; ");
            assert!(text.contains(warning) && text.is_empty() == warning.is_empty(), "{text}");
            assert_eq!(Doubt::of_step(&step), doubt, "{text}");
        }
    }
}
