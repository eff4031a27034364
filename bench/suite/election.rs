//! The election of a controller while the surviving controllers take a saturating load.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use admin_client::ClientAdmin;
use client::Client;
use loadgen::number;

use super::session::Session;
use super::store::Measurement;
use crate::cluster::retry;
use crate::load::{Load, Plan};
use crate::prebuilt::SATURATING;
use crate::servers::Node;
use crate::statistics::median;
use crate::work::Produce;

/// Controller ids start at 1, and the broker's follows.
const CONTROLLERS: usize = 3;
/// The time for a restarted controller to catch up before the next kill.
const KILL_INTERVAL: Duration = Duration::from_secs(3);
/// The background load's head start. It runs in slices, between which it can be stopped.
const HEAD_START: Duration = Duration::from_secs(1);
const LOAD_SLICE: Duration = Duration::from_millis(500);
/// Where a load ends early, to bound disk use: 9 GB for two loads and three kills.
const LOAD_BYTES_MAX: u64 = 1_500_000_000;

/// The longest time in milliseconds from killing the active controller to a created topic.
pub(super) fn run(session: &mut Session<'_>) -> Result<Measurement, String> {
    let (mut rounds, mut note) = (Vec::new(), String::new());
    let kills = session.count(3) as usize;
    for _ in 0..session.count(2) {
        let testbed = &mut *session.testbed;
        let (longest, throughput) = kill_leaders(&mut testbed.nodes, kills)?;
        rounds.push(longest.as_secs_f64() * 1e3);
        note = format!("beside {} MB/s", number(throughput));
        testbed.await_brokers()?;
        let topics: Vec<_> = testbed.nodes[..CONTROLLERS].iter().map(own_topic).collect();
        topics.iter().try_for_each(|topic| testbed.delete_topic(topic))?;
    }
    let value = rounds.iter().copied().reduce(f64::max);
    Ok(Measurement { value, rounds, note, ..Measurement::default() })
}

/// Returns the longest election, and the median throughput of the loads in MB/s.
fn kill_leaders(nodes: &mut [Node], kills: usize) -> Result<(Duration, Option<f64>), String> {
    let broker = nodes[CONTROLLERS].address;
    let mut topics = 0;
    create_topic(broker, &mut topics)?;
    for node in &nodes[..CONTROLLERS] {
        let (name, partitions) = (own_topic(node), SATURATING.partitions);
        retry(|| Ok(Client::connect(broker)?.create_topic_on(node.id, &name, partitions)?))?;
    }
    let (mut longest, mut throughputs) = (Duration::ZERO, Vec::new());
    for _ in 0..kills {
        thread::sleep(KILL_INTERVAL);
        let leader = Client::connect(broker)?.quorum_leader()?;
        let victim = usize::try_from(leader - 1).map_err(|_| "the quorum has no leader")?;
        let process = nodes[victim].process.take().ok_or("the leader does not run")?;
        let survivors = nodes[..CONTROLLERS].iter().filter(|node| node.id != leader);
        let loads = survivors.map(own_load).collect::<Result<_, _>>()?;
        let (time, throughput) = under_load(loads, || {
            let killed = Instant::now();
            process.kill();
            create_topic(broker, &mut topics)?;
            Ok(killed.elapsed())
        })?;
        longest = longest.max(time);
        throughputs.push(throughput);
        nodes[victim].spawn()?;
        // A topic that is deleted while its node starts would stay on the disk as a stray.
        retry(|| Ok(Client::connect(nodes[victim].address)?.quorum_leader()?))?;
    }
    Ok((longest, median(throughputs)))
}

/// Runs `action` during the loads. Also returns their throughput in MB/s.
fn under_load<T>(
    loads: Vec<(SocketAddr, Produce, Plan)>,
    action: impl FnOnce() -> Result<T, String>,
) -> Result<(T, f64), String> {
    let stop = AtomicBool::new(false);
    let saturate = |(address, work, plan): (SocketAddr, Produce, Plan)| {
        let mut requests_max = LOAD_BYTES_MAX / work.payload_bytes() as u64;
        let mut load = Load::connect(address, plan.connections, work)?;
        let mut throughputs = Vec::new();
        while !stop.load(Ordering::Relaxed) && requests_max > 0 {
            let outcome = load.run(Plan { requests_max, ..plan })?;
            requests_max -= outcome.requests;
            throughputs.push(outcome.megabytes_per_second());
        }
        Ok(median(throughputs).unwrap_or_default())
    };
    thread::scope(|scope| {
        let loads = loads.into_iter().map(|load| scope.spawn(|| saturate(load)));
        let loads = loads.collect::<Vec<_>>();
        thread::sleep(HEAD_START);
        let done = action();
        stop.store(true, Ordering::Relaxed);
        let joined = loads.into_iter().map(|load| load.join().map_err(|_| "a load has failed")?);
        let throughput = joined.sum::<Result<f64, String>>()?;
        Ok((done?, throughput))
    })
}

/// Retries until a topic is created.
fn create_topic(broker: SocketAddr, topics: &mut usize) -> Result<(), String> {
    retry(|| {
        *topics += 1;
        let name = format!("failover-{topics}");
        Ok(Client::connect(broker)?.create_topics(&[&name], 1, &[])?)
    })
}

/// The topic that only this node hosts.
fn own_topic(node: &Node) -> String {
    format!("loaded-{}", node.id)
}

/// A saturating load on the node's own topic.
fn own_load(node: &Node) -> Result<(SocketAddr, Produce, Plan), String> {
    let mut client = retry(|| Ok(Client::connect(node.address)?))?;
    let topic = client.await_leaders(&own_topic(node), SATURATING.partitions)?;
    let work = Produce::new(&client, &topic, &SATURATING.shape(), SATURATING.connections)?;
    let plan = SATURATING.plan(work.payload_bytes(), LOAD_SLICE);
    Ok((node.address, work, plan))
}
