//! Transactions on Corelane and Kafka: cost per commit and time to visibility.
//!
//! The load comes from Kafka's Java client, so that its retry backoff is part of the result.

use std::fs::File;
use std::time::{Duration, Instant};

use admin_client::SessionAdmin;
use client::requests::new_topic;
use harness::{Child, kafka};
use loadgen::{Latencies, significant};

use super::session::Session;
use super::store::Measurement;
use crate::warmup::CpuUsage;

const PRODUCERS: u64 = 100;
const ROUND_SECONDS: u64 = 10;
/// How much longer than its nominal duration a round of the Java load may take.
const ROUND_GRACE: Duration = Duration::from_secs(300);

/// Commits per CPU second. Each producer has its own partition.
pub(super) fn commits(session: &mut Session<'_>) -> Result<Measurement, String> {
    let (seconds, producers) = (session.count(ROUND_SECONDS), session.count(PRODUCERS));
    let name = format!("transactions{producers}");
    // The topic must be empty, because the consumer rejects records that it does not know.
    let replicas = session.testbed.nodes.len() as i16;
    session.testbed.cluster.create_topic(new_topic(&name, producers as i32, replicas, &[]))?;
    session.testbed.cluster.await_leaders(&name)?;
    let (nodes, address) = (&session.testbed.nodes, session.testbed.nodes[0].address);

    let source = harness::workspace_root().join("bench/java/TransactionLoad.java");
    let classes = kafka::compile_java(&source)?;
    let mut command = kafka::java(&["-Xmx1G"], Some(&classes), "TransactionLoad")?;
    command.args([address.to_string(), name, producers.to_string(), seconds.to_string()]);
    // The client warns of each retry, thousands of times a minute.
    let log = session.java_log.with_file_name("transactions.log");
    command.stderr(File::create(&log).map_err(|error| format!("{}: {error}", log.display()))?);
    let mut load = Child::spawn_interactive(&mut command)?;
    let timeout = Duration::from_secs(seconds) + ROUND_GRACE;
    let (mut cpu_samples, mut latencies) = (Vec::new(), Latencies::default());
    let (started, mut is_warm, mut is_over) = (Instant::now(), false, false);
    while let Some(line) = load.read_line(timeout)? {
        if let Ok(nanos) = line.parse() {
            latencies.record(Duration::from_nanos(nanos));
            continue;
        }
        cpu_samples.push(CpuUsage::of(nodes)?);
        // Two rounds warm up the client. The first warm one after them is the measurement.
        if let [_, .., before, after] = cpu_samples[..] {
            is_warm = after.is_warm_since(before);
            is_over |= is_warm || session.smoke || started.elapsed() > session.warmup_max;
        }
        // An empty line starts another round.
        if is_over { load.close_input() } else { load.write_line("")? }
    }
    let status = load.finish(timeout)?.status;
    let cpu_seconds = match cpu_samples[..] {
        [.., start, stop] if status.success() && latencies.count() > 0 => stop.total - start.total,
        _ => {
            let log = log.display();
            return Err(format!("the Java load failed or committed nothing ({status})\nsee {log}"));
        }
    };
    let commits = latencies.count() as f64;
    let [rate, p99] = [commits / seconds as f64, latencies.percentile_ms(99.0)].map(significant);
    Ok(Measurement {
        note: format!("{rate} commits/s, p99 to visibility {p99} ms"),
        still_warming: !is_warm,
        ..Measurement::of(commits / cpu_seconds)
    })
}
