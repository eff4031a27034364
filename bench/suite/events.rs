//! A bystander's end-to-end latency during a cluster's background work.
//!
//! The nodes have limited volumes and little load. So the work competes for the disks, as it does
//! on large hosts, and not for the few cores that all nodes and clients share here.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use admin_client::SessionAdmin;
use admin_client::requests::assigned_topic;
use loadgen::{Partitioner, Rate, Step, Workload, significant};

use super::backlog::evict;
use super::session::Session;
use super::store::Measurement;
use super::testbed::{Testbed, log_bytes};
use super::{security, tiered, volumes};
use crate::servers::corelane_binary;
use crate::step::run_step;

const BYSTANDER: &str = "bystander";
const OTHERS: &str = "others";
/// The topic that an event concerns.
const SUBJECT: &str = "subject";
const BYSTANDER_RATE: u64 = 400;
/// In records of 10 KB per second, a fifth of a volume's bandwidth.
const OTHERS_RATE: u64 = 500;
const FILL_RATE: u64 = 4 * OTHERS_RATE;
const EVENT_TIMEOUT: Duration = Duration::from_secs(300);

/// 600 partitions roll at about the same time, and retention deletes the rolled segments.
pub(super) fn rolls(session: &mut Session<'_>) -> Result<Measurement, String> {
    let partitions = session.count(600) as usize;
    let configs = [("segment.bytes", "1048576"), ("retention.bytes", "1")];
    create(session.testbed, SUBJECT, partitions, 3, &configs)?;
    // This leaves each partition at about nine tenths of a segment.
    fill(session, 28.0)?;
    let load = volumes::workload(session.seconds(30.0));
    beside(session, |testbed| testbed.step(SUBJECT, &load, Rate(Some(OTHERS_RATE))).map(drop))
}

/// Six partitions that are only on the disks get a third replica.
pub(super) fn new_replicas(session: &mut Session<'_>) -> Result<Measurement, String> {
    create(session.testbed, SUBJECT, 6, 2, &[])?;
    fill(session, 15.0)?;
    beside(session, |testbed| {
        run(testbed, &format!("topic alter {SUBJECT} --replication-factor 3"))
    })
}

/// The fourth node gets its share of all topics.
pub(super) fn rebalance(session: &mut Session<'_>) -> Result<Measurement, String> {
    create(session.testbed, SUBJECT, 24, 3, &[])?;
    fill(session, 15.0)?;
    beside(session, |testbed| {
        run(testbed, "cluster rebalance --yes --max-disk-percent 100")?;
        let has_moved = log_bytes(&testbed.nodes[3..], SUBJECT) > 0;
        has_moved.then_some(()).ok_or_else(|| "the rebalance moved nothing".to_owned())
    })
}

/// The segments of twelve partitions are copied to remote storage as they roll, and then deleted.
pub(super) fn uploads(session: &mut Session<'_>) -> Result<Measurement, String> {
    let (partitions, bytes) = if session.smoke { (1, "1048576") } else { (12, "4194304") };
    let configs = [tiered::ENABLE, ("segment.bytes", bytes), ("local.retention.bytes", bytes)];
    create(session.testbed, SUBJECT, partitions, 3, &configs)?;
    let load = volumes::workload(session.seconds(35.0));
    beside(session, |testbed| {
        testbed.step(SUBJECT, &load, Rate(Some(OTHERS_RATE)))?;
        let topic = testbed.cluster.layout(SUBJECT)?.topic;
        tiered::await_uploads(testbed, &topic)
    })
}

/// Clients open 250 TLS connections per second to one node. On two cores, a node has only one
/// thread for handshakes.
pub(super) fn handshakes(session: &mut Session<'_>) -> Result<Measurement, String> {
    let (length, is_smoke) = (Duration::from_secs_f64(session.seconds(10.0)), session.smoke);
    beside(session, |testbed| match security::connect_at_rate(testbed, 250, length)? {
        reached if is_smoke || reached >= 225.0 => Ok(()),
        reached => Err(format!("only {reached:.0} of 250 handshakes/s were reached")),
    })
}

