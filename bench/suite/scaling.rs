//! One node on 1, 2, 4 and more cores: its peak throughput, and its p99 at half of Kafka's peak.
//!
//! Only the node's cores may limit it. So the logs are in memory, the requests are prebuilt, and
//! the client has cores of its own.

mod allotment;
mod producers;

use std::collections::BTreeMap;
use std::path::Path;

use loadgen::significant;

use self::allotment::{Allotment, allotments};
use self::producers::{Producers, Sample};
use super::session::{MEASURED_ROUNDS, Round, Session};
use super::store::Measurement;
use super::testbed::Testbed;
use crate::cluster::MEMORY;
use crate::machine::{machine, physical_cores};
use crate::servers::Target;
use crate::statistics::median;

/// The columns of the result, which has a line for each number of cores.
pub(super) const CORES: &str = "Cores";
pub(super) const PEAK: &str = "Peak, records/s";
pub(super) const P99: &str = "p99, ms";
pub(super) const NODE_BUSY: &str = "Node busy, %";
pub(super) const CLIENT_BUSY: &str = "Client busy, %";
pub(super) const CLIENT_CORES: &str = "Client's own cores";

const PARTITIONS: u64 = 768;
const ROUND_SECONDS: f64 = 2.0;
const CLIENT_BUSY_PERCENT_MAX: f64 = 80.0;
/// A round fills at most this fraction of the memory, and of the free space for logs.
const SPACE_DIVISOR: u64 = 4;

pub(super) type Line = BTreeMap<String, f64>;

/// The peak in records per second on the most cores that the client does not share. `kafka` is
/// Kafka's stored result.
pub(super) fn run(
    session: &mut Session<'_>,
    kafka: Option<Measurement>,
) -> Result<Measurement, String> {
    let kafka = kafka.filter(|it| it.machine_and_memory().0 == machine()).unwrap_or_default();
    let (mut result, mut table) = (Measurement::default(), Vec::new());
    for allotment in allotments(&physical_cores()?) {
        let cores = allotment.cores;
        let kafka_peak = match session.testbed.setup.target {
            Target::Kafka => None,
            _ => Some(peak_on(&kafka, cores).ok_or("Kafka has not run on these cores")?),
        };
        (session.print)(&format!("  cores: {cores}"));
        replace_node(session.testbed, &allotment)?;
        let (peak, line) = measure(session, &allotment, kafka_peak)?;
        if !allotment.client.is_empty() || result.value.is_none() {
            result = Measurement { note: format!("cores: {cores}, {}", peak.note), ..peak };
        }
        table.push(line);
    }
    Ok(Measurement { table, ..result })
}

/// Whether a line may show the limit of the client instead of the node's.
pub(super) fn is_doubtful(line: &Line) -> bool {
    line.get(CLIENT_CORES) == Some(&0.0) || line.get(CLIENT_BUSY) > Some(&CLIENT_BUSY_PERCENT_MAX)
}

fn peak_on(result: &Measurement, cores: usize) -> Option<f64> {
    result.table.iter().find(|line| line.get(CORES) == Some(&(cores as f64)))?.get(PEAK).copied()
}

/// Starts a new node that sees only its own cores. Corelane adapts to them, but Kafka's defaults
/// of three network threads, eight request handlers and a heap of 1 GB would leave many idle.
fn replace_node(testbed: &mut Testbed, allotment: &Allotment) -> Result<(), String> {
    let (cpus, is_kafka) = (allotment.node.len(), testbed.setup.target == Target::Kafka);
    let list = Vec::from_iter(allotment.node.iter().map(usize::to_string)).join(",");
    let mut wrapper = vec!["taskset".to_owned(), "--cpu-list".to_owned(), list];
    let [network, handlers] = [(cpus / 2).max(3), cpus.max(8)].map(|it| it.to_string());
    let mut settings = Vec::new();
    if is_kafka {
        // These override the command line. On one CPU the JVM would choose another collector.
        let heap = (cpus / 4).clamp(1, 6);
        let options = format!("_JAVA_OPTIONS=-Xms{heap}G -Xmx{heap}G -XX:+UseG1GC");
        wrapper.extend(["env".to_owned(), options]);
        settings.extend([("num.network.threads", &*network), ("num.io.threads", &*handlers)]);
    }
    let is_still_warming = testbed.is_still_warming;
    testbed.nodes.clear();
    *testbed = Testbed::start_with(testbed.setup, Path::new(MEMORY), None, &settings, &wrapper)?;
    testbed.is_still_warming = is_still_warming;
    testbed.await_brokers()
}

/// Returns the rounds at the peak, and all figures. Kafka has no `kafka_peak` yet.
fn measure(
    session: &mut Session<'_>,
    allotment: &Allotment,
    kafka_peak: Option<f64>,
) -> Result<(Measurement, Line), String> {
    let space = rustix::fs::statvfs(MEMORY).map_err(|error| format!("{MEMORY}: {error}"))?;
    let producers = Producers {
        allotment,
        partitions: session.count(PARTITIONS) as i32,
        seconds: session.seconds(ROUND_SECONDS),
        bytes_max: session.memory_bytes.min(space.f_bavail * space.f_frsize) / SPACE_DIVISOR,
    };
    let mut samples = Vec::new();
    let peak = session.rounds(|session| {
        let sample = producers.run(session.testbed, None)?;
        samples.push(sample);
        let note = format!("client {:.0}% busy", sample.client_busy * 100.0);
        Ok(Round { value: sample.records_per_second, cost: sample.cost(), note })
    })?;
    let rate = kafka_peak.or(peak.value).map(|it| it / 2.0);
    let paced = session.rounds(|session| {
        let sample = producers.run(session.testbed, rate)?;
        let note = format!("p99 in ms at {} records/s", significant(sample.records_per_second));
        Ok(Round { value: sample.p99_ms, cost: sample.cost(), note })
    })?;
    session.testbed.is_still_warming |= peak.still_warming || paced.still_warming;
    let percent = |share: fn(&Sample) -> f64| {
        median(samples.iter().rev().take(MEASURED_ROUNDS).map(|it| share(it) * 100.0).collect())
    };
    let cells = [
        (CORES, Some(allotment.cores as f64)),
        (PEAK, peak.value),
        (P99, paced.value),
        (NODE_BUSY, percent(|it| it.node_busy)),
        (CLIENT_BUSY, percent(|it| it.client_busy)),
        (CLIENT_CORES, Some(allotment.client.len() as f64)),
    ];
    let line = cells.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
    Ok((peak, line.collect()))
}
