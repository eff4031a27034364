//! Loads of `corelane bench` with keys, consumer groups, backlogs and transactions.

use loadgen::{Keys, Rate, Step, Workload, significant};

use super::session::{MEASURED_ROUNDS, Round, Session};
use super::store::Measurement;
use crate::statistics::median;

/// The column with the servers' CPU in microseconds per produced record.
pub(super) const CPU: &str = "CPU";
const RECORDS_PER_SECOND: u64 = 5_000;
const BACKLOG_BYTES: u64 = 20_000_000;

/// The end-to-end p99 in milliseconds of three groups that read skewed keys from ten topics.
pub(super) fn fan_out(session: &mut Session<'_>) -> Result<Measurement, String> {
    let load = Workload { topics: 10, keys: Keys::Zipf, groups: 3, consumers: 2, ..base(session) };
    measure(session, "fan-out", 6, &load, end_to_end_p99)
}

/// The records per second at which a group catches up from the page cache, beside its producers.
pub(super) fn drain(session: &mut Session<'_>) -> Result<Measurement, String> {
    let backlog = Some(session.count(BACKLOG_BYTES));
    // With a thread for each client, the consumer shares its own with no producer.
    let load = Workload { backlog, duration: 0.5, record_size: 1_000, threads: 5, ..base(session) };
    measure(session, "drain", 12, &load, |step| {
        step.details.backlog.as_ref()?.drain_records_per_second
    })
}

/// The end-to-end p99 in milliseconds of producers that commit every 100 ms.
pub(super) fn transactions(session: &mut Session<'_>) -> Result<Measurement, String> {
    let load = Workload { transaction_ms: Some(100), keys: Keys::Uniform, ..base(session) };
    measure(session, "transactional", 12, &load, end_to_end_p99)
}

fn base(session: &Session<'_>) -> Workload {
    Workload {
        duration: session.seconds(4.0),
        warmup: 0.3,
        producers: 4,
        record_size: 200,
        linger_ms: 5,
        idempotence: true,
        groups: 1,
        verify: true,
        ..Workload::default()
    }
}

fn end_to_end_p99(step: &Step) -> Option<f64> {
    Some(step.end_to_end.as_ref()?.p99_ms)
}

/// Runs the rounds on new topics, each with this many partitions, and then deletes them.
fn measure(
    session: &mut Session<'_>,
    topic: &str,
    partitions: i32,
    load: &Workload,
    figure: fn(&Step) -> Option<f64>,
) -> Result<Measurement, String> {
    let (names, mut costs) = (load.topic_names(topic), Vec::new());
    for name in &names {
        session.testbed.create_topic(name, partitions, &[])?;
    }
    let measured = session.rounds(|Session { testbed, .. }| {
        let before = testbed.cpu_seconds()?;
        let step = testbed.step(topic, load, Rate(Some(RECORDS_PER_SECOND)))?;
        let records = step.acknowledged as f64 + load.warmup * RECORDS_PER_SECOND as f64;
        let cost = (testbed.cpu_seconds()? - before) * 1e6 / records;
        costs.push(cost);
        let value = figure(&step).ok_or("the consumers did not keep up")?;
        Ok(Round { value, cost, note: format!("{} µs/record", significant(cost)) })
    })?;
    names.iter().try_for_each(|name| session.testbed.delete_topic(name))?;
    let cost = median(costs.into_iter().rev().take(MEASURED_ROUNDS).collect());
    let table = cost.map(|it| [(CPU.to_owned(), it)].into()).into_iter().collect();
    Ok(Measurement { table, ..measured })
}