/// The bystander's p99 in milliseconds during `event`. The note has that of a quiet time before.
fn beside(
    session: &mut Session<'_>,
    event: impl FnOnce(&mut Testbed) -> Result<(), String>,
) -> Result<Measurement, String> {
    let (quiet, testbed) = (Duration::from_secs_f64(session.seconds(10.0)), &mut *session.testbed);
    [BYSTANDER, OTHERS].into_iter().try_for_each(|name| create(testbed, name, 24, 3, &[]))?;
    let wait = |_: &mut Testbed| {
        thread::sleep(quiet);
        Ok(())
    };
    let latency = |step: Step| step.end_to_end.ok_or("nothing was consumed");
    let before = latency(observe(testbed, wait)?)?;
    let (started, cpu_before) = (Instant::now(), testbed.cpu_seconds()?);
    let during = latency(observe(testbed, event)?)?;
    let seconds = started.elapsed().as_secs_f64();
    let cores = (testbed.cpu_seconds()? - cpu_before) / seconds;
    let [quiet, longest, seconds, cores] =
        [before.p99_ms, during.max_ms, seconds, cores].map(significant);
    let note = format!(
        "p99 {quiet} ms before, longest wait {longest} ms, {seconds} s long, {cores} cores in use"
    );
    (session.print)(&format!("    {note}"));
    Ok(Measurement { note, ..Measurement::of(during.p99_ms) })
}

/// Runs the bystander and the other producers until `event` has ended.
fn observe(
    testbed: &mut Testbed,
    event: impl FnOnce(&mut Testbed) -> Result<(), String>,
) -> Result<Step, String> {
    let others = Workload { consumers: 0, ..volumes::workload(EVENT_TIMEOUT.as_secs_f64()) };
    let bystander =
        Workload { producers: 8, consumers: 1, linger_ms: 0, record_size: 200, ..others.clone() };
    let stop = &AtomicBool::new(false);
    thread::scope(|scope| {
        let start = |topic, load, rate| {
            let (mut cluster, rate) = (testbed.cluster.fork(), Rate(Some(rate)));
            scope.spawn(move || {
                run_step(&mut cluster, topic, &load, rate, EVENT_TIMEOUT, stop, &mut |_| ())
            })
        };
        let loads =
            [start(BYSTANDER, bystander, BYSTANDER_RATE), start(OTHERS, others, OTHERS_RATE)];
        let result = event(testbed);
        stop.store(true, Ordering::SeqCst);
        let [bystander, others] = loads.map(|it| it.join().expect("a load does not panic"));
        result.and(others).and(bystander)
    })
}

/// Creates a topic on the first three nodes, and gives each partition a record.
fn create(
    testbed: &mut Testbed,
    name: &str,
    partitions: usize,
    replicas: usize,
    configs: &[(&str, &str)],
) -> Result<(), String> {
    let nodes = [1, 2, 3, 1, 2];
    let replicas = Vec::from_iter((0..partitions).map(|index| &nodes[index % 3..][..replicas]));
    testbed.cluster.create_topic(assigned_topic(name, &replicas, configs))?;
    let partitioner = Partitioner::RoundRobin;
    let load = Workload { duration: 0.01, warmup: 0.0, partitioner, ..Workload::default() };
    testbed.step(name, &load, Rate(Some(partitions as u64 * 100))).map(drop)
}

/// Writes to the event's topic for some seconds, and evicts it from the page cache.
fn fill(session: &mut Session<'_>, seconds: f64) -> Result<(), String> {
    let load = Workload { consumers: 0, ..volumes::workload(session.seconds(seconds)) };
    session.testbed.step(SUBJECT, &load, Rate(Some(FILL_RATE)))?;
    volumes::sync(session.testbed)?;
    let layout = session.testbed.cluster.layout(SUBJECT)?;
    for node in &session.testbed.nodes {
        for partition in layout.led_by(node.id) {
            evict(&node.visible_data().join(format!("{SUBJECT}-{partition}")))?;
        }
    }
    Ok(())
}

/// Runs a command of `corelane` to its end.
fn run(testbed: &Testbed, line: &str) -> Result<(), String> {
    let mut command = Command::new(corelane_binary()?);
    command.args(line.split(' ')).arg("-b").arg(testbed.nodes[0].address.to_string());
    let output = harness::Child::run(command.env_remove("CORELANE_COMMAND_CONFIG"), EVENT_TIMEOUT)?;
    output.status.success().then_some(()).ok_or_else(|| format!("{line}: {}", output.stderr))
}
