//! What the metadata of a cluster cost: how long nothing can be changed after the leader of three
//! controllers was killed, how fast topics are created, what many partitions cost that others keep,
//! and how long heartbeats take beside a load.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::Latencies;
use crate::cluster::{self, Roles, retry};
use crate::load::{Load, Pace, Plan};
use crate::measure::{self, Measured, Producing, Times};
use crate::nominal;
use crate::servers::{Node, Place, Server, Target};
use crate::table::median;
use crate::work::Produce;
use client::Client;

/// The controllers have the numbers from 1 on; then comes the broker.
const CONTROLLERS: usize = 3;
/// How often the leader is killed in a round.
const KILLS: usize = 3;
/// How long a controller that was killed runs again before the next one is.
const REST: Duration = Duration::from_secs(3);
/// How long a load runs before, and how long its parts are, between which it can end.
const LEAD: Duration = Duration::from_secs(1);
const LOAD_PART: Duration = Duration::from_millis(500);
/// Where a load ends early, to bound disk use: 9 GB for two loads and three kills.
const LOAD_BYTES_MAX: u64 = 1_500_000_000;
/// Topics that are created one after the other, and how many of them in a request.
const CREATED_TOPICS: usize = 10_000;
const CREATED_AT_ONCE: usize = 100;

/// Topics that a broker in name keeps, and the partitions of each: 100,000.
const KEPT_TOPICS: usize = 50;
const KEPT_PARTITIONS: i32 = 2_000;
/// Changes that are made one after the other before those are there, and when they are.
const CHANGES: usize = 200;
/// Nobody is fenced for lack of heartbeats, and nearly all metadata are in a snapshot.
const KEEPING: &[(&str, &str)] = &[
    ("broker.session.timeout.ms", "3600000"),
    ("metadata.log.max.record.bytes.between.snapshots", "1000000"),
];

/// Heartbeats a second: those of 200 brokers, by the default of 2 s between two.
const HEARTBEATS_PER_SECOND: f64 = 100.0;

/// The time from the death of the leading controller until a topic is created: the median of some.
/// Where others are to be loaded, the controllers are brokers as well, to which somebody produces.
///
/// # Errors
/// A sentence: a node does not come up, or no topic can be created.
pub(crate) fn failover(
    target: Target,
    place: &Place,
    settings: &[(&str, &str)],
    load: Option<&Producing>,
) -> Result<Measured, String> {
    let mut roles =
        vec![if load.is_some() { Roles::Combined } else { Roles::Controller }; CONTROLLERS];
    roles.push(Roles::Broker);
    kill_leaders(&mut cluster::start(target, place, settings, &roles)?, load, KILLS)
}

/// The same on three running controllers and a broker.
pub(crate) fn kill_leaders(
    nodes: &mut [Node],
    load: Option<&Producing>,
    kills: usize,
) -> Result<Measured, String> {
    let broker = nodes[CONTROLLERS].address;
    let mut topics = 0;
    create_topic(broker, &mut topics)?;
    if let Some(Producing { partitions, .. }) = load {
        for node in &nodes[..CONTROLLERS] {
            let name = own_topic(node);
            retry(|| Ok(Client::connect(broker)?.create_topic_on(node.id, &name, *partitions)?))?;
        }
    }
    let (mut times, mut throughputs) = (Latencies::default(), Vec::new());
    for _ in 0..kills {
        thread::sleep(REST);
        let leader = Client::connect(broker)?.quorum_leader()?;
        let victim = usize::try_from(leader - 1).map_err(|_| "the quorum has no leader")?;
        let process = nodes[victim].process.take().ok_or("the leader does not run")?;
        let survivors = nodes[..CONTROLLERS].iter().filter(|node| node.id != leader);
        let loads = load.map(|how| survivors.map(|node| own_load(node, how)).collect());
        let (time, throughput) = beside(loads.transpose()?.unwrap_or_default(), || {
            let killed = Instant::now();
            process.kill();
            create_topic(broker, &mut topics)?;
            Ok(killed.elapsed())
        })?;
        times.record(time);
        throughputs.push(throughput);
        nodes[victim].spawn()?;
        // A topic that is deleted while its node starts would stay on the disk as a stray.
        retry(|| Ok(Client::connect(nodes[victim].address)?.quorum_leader()?))?;
    }
    Ok(Measured {
        failover_ms: Some(times.percentile_ms(50.0)),
        megabytes_per_second: median(throughputs),
        latencies: Some(times),
        ..Measured::default()
    })
}

