//! The spikes on a step's timeline, with their causes from the brokers' flight recordings.

use std::cmp::Reverse;
use std::ops::Range;
use std::thread;
use std::time::Duration;

use base::CompactSort;
use client::Session;
use spikes::{Cause, Explanation, Query, Spike, THRESHOLD_MS};

use crate::link::CLIENT_ID;
use crate::marks::{Causes, Mark};
use crate::results::{Interval, Run, Step, significant};

/// For each step, of the recorded spikes and of those that only the client saw.
const SPIKES_MAX: usize = 20;
const PRINTED_MAX: usize = 5;
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// A node records a delay within this time of its end.
const RECORDING_LAG: Duration = Duration::from_secs(2);
/// After a spike, the client needs about this many seconds to send its backlog.
const AFTERMATH: f64 = 2.0;

/// Runs after the last step, so that it disturbs none. Without recordings, as on Kafka, the run
/// stays as it is.
pub(crate) fn add(session: &Session, run: &mut Run) {
    let ranges = || run.steps.iter().filter_map(|step| Some(query(step)?.evidence_range()));
    let Some((first, last)) = ranges().next().zip(ranges().next_back()) else { return };
    let session = &mut session.fork_with_timeout(READ_TIMEOUT).with_retry_timeout(Duration::ZERO);
    let mut collect = || {
        let all = client::recordings::collect(session, first.start..last.end, READ_TIMEOUT);
        all.ok().filter(|it| !it.nodes.is_empty())
    };
    let Some(mut recordings) = collect() else { return };
    let slow_ms = f64::from(THRESHOLD_MS) + f64::from(run.workload.linger_ms);
    let mut ending = run.steps.last().into_iter().flat_map(|it| it.timeline.iter().rev().take(2));
    if ending.any(|it| it.produce_p99_ms.is_none_or(|ms| ms >= slow_ms)) {
        thread::sleep(RECORDING_LAG);
        recordings = collect().unwrap_or(recordings);
    }
    let client_id = session.settings().client_id().unwrap_or(CLIENT_ID);
    for step in &mut run.steps {
        let Some(query) = query(step) else { continue };
        let mut causes = Causes::new(spikes::explain(&recordings, &query), &query);
        // A spike that the list omits also accounts for a delay.
        let all = spikes::explain(&recordings, &Query { spikes_max: usize::MAX, ..query.clone() });
        causes.add_unrecorded(&step.timeline, slow_ms, &explained(&all.spikes, &query, client_id));
        step.details.causes = Some(causes);
    }
}

/// The worst spikes of a step, as lines for the terminal.
pub(crate) fn lines(step: &Step) -> Vec<String> {
    let mut marks = Vec::from_iter(step.details.causes.iter().flat_map(|it| &it.spikes));
    let omitted = marks.len().saturating_sub(PRINTED_MAX);
    marks.compact_sort_by_key(|it| Reverse(it.delay_ms.unwrap_or(spikes::UNMEASURED_DELAY_MS)));
    marks.truncate(PRINTED_MAX);
    marks.compact_sort_by(|one, other| one.from_seconds.total_cmp(&other.from_seconds));
    let rest = (omitted > 0).then(|| format!("further spikes in --json and --html: {omitted}"));
    marks.into_iter().map(Mark::to_string).chain(rest).collect()
}

fn query(step: &Step) -> Option<Query> {
    let [start, end] = step.details.measured_unix_ms?;
    Some(Query { range: start..end, threshold_ms: THRESHOLD_MS, spikes_max: SPIKES_MAX })
}

fn seconds(query: &Query, unix_ms: i64) -> f64 {
    unix_ms.saturating_sub(query.range.start).max(0) as f64 / 1e3
}

/// The seconds in which the spikes can have delayed this client.
fn explained(spikes: &[Spike], query: &Query, client_id: &str) -> Vec<Range<f64>> {
    let relevant = spikes.iter().filter(|it| {
        !matches!(it.cause, Cause::Quota | Cause::SlowClient)
            || it.client_id.as_deref() == Some(client_id)
    });
    relevant.map(|it| seconds(query, it.start_ms)..seconds(query, it.end_ms) + AFTERMATH).collect()
}

