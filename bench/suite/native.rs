//! Loads from the project's own clients.

use std::time::Duration;

use admin_client::ClientAdmin;
use client::Client;
use loadgen::{Rate, Workload, significant};

use super::session::{MEASURED_ROUNDS, Round, Session};
use super::store::Measurement;
use super::testbed::Testbed;
use crate::load::{Load, Outcome};
use crate::prebuilt::{KEYED, ProduceLoad};
use crate::statistics::median;
use crate::work::Produce;

const ROUND_SECONDS: f64 = 2.0;
/// The column of the produce p99.
pub(super) const P99: &str = "p99";

/// Runs `corelane bench` on 12 partitions at full speed, until the server is warm.
pub(super) fn warm_up(session: &mut Session<'_>) -> Result<Measurement, String> {
    let duration = session.seconds(ROUND_SECONDS);
    let load = Workload { duration, warmup: 0.3, producers: 4, linger_ms: 5, ..Default::default() };
    session.rounds(|Session { testbed, .. }| {
        let topic = testbed.topic(12)?;
        let before = testbed.cpu_seconds()?;
        let step = testbed.step(&topic.name, &load, Rate(None))?;
        let cost = (testbed.cpu_seconds()? - before) / step.acknowledged as f64;
        Ok(Round { value: step.megabytes_per_second, cost, note: "warm-up, MB/s".to_owned() })
    })
}

/// The produce p50 in milliseconds at 400 records/s without a linger, and the p99 as a column.
/// Both servers commit one such request of a connection at a time, so fewer producers would queue.
pub(super) fn paced(session: &mut Session<'_>) -> Result<Measurement, String> {
    let (duration, warmup) = (session.seconds(4.0), 0.3);
    let load = Workload {
        duration,
        warmup,
        producers: 16,
        linger_ms: 0,
        consumers: 0,
        ..Default::default()
    };
    let mut p99s = Vec::new();
    let measured = session.rounds(|Session { testbed, .. }| {
        let (topic, before) = (testbed.topic(12)?.name, testbed.cpu_seconds()?);
        let step = testbed.step(&topic, &load, Rate(Some(400)))?;
        let latency = step.produce.ok_or("nothing was acknowledged")?;
        p99s.push(latency.p99_ms);
        let (cost, note) =
            (testbed.cpu_seconds()? - before, format!("p99 {} ms", significant(latency.p99_ms)));
        Ok(Round { value: latency.p50_ms, cost, note })
    })?;
    let p99 = median(p99s.into_iter().rev().take(MEASURED_ROUNDS).collect());
    let table = p99.map(|it| [(P99.to_owned(), it)].into()).into_iter().collect();
    Ok(Measurement { table, ..measured })
}

/// Requests per CPU second with 500 keyed producers.
pub(super) fn keyed(session: &mut Session<'_>) -> Result<Measurement, String> {
    let seconds = session.seconds(ROUND_SECONDS);
    session.rounds(|session| {
        let (outcome, cost) = produce(session.testbed, &KEYED, seconds)?;
        let note = format!("{} requests/s", significant(outcome.requests_per_second()));
        Ok(Round { value: 1.0 / cost, cost, note })
    })
}

/// Server CPU in microseconds for a request with a record for each of 64 partitions.
pub(super) fn wide(session: &mut Session<'_>) -> Result<Measurement, String> {
    let spec = ProduceLoad { partitions: 64, connections: 64, ..KEYED };
    let seconds = session.seconds(ROUND_SECONDS);
    session.rounds(|session| {
        let (outcome, cost) = produce(session.testbed, &spec, seconds)?;
        let note = format!("{} requests/s", significant(outcome.requests_per_second()));
        Ok(Round { value: cost * 1e6, cost, note })
    })
}

/// Loads the first node. Also returns the server's CPU seconds per request.
pub(super) fn produce(
    testbed: &mut Testbed,
    spec: &ProduceLoad,
    seconds: f64,
) -> Result<(Outcome, f64), String> {
    let (topic, address) = (testbed.topic(spec.partitions)?, testbed.nodes[0].address);
    let work = Produce::new(&Client::connect(address)?, &topic, &spec.shape(), spec.connections)?;
    let plan = spec.plan(work.payload_bytes(), Duration::from_secs_f64(seconds));
    let mut load = Load::connect(address, spec.connections, work)?;
    // One request on each connection, so that all have been accepted.
    load.run(crate::Plan { depth: 1, requests_max: spec.connections as u64, ..plan })?;
    let before = testbed.cpu_seconds()?;
    let outcome = load.run(plan)?;
    let cost = (testbed.cpu_seconds()? - before) / outcome.requests as f64;
    Ok((outcome, cost))
}
