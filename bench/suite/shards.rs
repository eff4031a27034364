//! Cross-shard traffic per request, from the counters that a node logs when it shuts down.

use loadgen::{Partitioner, Rate, Workload};

use super::native;
use super::session::Session;
use super::store::Measurement;
use super::testbed::{Testbed, resident_megabytes};
use crate::prebuilt::{KEYED, ProduceLoad};

pub(super) const COLUMNS: [&str; 7] =
    ["Requests", "Messages", "Wakeups", "Lane bytes", "CPU, µs", "Connections", "Memory, MB"];
const PARTITIONS: i32 = 64;
const SECONDS: f64 = 2.0;

/// One node. A wide request has a record for every partition, a narrow one for a single partition.
pub(super) fn single(session: &mut Session<'_>, wide: bool) -> Result<Measurement, String> {
    let spec = ProduceLoad { partitions: PARTITIONS, connections: 64, keyed: wide, ..KEYED };
    let seconds = session.seconds(SECONDS);
    let (outcome, cost) = native::produce(session.testbed, &spec, seconds)?;
    report(session.testbed, outcome.requests + spec.connections as u64, cost)
}

pub(super) fn replicated(session: &mut Session<'_>) -> Result<Measurement, String> {
    let load = Workload {
        duration: session.seconds(2.0 * SECONDS),
        warmup: 0.0,
        producers: 16,
        consumers: 0,
        record_size: 100,
        partitioner: Partitioner::RoundRobin,
        ..Workload::default()
    };
    let testbed = &mut *session.testbed;
    let topic = testbed.topic(PARTITIONS)?;
    let before = testbed.cpu_seconds()?;
    let requests = testbed.step(&topic.name, &load, Rate(Some(2_000)))?.requests;
    report(testbed, requests, (testbed.cpu_seconds()? - before) / requests as f64)
}

/// Stops the nodes. The value is messages per request.
fn report(testbed: &mut Testbed, requests: u64, cost: f64) -> Result<Measurement, String> {
    let memory = resident_megabytes(&testbed.nodes)?;
    std::thread::scope(|scope| {
        for node in &mut testbed.nodes {
            scope.spawn(|| node.stop());
        }
    });
    let logs: Vec<_> = testbed.nodes.iter().map(|node| node.log_text()).collect();
    let total = |name| {
        let sum: Option<f64> = logs.iter().map(|log| counter(log, name)).sum();
        sum.ok_or_else(|| format!("a node did not log the runtime counter {name}"))
    };
    let requests = requests as f64;
    let [messages, wakeups, bytes] =
        [total("mesh_messages")?, total("wakes_sent")?, total("mesh_bytes")?].map(|n| n / requests);
    if messages == 0.0 {
        return Err("the nodes counted no messages between shards".to_owned());
    }
    let cells = [requests, messages, wakeups, bytes, cost * 1e6, total("accepted")?, memory];
    let line = COLUMNS.map(str::to_owned).into_iter().zip(cells).collect();
    Ok(Measurement { table: vec![line], ..Measurement::of(messages) })
}

fn counter(log: &str, name: &str) -> Option<f64> {
    let line = log.lines().rfind(|line| line.contains("runtime counters"))?;
    line.split(' ').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')?.parse().ok())
}
