//! Loads from Kafka's `kafka-producer-perf-test`.

use std::thread;
use std::time::Duration;

use admin_client::{ClientAdmin, SessionAdmin};
use client::Client;
use loadgen::significant;

use super::session::{Round, Session};
use super::store::Measurement;
use crate::servers::Target;
use crate::statistics::median;
use crate::tools::{ProducerSummary, read_producer};

/// A slow server gets fewer records.
const ROUND_SECONDS_MAX: f64 = 4.0;
const KILL_AFTER: Duration = Duration::from_millis(1_500);

/// One run of the tool. The producer has its defaults but for `properties`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Perf {
    pub(super) partitions: i32,
    pub(super) records: u64,
    pub(super) record_bytes: u32,
    /// Records per second, or -1 for full speed.
    pub(super) throughput: i32,
    pub(super) properties: &'static [&'static str],
}

/// Server CPU in microseconds per record, which for 1,000-byte records is seconds per GB.
pub(super) fn cpu(session: &mut Session<'_>, perf: Perf) -> Result<Measurement, String> {
    let full = session.count(perf.records);
    // A cold JVM would take a minute for a full round.
    let is_jvm = session.testbed.setup.target == Target::Kafka;
    let mut perf = Perf { records: if is_jvm { full.div_ceil(8) } else { full }, ..perf };
    session.rounds(|session| {
        let topic = session.testbed.topic(perf.partitions)?.name;
        let stored = stored_records(session, &topic)?;
        let before = session.testbed.cpu_seconds()?;
        let summary = produce(session, &topic, perf)?;
        let cost = (session.testbed.cpu_seconds()? - before) * 1e6 / perf.records as f64;
        let added = stored_records(session, &topic)? - stored;
        if session.testbed.setup.target != Target::Bare && added != perf.records as i64 {
            return Err(format!("{} records were sent, but {added} stored", perf.records));
        }
        perf.records = ((summary.records_per_second * ROUND_SECONDS_MAX) as u64).clamp(1, full);
        let note = format!("{} records/s", significant(summary.records_per_second));
        Ok(Round { value: cost, cost, note })
    })
}

/// The produce p99 in milliseconds, on a topic of its own with these settings.
pub(super) fn p99(
    session: &mut Session<'_>,
    perf: Perf,
    configs: &[(&str, &str)],
) -> Result<Measurement, String> {
    let perf = Perf { records: session.count(perf.records), ..perf };
    let topic = format!("latency{}", configs.len());
    session.testbed.create_topic(&topic, perf.partitions, configs)?;
    let measured = session.rounds(|session| {
        let before = session.testbed.cpu_seconds()?;
        let summary = produce(session, &topic, perf)?;
        let cost = session.testbed.cpu_seconds()? - before;
        Ok(Round { value: summary.p99_ms, cost, note: format!("p50 {} ms", summary.p50_ms) })
    })?;
    session.testbed.delete_topic(&topic)?;
    Ok(measured)
}

/// The producer's longest latency in milliseconds when a leader is killed.
pub(super) fn leader_killed(session: &mut Session<'_>, perf: Perf) -> Result<Measurement, String> {
    let target = session.testbed.setup.target;
    // Kafka waits for the broker's session to expire, which varies little and takes long.
    let kills = if session.smoke || target == Target::Kafka { 1 } else { 3 };
    let mut rounds = Vec::new();
    for kill in 0..kills {
        let testbed = &mut *session.testbed;
        let mut dead = testbed.nodes.iter_mut().filter(|node| node.process.is_none());
        dead.try_for_each(|node| node.spawn())?;
        testbed.await_brokers()?;
        let topic = testbed.create_topic(&format!("kill{kill}"), perf.partitions, &[])?.name;
        produce(session, &topic, Perf { throughput: -1, ..perf })?;

        let testbed = &mut *session.testbed;
        let controller = Client::connect(testbed.nodes[0].address)?.quorum_leader()?;
        let layout = testbed.cluster.layout(&topic)?;
        let mut leaders =
            testbed.nodes.iter_mut().filter(|node| layout.led_by(node.id).count() > 0);
        let victim = leaders.find(|node| node.id != controller).and_then(|it| it.process.take());
        let victim = victim.ok_or("only the active controller leads partitions")?;
        let summary = thread::scope(|scope| {
            scope.spawn(|| {
                thread::sleep(KILL_AFTER);
                victim.kill();
            });
            produce(session, &topic, perf)
        })?;
        rounds.push(summary.max_ms);
    }
    Ok(Measurement { value: median(rounds.clone()), rounds, ..Measurement::default() })
}

fn produce(session: &mut Session<'_>, topic: &str, perf: Perf) -> Result<ProducerSummary, String> {
    let Perf { records, record_bytes, throughput, .. } = perf;
    let servers: Vec<_> =
        session.testbed.nodes.iter().map(|node| node.address.to_string()).collect();
    let line = format!(
        "--bootstrap-server {} --topic {topic} --num-records {records} \
         --record-size {record_bytes} --throughput {throughput} --command-property acks=all",
        servers.join(",")
    );
    let words = line.split(' ').chain(perf.properties.iter().copied()).map(str::to_owned);
    let arguments = Vec::from_iter(words);
    let output = session.java()?.run("ProducerPerformance", &arguments)?;
    let summary = read_producer(&output).filter(|summary| summary.records == records);
    summary.ok_or_else(|| format!("the producer did not send all {records} records\n{output}"))
}

fn stored_records(session: &mut Session<'_>, topic: &str) -> Result<i64, String> {
    Ok(session.testbed.cluster.await_leaders(topic)?.1.iter().sum())
}