impl Causes {
    fn new(Explanation { spikes, omitted, gaps }: Explanation, query: &Query) -> Self {
        let marks = spikes.into_iter().map(|it| Mark {
            from_seconds: seconds(query, it.start_ms),
            to_seconds: seconds(query, it.end_ms),
            delay_ms: it.delay_ms,
            cause: it.cause.name().to_owned(),
            node: Some(it.node),
            explanation: it.sentence,
        });
        let rest = (omitted > 0).then(|| format!("The list omits the {omitted} mildest spikes."));
        let gaps = gaps.into_iter().map(|it| it.sentence).chain(rest).collect();
        Self { spikes: marks.collect(), gaps }
    }

    /// Marks the slow intervals that no recorded spike accounts for.
    fn add_unrecorded(&mut self, timeline: &[Interval], slow_ms: f64, explained: &[Range<f64>]) {
        let length = timeline.first().map_or(0.0, |it| it.seconds);
        let mut periods = Vec::<(f64, f64, f64)>::new();
        for interval in timeline {
            let Some(ms) = interval.produce_p99_ms.filter(|ms| *ms >= slow_ms) else { continue };
            let (from, to) = ((interval.seconds - length - ms / 1e3).max(0.0), interval.seconds);
            if explained.iter().any(|it| it.start <= to && from <= it.end) {
                continue;
            }
            match periods.last_mut().filter(|last| from <= last.1) {
                Some(last) => *last = (last.0, to, last.2.max(ms)),
                None => periods.push((from, to, ms)),
            }
        }
        periods.compact_sort_by(|one, other| other.2.total_cmp(&one.2));
        self.spikes.extend(periods.into_iter().take(SPIKES_MAX).map(|(from, to, ms)| Mark {
            from_seconds: from,
            to_seconds: to,
            delay_ms: Some(ms as u32),
            cause: Cause::Unknown.name().to_owned(),
            node: None,
            explanation: format!(
                "The produce p99 reached {} ms, and the recordings do not show why.",
                significant(ms)
            ),
        }));
        self.spikes.compact_sort_by(|one, other| one.from_seconds.total_cmp(&other.from_seconds));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::Tally;

    #[test]
    fn slow_intervals_without_a_recorded_cause_are_marked_as_unknown() {
        let spike = Spike {
            start_ms: 51_200,
            end_ms: 52_000,
            delay_ms: Some(800),
            cause: Cause::SlowDisk,
            node: 3,
            client_id: None,
            sentence: "It synced.".to_owned(),
        };
        let query = Query { range: 50_000..60_000, threshold_ms: 100, spikes_max: 1 };
        for (cause, id, count) in [
            (Cause::Quota, "other", 0),
            (Cause::SlowClient, "other", 0),
            (Cause::Quota, "own", 1),
            (Cause::Flood, "other", 1),
        ] {
            let spike = Spike { cause, client_id: Some(id.to_owned()), ..spike.clone() };
            assert_eq!(explained(&[spike], &query, "own").len(), count, "{cause:?} of {id}");
        }
        let explained = explained(std::slice::from_ref(&spike), &query, "own");
        let mut causes =
            Causes::new(Explanation { spikes: vec![spike], ..Default::default() }, &query);
        let p99s = [5.0, 800.0, 300.0, 5.0, 5.0, 99.0, 5.0, 200.0, 400.0, 5.0].into_iter();
        let timeline = Vec::from_iter(p99s.enumerate().map(|(index, ms)| Interval {
            produce_p99_ms: Some(ms),
            ..Interval::new(&Tally::default(), index, Duration::from_secs(1), None)
        }));
        causes.add_unrecorded(&timeline, 100.0, &explained);
        let expected = [
            "spike at 1.2 s (slow_disk): It synced.",
            "spike at 6.8 s (unknown): The produce p99 reached 400 ms, and the recordings do not \
             show why.",
        ];
        assert_eq!(Vec::from_iter(causes.spikes.iter().map(Mark::to_string)), expected);
    }
}
