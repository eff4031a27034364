//! The normal case: ten applications, each with a topic, keyed and compressed records, and a group.
//!
//! A producer's first batch for a partition creates state on every replica. So all rounds are
//! intervals of one run, and the first round is always a warm-up.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use loadgen::{Compression, Interval, Keys, Rate, Step, Workload, number};

use super::session::{MEASURED_ROUNDS, Round, Session};
use super::store::Measurement;
use crate::statistics::median;
use crate::step::run_step;

/// The column with the end-to-end p99 in milliseconds.
pub(super) const P99: &str = "p99";
const PARTITIONS: u64 = 1_000;
const TOPICS: u32 = 10;
/// Kafka sustains this on two cores.
const RECORDS_PER_SECOND: u64 = 500;
/// The prefix of the normal case's topics.
pub(super) const TOPIC: &str = "normal";
/// Each consumer commits once in this time.
const ROUND_SECONDS: f64 = 5.0;
/// For the few partitions of a smoke run.
const ROUND_SECONDS_MIN: f64 = 2.0;
/// The part of the records that a server must acknowledge and deliver in time. One that falls
/// behind gets wider requests, which cost less per record.
const SUSTAINED: f64 = 0.9;
/// For the same reason, a server with a higher p99 counts as saturated, even if it keeps the rate.
const P99_MS_MAX: f64 = 250.0;

/// Runs the normal case until the server is warm, whether it sustains the rate or not.
pub(super) fn warm_up(
    session: &mut Session<'_>,
    load: Workload,
    records_per_second: u64,
) -> Result<Measurement, String> {
    Ok(run_rounds(session, load, records_per_second)?.0)
}

/// Creates the topics of the normal case unless they exist, and returns its load.
pub(super) fn prepare(session: &mut Session<'_>) -> Result<Workload, String> {
    let load = Workload {
        topics: TOPICS,
        clients_per_topic: true,
        producers: 2,
        keys: Keys::Uniform,
        compression: Compression::Lz4,
        groups: 1,
        consumers: 3,
        linger_ms: 5,
        idempotence: true,
        ..Workload::default()
    };
    let partitions = session.count(PARTITIONS / u64::from(TOPICS));
    for name in load.topic_names(TOPIC) {
        session.testbed.ensure_topic(&name, partitions as i32)?;
    }
    Ok(load)
}

/// Server CPU in microseconds per acknowledged record. Fails unless the server sustains the rate.
pub(super) fn cpu(session: &mut Session<'_>) -> Result<Measurement, String> {
    let load = prepare(session)?;
    let (measured, step) = run_rounds(session, load, RECORDS_PER_SECOND)?;
    let rounds = &step.timeline[..measured.rounds.len().min(step.timeline.len())];
    let last = rounds.iter().rev().take(MEASURED_ROUNDS);
    let p99 = median(last.filter_map(|it| it.end_to_end_p99_ms).collect());
    if !session.smoke {
        let rates = Vec::from_iter(rounds.iter().map(|it| it.records_per_second));
        let totals = (step.acknowledged, step.consumed.unwrap_or(0));
        check_sustained(RECORDS_PER_SECOND, &rates, totals, p99.unwrap_or(f64::INFINITY))?;
    }
    let table = p99.map(|it| [(P99.to_owned(), it)].into()).into_iter().collect();
    Ok(Measurement { table, ..measured })
}

fn run_rounds(
    session: &mut Session<'_>,
    load: Workload,
    records_per_second: u64,
) -> Result<(Measurement, Step), String> {
    let records_per_second = session.count(records_per_second);
    let round = Duration::from_secs_f64(session.seconds(ROUND_SECONDS).max(ROUND_SECONDS_MIN));
    let load = Workload {
        // The last round stops the load before this time.
        duration: (session.warmup_max + round * (MEASURED_ROUNDS as u32 + 2)).as_secs_f64(),
        warmup: 0.0,
        ..load
    };
    let mut cluster = session.testbed.cluster.fork();
    let (stop, (sender, intervals)) = (&AtomicBool::new(false), channel());
    let (measured, step) = thread::scope(|scope| {
        let client = scope.spawn(move || {
            let rate = Rate(Some(records_per_second));
            let mut report = |interval: &Interval| drop(sender.send(interval.clone()));
            run_step(&mut cluster, TOPIC, &load, rate, round, stop, &mut report)
        });
        let measured = measure_rounds(session, &intervals, round);
        stop.store(true, Ordering::SeqCst);
        (measured, client.join().expect("a load thread panicked"))
    });
    let step = step?;
    Ok((measured?, step))
}

/// The client drops its end of `intervals` when it fails or its duration is over.
fn measure_rounds(
    session: &mut Session<'_>,
    intervals: &Receiver<Interval>,
    round: Duration,
) -> Result<Measurement, String> {
    let mut before = session.testbed.cpu_seconds()?;
    session.rounds(|session| {
        let interval = intervals.recv().map_err(|_| "the load ended before the last round")?;
        let Interval { records_per_second, end_to_end_p99_ms, .. } = interval;
        if records_per_second <= 0.0 {
            return Err("no record was acknowledged in a round".to_owned());
        }
        let after = session.testbed.cpu_seconds()?;
        let cost = (after - before) * 1e6 / (records_per_second * round.as_secs_f64());
        before = after;
        let [rate, p99] = [Some(records_per_second), end_to_end_p99_ms].map(number);
        Ok(Round { value: cost, cost, note: format!("{rate} records/s, end-to-end p99 {p99} ms") })
    })
}

/// Takes the target in records per second, each round's rate, and the run's totals and p99.
fn check_sustained(
    target: u64,
    rates: &[f64],
    (acknowledged, consumed): (u64, u64),
    p99_ms: f64,
) -> Result<(), String> {
    let rate = rates.iter().rev().take(MEASURED_ROUNDS).sum::<f64>() / MEASURED_ROUNDS as f64;
    if rate < SUSTAINED * target as f64 {
        Err(format!("only {rate:.0} of {target} records/s were acknowledged"))
    } else if (consumed as f64) < SUSTAINED * acknowledged as f64 {
        Err(format!("only {consumed} of {acknowledged} acknowledged records were consumed"))
    } else if p99_ms > P99_MS_MAX {
        Err(format!("the server is saturated, with an end-to-end p99 of {p99_ms:.0} ms"))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_measured_rounds_and_the_consumer_must_keep_up() {
        let steady = [100.0, 4_000.0, 4_600.0, 5_000.0];
        let check =
            |rates: &[f64], consumed, p99| check_sustained(5_000, rates, (100, consumed), p99);
        assert_eq!(check(&steady, 91, 250.0), Ok(()));
        assert!(check(&steady, 89, 9.0).unwrap_err().contains("89 of 100"));
        assert!(check(&steady, 100, 251.0).unwrap_err().contains("saturated"));
        let slow = [9_000.0, 4_400.0, 4_400.0, 4_400.0];
        assert!(check(&slow, 100, 9.0).unwrap_err().contains("4400 of 5000"));
    }
}
