//! Transactions on Corelane and Kafka: cost per commit, time to visibility, and many ids.
//!
//! The load comes from Kafka's Java client, so that its retry backoff is part of the result.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use client::requests::new_topic;
use client::{Client, succeeded};
use harness::{Child, kafka};
use loadgen::{Latencies, significant};
use protocol::{FindCoordinatorRequest, InitProducerIdRequest, ListTransactionsRequest, Str};

use super::session::Session;
use super::store::Measurement;
use super::testbed::resident_megabytes;
use crate::cluster::retry;
use crate::warmup::CpuUsage;

pub(super) const SINGLE_NODE: &[(&str, &str)] =
    &[("transaction.state.log.replication.factor", "1"), ("transaction.state.log.min.isr", "1")];
pub(super) const VISIBLE_P99: &str = "Visible p99, ms";
pub(super) const RELOAD: &str = "Reload, ms";

const ROUND_SECONDS: u64 = 10;
const IDS: u64 = 100_000;
/// Connections that register transactional ids concurrently.
const ID_CONNECTIONS: usize = 16;
/// How much longer than its nominal duration a round of the Java load may take.
const ROUND_GRACE: Duration = Duration::from_secs(300);
/// FindCoordinator's key type for a transactional id.
const TRANSACTION_KEY: i8 = 1;

/// Commits per CPU second, and [`VISIBLE_P99`]. Each producer has its own partition.
pub(super) fn commits(session: &mut Session<'_>, producers: u64) -> Result<Measurement, String> {
    let (seconds, producers) = (session.count(ROUND_SECONDS), session.count(producers));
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
    Ok(Measurement {
        note: format!("{} commits/s", significant(commits / seconds as f64)),
        still_warming: !is_warm,
        table: vec![BTreeMap::from([(VISIBLE_P99.to_owned(), latencies.percentile_ms(99.0))])],
        ..Measurement::of(commits / cpu_seconds)
    })
}

/// The memory in MB of many transactional ids on one node, and their [`RELOAD`] after a restart.
pub(super) fn many_ids(session: &mut Session<'_>) -> Result<Measurement, String> {
    let (count, nodes) = (session.count(IDS) as usize, &mut session.testbed.nodes);
    let address = nodes[0].address;
    // This creates the transaction state topic.
    let find = FindCoordinatorRequest {
        key_type: TRANSACTION_KEY,
        coordinator_keys: vec![Str::from("any")],
        ..Default::default()
    };
    retry(|| {
        let response = Client::connect(address)?.call(&find)?;
        Ok(response
            .coordinators
            .iter()
            .try_for_each(|it| succeeded("FindCoordinator", it.error_code))?)
    })?;
    let before = resident_megabytes(nodes)?;
    thread::scope(|scope| {
        let spawn =
            |first| scope.spawn(move || register(address, (first..count).step_by(ID_CONNECTIONS)));
        let threads: Vec<_> = (0..ID_CONNECTIONS).map(spawn).collect();
        threads.into_iter().try_for_each(|it| it.join().map_err(|_| "a client panicked")?)
    })?;
    let added = resident_megabytes(nodes)? - before;

    nodes[0].stop();
    let started = Instant::now();
    nodes[0].spawn()?;
    retry(|| {
        let response = Client::connect(address)?.call(&ListTransactionsRequest::default())?;
        succeeded("ListTransactions", response.error_code)?;
        let listed = response.transaction_states.len();
        if listed == count { Ok(()) } else { Err(format!("{listed} of {count} ids were reloaded")) }
    })?;
    let reload = (RELOAD.to_owned(), started.elapsed().as_secs_f64() * 1e3);
    Ok(Measurement { table: vec![BTreeMap::from([reload])], ..Measurement::of(added) })
}

fn register(address: SocketAddr, ids: impl Iterator<Item = usize>) -> Result<(), String> {
    let mut client = Client::connect(address)?;
    for id in ids {
        let request = InitProducerIdRequest {
            transactional_id: Some(Str::from(format!("transactional-id-{id}"))),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        retry(|| Ok(succeeded("InitProducerId", client.call(&request)?.error_code)?))?;
    }
    Ok(())
}
