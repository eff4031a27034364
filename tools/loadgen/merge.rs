//! Merges the results of the processes that shared one load.

use base::CompactSort;

use crate::comparison::differing_setting;
use crate::details::combine;
use crate::latency::Distribution;
use crate::results::{Interval, Run, Step};

/// The settings in which the machines of one run may differ.
const LOCAL_SETTINGS: [&str; 7] = [
    "client_index",
    "threads",
    "bootstrap_server",
    "payload_file",
    "brokers",
    "broker_version",
    "effective_config",
];
const MISSING_LISTED_MAX: usize = 10;

/// Replaces the shares of each load by one run, at the position of the first.
///
/// # Errors
/// A share is missing, is given twice, or has other settings.
pub(crate) fn merge_shares(runs: Vec<Run>) -> Result<Vec<Run>, String> {
    let mut loads: Vec<Vec<Run>> = Vec::new();
    for run in runs {
        match loads.iter_mut().find(|shares| is_same_load(&shares[0], &run)) {
            Some(shares) => shares.push(run),
            None => loads.push(vec![run]),
        }
    }
    loads.into_iter().map(merge).collect()
}

fn is_share(run: &Run) -> bool {
    run.steps.iter().any(|step| step.details.is_share)
}

/// A default label is the machine's own list of brokers, so it does not identify a load.
fn is_same_load(left: &Run, right: &Run) -> bool {
    let identity = |run: &Run| {
        let label = Some(run.label.clone()).filter(|it| *it != run.target.bootstrap_server);
        (label, run.workload.start_at.map(f64::to_bits), run.target.topic.clone())
    };
    is_share(left) && is_share(right) && identity(left) == identity(right)
}

fn merge(mut shares: Vec<Run>) -> Result<Run, String> {
    if !is_share(&shares[0]) {
        return Ok(shares.remove(0));
    }
    shares.compact_sort_by_key(|share| u64::from(share.workload.client_index));
    // Without DescribeConfigs, only the process that created the topic knows its configs.
    let known = shares.iter().find_map(|share| share.target.topic_config.clone());
    for Run { target, .. } in &mut shares {
        if known.is_some() && target.unverified_config == known {
            target.topic_config = target.unverified_config.take();
        }
    }
    check(&shares)
        .map_err(|it| format!("cannot merge the results of {}: {it}", shares[0].label))?;
    let own_error = |share: &Run| {
        share.error.as_ref().map(|it| format!("client {}: {it}", share.workload.client_index))
    };
    let errors = Vec::from_iter(shares.iter().filter_map(own_error));
    let mut run = shares.remove(0);
    run.error = (!errors.is_empty()).then(|| errors.join("; "));
    for share in shares {
        // A rate that one process did not reach had less than its whole load.
        run.steps.truncate(share.steps.len());
        for (total, step) in run.steps.iter_mut().zip(share.steps) {
            add_step(total, step);
        }
    }
    for Step { details, .. } in &mut run.steps {
        details.is_share = false;
        // A consumer that stopped before another process had finished proves no loss.
        let last_ms = details.overrun_ms + details.clock_error_ms();
        let has_left_early = details.read_on_ms.is_some_and(|ms| ms < last_ms);
        details.verification.iter_mut().for_each(|it| it.timed_out |= has_left_early);
    }
    Ok(run)
}

/// Takes the shares in the order of their indexes.
fn check(shares: &[Run]) -> Result<(), String> {
    let (first, index) = (&shares[0], |share: &Run| share.workload.client_index);
    for pair in shares.windows(2) {
        if index(&pair[0]) == index(&pair[1]) {
            return Err(format!("client {} is given twice", index(&pair[0])));
        }
    }
    for share in shares {
        let mut steps = first.steps.iter().zip(&share.steps);
        let has_fewer = |a: &Run, b: &Run| a.error.is_none() && a.steps.len() < b.steps.len();
        let differs = steps.any(|(a, b)| a.target_rate != b.target_rate)
            || has_fewer(first, share)
            || has_fewer(share, first);
        let rate = differs.then(|| "rate".to_owned());
        if let Some(name) = differing_setting(first, share, &LOCAL_SETTINGS).or(rate) {
            return Err(format!("clients {} and {} differ in {name}", index(first), index(share)));
        }
    }
    let count = first.workload.client_count;
    let missing = (0..count).filter(|it| shares.binary_search_by_key(it, index).is_err());
    match Vec::from_iter(missing.take(MISSING_LISTED_MAX).map(|it| it.to_string())).join(", ") {
        missing if missing.is_empty() => Ok(()),
        missing => Err(format!("of {count} clients, these are missing: {missing}")),
    }
}