/// Does something while these loads run, and says how many megabytes a second they came to.
fn beside<T>(
    loads: Vec<(SocketAddr, Produce, Plan)>,
    action: impl FnOnce() -> Result<T, String>,
) -> Result<(T, f64), String> {
    let over = AtomicBool::new(false);
    let saturate = |(address, work, plan): (SocketAddr, Produce, Plan)| {
        let mut requests_max = LOAD_BYTES_MAX / work.payload_bytes() as u64;
        let mut load = Load::connect(address, plan.connections, work)?;
        let mut throughputs = Vec::new();
        while !over.load(Ordering::Relaxed) && requests_max > 0 {
            let outcome = load.run(Plan { requests_max, ..plan })?;
            requests_max -= outcome.requests;
            throughputs.push(outcome.megabytes_per_second());
        }
        Ok(median(throughputs).unwrap_or_default())
    };
    thread::scope(|scope| {
        let lead = if loads.is_empty() { Duration::ZERO } else { LEAD };
        let loads = loads.into_iter().map(|load| scope.spawn(|| saturate(load)));
        let loads = loads.collect::<Vec<_>>();
        thread::sleep(lead);
        let done = action();
        over.store(true, Ordering::Relaxed);
        let joined = loads.into_iter().map(|load| load.join().map_err(|_| "a load has failed")?);
        let throughput = joined.sum::<Result<f64, String>>()?;
        Ok((done?, throughput))
    })
}

/// The time to create many topics.
///
/// # Errors
/// A sentence: the server does not come up, or refuses.
pub(crate) fn creation(target: Target, place: &Place) -> Result<Measured, String> {
    let server = Server::start(target, place, &[])?;
    let mut client = Client::connect(server.address())?;
    let elapsed = create_many(&mut client, "created", CREATED_TOPICS)?;
    Ok(Measured {
        creation_ms: Some(elapsed.as_secs_f64() * 1e3),
        loaded_megabytes: Some(server.process().resident_bytes()? as f64 / 1e6),
        ..Measured::default()
    })
}

/// Creates about `count` topics of one partition, one request after the other.
pub(crate) fn create_many(
    client: &mut Client,
    name: &str,
    count: usize,
) -> Result<Duration, String> {
    let started = Instant::now();
    for request in 0..count.div_ceil(CREATED_AT_ONCE) {
        let names = (0..CREATED_AT_ONCE).map(|topic| format!("{name}-{request}-{topic}"));
        client.create_topics(&names.collect::<Vec<_>>(), 1, &[])?;
    }
    Ok(started.elapsed())
}

/// The metadata of many partitions, which another broker keeps: the memory that they take after a
/// start, the time from it until a topic is created, and what a topic more costs, as a multiple of
/// what one costs without them.
///
/// # Errors
/// A sentence: the server does not come up, or refuses.
pub(crate) fn many_partitions(target: Target, place: &Place) -> Result<Measured, String> {
    let mut server = Server::start(target, place, KEEPING)?;
    let idle = server.process().resident_bytes()?;
    let mut controller = Client::connect(server.controller_address())?;
    nominal::register(&mut controller)?.unfence(&mut controller)?;
    let mut client = Client::connect(server.address())?;
    let alone = changes(&mut client, "first")?;
    for topic in 0..KEPT_TOPICS {
        client.create_topic_on(nominal::ID, &format!("kept-{topic}"), KEPT_PARTITIONS)?;
    }
    let before = server.process().cpu_seconds()?;
    let beside = changes(&mut client, "more")?;
    let cpu = server.process().cpu_seconds()? - before;
    server.stop();
    let started = Instant::now();
    server.start_again()?;
    retry(|| Ok(Client::connect(server.address())?.create_topic_on(nominal::ID, "after", 1)?))?;
    Ok(Measured {
        failover_ms: Some(started.elapsed().as_secs_f64() * 1e3),
        cpu_per_million: Some(cpu / CHANGES as f64 * 1e6),
        p50_ms: Some(beside.percentile_ms(50.0)),
        p50_to_alone: Some(beside.percentile_ms(50.0) / alone.percentile_ms(50.0)),
        p99_ms: Some(beside.percentile_ms(99.0)),
        idle_megabytes: Some(idle as f64 / 1e6),
        loaded_megabytes: Some(server.process().resident_bytes()? as f64 / 1e6),
        ..Measured::default()
    })
}

/// How long it takes to create a topic, again and again.
fn changes(client: &mut Client, name: &str) -> Result<Latencies, String> {
    let mut latencies = Latencies::default();
    for topic in 0..CHANGES {
        let started = Instant::now();
        client.create_topic_on(nominal::ID, &format!("{name}-{topic}"), 1)?;
        latencies.record(started.elapsed());
    }
    Ok(latencies)
}

/// How long heartbeats take while somebody produces, and while nobody does.
///
/// # Errors
/// A sentence: the server does not come up, or refuses.
pub(crate) fn heartbeats(
    target: Target,
    place: &Place,
    settings: &'static [(&'static str, &'static str)],
    how: &Producing,
    times: Times,
) -> Result<Measured, String> {
    let server = Server::start(target, place, settings)?;
    let controller = server.controller_address();
    let heartbeats = nominal::register(&mut Client::connect(controller)?)?;
    let mut heartbeats = Load::connect(controller, 1, heartbeats)?;
    let pace = Pace::Rate(HEARTBEATS_PER_SECOND);
    let duration = times.measured;
    let plan = Plan { connections: 1, depth: 5, pace, duration, requests_max: u64::MAX };
    heartbeats.run(Plan { duration: times.warm_up, ..plan })?;
    let alone = measure::run(&server, &mut heartbeats, plan)?.figures();
    let mut client = Client::connect(server.address())?;
    let topic = client.create_topic("produced", how.partitions, how.configs())?;
    let work = Produce::new(&client, &topic, &how.shape(), how.connections)?;
    let producing = how.plan(work.payload_bytes(), times.warm_up + duration);
    let (address, connections) = (server.address(), how.connections);
    let (produced, beside) = thread::scope(|scope| {
        let produce = move || Load::connect(address, connections, work)?.run(producing);
        let producer = scope.spawn(produce);
        thread::sleep(times.warm_up);
        let beside = measure::run(&server, &mut heartbeats, plan);
        (producer.join().map_err(|_| "the producers have failed".to_owned()), beside)
    });
    let (produced, beside) = (produced??, beside?.figures());
    let beside_to_alone = beside.p99_ms.zip(alone.p99_ms).map(|(beside, alone)| beside / alone);
    Ok(Measured {
        megabytes_per_second: Some(produced.megabytes_per_second()),
        p99_alone_ms: alone.p99_ms,
        beside_to_alone,
        ..beside
    })
}

/// Creates a topic, as soon as that is possible.
fn create_topic(broker: SocketAddr, topics: &mut usize) -> Result<(), String> {
    retry(|| {
        *topics += 1;
        let name = format!("failover-{topics}");
        Ok(Client::connect(broker)?.create_topics(&[&name], 1, &[])?)
    })
}

/// The topic that only this node hosts.
pub(crate) fn own_topic(node: &Node) -> String {
    format!("loaded-{}", node.id)
}

/// As much as this broker takes, to its own topic.
fn own_load(node: &Node, how: &Producing) -> Result<(SocketAddr, Produce, Plan), String> {
    let mut client = retry(|| Ok(Client::connect(node.address)?))?;
    let topic = client.await_leaders(&own_topic(node), how.partitions)?;
    let work = Produce::new(&client, &topic, &how.shape(), how.connections)?;
    let plan = how.plan(work.payload_bytes(), LOAD_PART);
    Ok((node.address, work, plan))
}