fn add_step(total: &mut Step, share: Step) {
    // The load lasted until its slowest process finished. Older files lack the times.
    let (own, other) = total.details.seconds.zip(share.details.seconds).unwrap_or((1.0, 1.0));
    let rate = |a: f64, b: f64| (a * own + b * other) / own.max(other);
    total.records_per_second = rate(total.records_per_second, share.records_per_second);
    total.megabytes_per_second = rate(total.megabytes_per_second, share.megabytes_per_second);
    total.requests = total.requests.saturating_add(share.requests);
    total.acknowledged = total.acknowledged.saturating_add(share.acknowledged);
    total.unacknowledged = total.unacknowledged.saturating_add(share.unacknowledged);
    combine(&mut total.consumed, &share.consumed, |a, b| a.saturating_add(*b));
    for (error, count) in share.errors {
        let sum = total.errors.entry(error).or_default();
        *sum = sum.saturating_add(count);
    }
    total.client_lag_p99_ms = total.client_lag_p99_ms.max(share.client_lag_p99_ms);
    combine(&mut total.produce, &share.produce, Distribution::plus);
    combine(&mut total.end_to_end, &share.end_to_end, Distribution::plus);
    total.details.merge(&share.details);
    let mut intervals = share.timeline.into_iter();
    total.timeline.iter_mut().zip(&mut intervals).for_each(|(sum, it)| add_interval(sum, &it));
    total.timeline.extend(intervals);
}

/// An interval has no histogram. The highest p99 of the shares is an upper bound on that of all.
fn add_interval(total: &mut Interval, share: &Interval) {
    total.records_per_second += share.records_per_second;
    total.consumed_per_second += share.consumed_per_second;
    total.errors = total.errors.saturating_add(share.errors);
    combine(&mut total.produce_p99_ms, &share.produce_p99_ms, |a, b| a.max(*b));
    combine(&mut total.end_to_end_p99_ms, &share.end_to_end_p99_ms, |a, b| a.max(*b));
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use base::Random;
    use serde_json::json;

    use super::*;
    use crate::details::{Details, Verification};
    use crate::html;
    use crate::results::Tally;
    use crate::workload::{Rate, Workload};

    /// The saved results of one of two processes, or for `None` those of the whole load.
    fn run(index: Option<u32>, micros: &[u64]) -> Run {
        let (client_index, mut tally) = (index.unwrap_or(0), Tally::default());
        let workload =
            Workload { client_index, client_count: 2, start_at: Some(9.0), ..Workload::default() };
        for &latency in micros {
            tally.produce.record(Duration::from_micros(latency));
            tally.end_to_end.record(Duration::from_micros(latency * 3 / 2));
        }
        (tally.delivered, tally.requests) = (micros.len() as u64, micros.len() as u64);
        tally.count_error("NOT_LEADER_OR_FOLLOWER", micros.len() as u64 / 10_000);
        let producers = if index.is_some() { 1 } else { 2 };
        let details = Details { is_share: index.is_some(), producers, ..Details::default() };
        let measured = Duration::ZERO..Duration::from_secs(10);
        let step = Step::new(&workload, Rate(Some(4_000)), tally, measured, Vec::new(), details);
        let target = json!({"bootstrap_server": "a:1", "security_protocol": "SSL", "brokers": 3,
            "topic": "load", "partitions": 6, "replication_factor": 3});
        let run = json!({"format": 1, "label": "A", "started_unix_ms": 0, "target": target,
            "workload": workload, "steps": [step]});
        serde_json::from_str(&run.to_string()).unwrap()
    }

    #[test]
    fn the_merged_report_equals_that_of_the_combined_samples() {
        // The shares differ in size and speed, so no average of their percentiles would do.
        let mut random = Random::new(1);
        let fast = Vec::from_iter((0..30_000).map(|_| 200 + random.below(2_000)));
        let slow =
            Vec::from_iter((0..10_000).map(|_| 1_000 << random.below(9) | random.below(999)));
        let merged = merge_shares(vec![run(Some(1), &slow), run(Some(0), &fast)]).unwrap();
        let whole = [run(None, &[fast, slow].concat())];
        assert_eq!(json!(merged), json!(whole));
        assert_eq!(html::render(&merged), html::render(&whole));
    }

    #[test]
    fn an_unreadable_topic_config_is_in_doubt_unless_one_process_has_set_it() {
        let mut shares = [0, 1].map(|index| run(Some(index), &[5]));
        shares.iter_mut().for_each(|it| it.target.unverified_config = Some("a=1".into()));
        let merged = |shares: &[Run]| {
            let run = merge_shares(shares.to_vec()).unwrap().remove(0);
            (crate::doubt::topic_warnings(&run).count(), run.target.topic_config)
        };
        assert_eq!(merged(&shares), (1, None));
        shares[1].target.topic_config = shares[1].target.unverified_config.take();
        assert_eq!(merged(&shares), (0, Some("a=1".into())));
    }

    #[test]
    fn only_a_complete_set_of_matching_shares_is_merged() {
        let outcome = |change: fn(&mut Run)| {
            let mut second = run(Some(1), &[5]);
            change(&mut second);
            match merge_shares(vec![run(Some(0), &[5]), second]) {
                Ok(runs) => format!("{} steps, {:?}", runs[0].steps.len(), runs[0].error),
                Err(error) => error,
            }
        };
        let cases: [(fn(&mut Run), _); 7] = [
            (|it| it.steps.push(it.steps[0].clone()), "differ in rate"),
            (|it| it.workload.threads = 8, "1 steps, None"),
            (|it| it.error = Some("interrupted".into()), "client 1: interrupted"),
            (|it| it.workload.client_index = 0, "client 0 is given twice"),
            (|it| it.workload.start_at = Some(10.0), "these are missing: 1"),
            (|it| it.workload.linger_ms = 1, "clients 0 and 1 differ in linger-ms"),
            (|it| it.steps[0].target_rate = Rate(None), "differ in rate"),
        ];
        for (change, expected) in cases {
            assert!(outcome(change).contains(expected), "{}", outcome(change));
        }
    }

    #[test]
    fn a_late_process_lowers_the_rate_and_its_unread_records_are_not_called_lost() {
        let mut shares = vec![run(Some(0), &[5; 1_000]), run(Some(1), &[5; 1_000])];
        shares[0].steps[0].details.read_on_ms = Some(3_000.0);
        let Step { records_per_second, details, .. } = &mut shares[1].steps[0];
        (*records_per_second, details.seconds, details.overrun_ms) = (50.0, Some(20.0), 10_000.0);
        details.verification = Some(Verification { expected: 7, ..Verification::default() });
        let merged = &merge_shares(shares).unwrap()[0].steps[0];
        assert_eq!(merged.records_per_second as u32, 100);
        assert!(merged.check_complete().unwrap_err().contains("7 lost or late"));
    }

    #[test]
    fn a_record_that_no_process_consumed_is_missing_only_after_the_merge() {
        let mut shares = vec![run(Some(0), &[5, 6]), run(Some(1), &[5, 6])];
        shares[1].steps[0].consumed = Some(1);
        assert_eq!(shares[1].steps[0].check_complete(), Ok(()));
        let error = merge_shares(shares).unwrap()[0].steps[0].check_complete().unwrap_err();
        assert!(error.starts_with("1 acknowledged records were not consumed"), "{error}");
    }
}
