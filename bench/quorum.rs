//! Controller benchmarks: failover, topic creation, large metadata, and heartbeats under load.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::Latencies;
use crate::cluster::{self, Roles, retry};
use crate::fake_broker;
use crate::load::{Load, Pace, Plan};
use crate::measure::{self, Durations, Metrics, ProduceLoad};
use crate::servers::{LaunchOptions, Node, Server, Target};
use crate::table::median;
use crate::work::Produce;
use client::Client;

/// Controller ids start at 1, and the broker's follows.
const CONTROLLERS: usize = 3;
/// How often the leader is killed in a round.
const KILLS: usize = 3;
/// The time for a restarted controller to catch up before the next kill.
const KILL_INTERVAL: Duration = Duration::from_secs(3);
/// The background load's head start. It runs in slices, between which it can be stopped.
const HEAD_START: Duration = Duration::from_secs(1);
const LOAD_SLICE: Duration = Duration::from_millis(500);
/// Where a load ends early, to bound disk use: 9 GB for two loads and three kills.
const LOAD_BYTES_MAX: u64 = 1_500_000_000;
const CREATED_TOPICS: usize = 10_000;
const TOPICS_PER_REQUEST: usize = 100;

/// 100,000 partitions, assigned to the fake broker.
const LARGE_TOPICS: usize = 50;
const PARTITIONS_PER_TOPIC: i32 = 2_000;
/// Topics created one by one, before and after those partitions exist.
const CHANGES: usize = 200;
/// The fake broker is never fenced, and nearly all metadata is in a snapshot.
const LARGE_METADATA_SETTINGS: &[(&str, &str)] = &[
    ("broker.session.timeout.ms", "3600000"),
    ("metadata.log.max.record.bytes.between.snapshots", "1000000"),
];

/// Equivalent to 200 brokers at the default interval of 2 s.
const HEARTBEATS_PER_SECOND: f64 = 100.0;

/// The median time from killing the active controller until a topic is created. With a `load`, the
/// controllers are combined nodes that receive it.
pub(crate) fn failover(
    target: Target,
    launch: &LaunchOptions,
    settings: &[(&str, &str)],
    load: Option<&ProduceLoad>,
) -> Result<Metrics, String> {
    let mut roles =
        vec![if load.is_some() { Roles::Combined } else { Roles::Controller }; CONTROLLERS];
    roles.push(Roles::Broker);
    kill_leaders(&mut cluster::start(target, launch, settings, &roles)?, load, KILLS)
}

/// The same on three running controllers and a broker.
pub(crate) fn kill_leaders(
    nodes: &mut [Node],
    load: Option<&ProduceLoad>,
    kills: usize,
) -> Result<Metrics, String> {
    let broker = nodes[CONTROLLERS].address;
    let mut topics = 0;
    create_topic(broker, &mut topics)?;
    if let Some(ProduceLoad { partitions, .. }) = load {
        for node in &nodes[..CONTROLLERS] {
            let name = own_topic(node);
            retry(|| Ok(Client::connect(broker)?.create_topic_on(node.id, &name, *partitions)?))?;
        }
    }
    let (mut times, mut throughputs) = (Latencies::default(), Vec::new());
    for _ in 0..kills {
        thread::sleep(KILL_INTERVAL);
        let leader = Client::connect(broker)?.quorum_leader()?;
        let victim = usize::try_from(leader - 1).map_err(|_| "the quorum has no leader")?;
        let process = nodes[victim].process.take().ok_or("the leader does not run")?;
        let survivors = nodes[..CONTROLLERS].iter().filter(|node| node.id != leader);
        let loads = load.map(|spec| survivors.map(|node| own_load(node, spec)).collect());
        let (time, throughput) = under_load(loads.transpose()?.unwrap_or_default(), || {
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
    Ok(Metrics {
        failover_ms: Some(times.percentile_ms(50.0)),
        megabytes_per_second: median(throughputs),
        latencies: Some(times),
        ..Metrics::default()
    })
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
        let lead = if loads.is_empty() { Duration::ZERO } else { HEAD_START };
        let loads = loads.into_iter().map(|load| scope.spawn(|| saturate(load)));
        let loads = loads.collect::<Vec<_>>();
        thread::sleep(lead);
        let done = action();
        stop.store(true, Ordering::Relaxed);
        let joined = loads.into_iter().map(|load| load.join().map_err(|_| "a load has failed")?);
        let throughput = joined.sum::<Result<f64, String>>()?;
        Ok((done?, throughput))
    })
}

/// The time to create many topics.
pub(crate) fn creation(target: Target, launch: &LaunchOptions) -> Result<Metrics, String> {
    let server = Server::start(target, launch, &[])?;
    let mut client = Client::connect(server.address())?;
    let elapsed = create_many(&mut client, "created", CREATED_TOPICS)?;
    Ok(Metrics {
        creation_ms: Some(elapsed.as_secs_f64() * 1e3),
        loaded_megabytes: Some(server.process().resident_bytes()? as f64 / 1e6),
        ..Metrics::default()
    })
}

/// Creates about `count` topics of one partition, one request after the other.
pub(crate) fn create_many(
    client: &mut Client,
    name: &str,
    count: usize,
) -> Result<Duration, String> {
    let started = Instant::now();
    for request in 0..count.div_ceil(TOPICS_PER_REQUEST) {
        let names = (0..TOPICS_PER_REQUEST).map(|topic| format!("{name}-{request}-{topic}"));
        client.create_topics(&names.collect::<Vec<_>>(), 1, &[])?;
    }
    Ok(started.elapsed())
}

/// Memory, restart time and topic creation latency with the metadata of 100,000 partitions.
pub(crate) fn many_partitions(target: Target, launch: &LaunchOptions) -> Result<Metrics, String> {
    let mut server = Server::start(target, launch, LARGE_METADATA_SETTINGS)?;
    let idle = server.process().resident_bytes()?;
    let mut controller = Client::connect(server.controller_address())?;
    fake_broker::register(&mut controller)?.unfence(&mut controller)?;
    let mut client = Client::connect(server.address())?;
    let baseline = creation_latencies(&mut client, "first")?;
    for topic in 0..LARGE_TOPICS {
        client.create_topic_on(fake_broker::ID, &format!("kept-{topic}"), PARTITIONS_PER_TOPIC)?;
    }
    let before = server.process().cpu_seconds()?;
    let loaded = creation_latencies(&mut client, "more")?;
    let cpu = server.process().cpu_seconds()? - before;
    server.stop();
    let started = Instant::now();
    server.launch()?;
    retry(|| {
        Ok(Client::connect(server.address())?.create_topic_on(fake_broker::ID, "after", 1)?)
    })?;
    Ok(Metrics {
        failover_ms: Some(started.elapsed().as_secs_f64() * 1e3),
        cpu_per_million: Some(cpu / CHANGES as f64 * 1e6),
        p50_ms: Some(loaded.percentile_ms(50.0)),
        p50_to_baseline: Some(loaded.percentile_ms(50.0) / baseline.percentile_ms(50.0)),
        p99_ms: Some(loaded.percentile_ms(99.0)),
        idle_megabytes: Some(idle as f64 / 1e6),
        loaded_megabytes: Some(server.process().resident_bytes()? as f64 / 1e6),
        ..Metrics::default()
    })
}

/// The latencies of sequential topic creations.
fn creation_latencies(client: &mut Client, name: &str) -> Result<Latencies, String> {
    let mut latencies = Latencies::default();
    for topic in 0..CHANGES {
        let started = Instant::now();
        client.create_topic_on(fake_broker::ID, &format!("{name}-{topic}"), 1)?;
        latencies.record(started.elapsed());
    }
    Ok(latencies)
}

/// Broker heartbeat latency with and without a produce load.
pub(crate) fn heartbeats(
    target: Target,
    launch: &LaunchOptions,
    settings: &'static [(&'static str, &'static str)],
    spec: &ProduceLoad,
    times: Durations,
) -> Result<Metrics, String> {
    let server = Server::start(target, launch, settings)?;
    let controller = server.controller_address();
    let heartbeats = fake_broker::register(&mut Client::connect(controller)?)?;
    let mut heartbeats = Load::connect(controller, 1, heartbeats)?;
    let pace = Pace::Rate(HEARTBEATS_PER_SECOND);
    let duration = times.measured;
    let plan = Plan { connections: 1, depth: 5, pace, duration, requests_max: u64::MAX };
    heartbeats.run(Plan { duration: times.warm_up, ..plan })?;
    let baseline = measure::run(&server, &mut heartbeats, plan)?.figures();
    let mut client = Client::connect(server.address())?;
    let topic = client.create_topic("produced", spec.partitions, spec.configs())?;
    let work = Produce::new(&client, &topic, &spec.shape(), spec.connections)?;
    let producing = spec.plan(work.payload_bytes(), times.warm_up + duration);
    let (address, connections) = (server.address(), spec.connections);
    let (produced, loaded) = thread::scope(|scope| {
        let produce = move || Load::connect(address, connections, work)?.run(producing);
        let producer = scope.spawn(produce);
        thread::sleep(times.warm_up);
        let loaded = measure::run(&server, &mut heartbeats, plan);
        (producer.join().map_err(|_| "the producers have failed".to_owned()), loaded)
    });
    let (produced, loaded) = (produced??, loaded?.figures());
    let p99_to_baseline =
        loaded.p99_ms.zip(baseline.p99_ms).map(|(loaded, baseline)| loaded / baseline);
    Ok(Metrics {
        megabytes_per_second: Some(produced.megabytes_per_second()),
        baseline_p99_ms: baseline.p99_ms,
        p99_to_baseline,
        ..loaded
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
pub(crate) fn own_topic(node: &Node) -> String {
    format!("loaded-{}", node.id)
}

/// A saturating load on the node's own topic.
fn own_load(node: &Node, spec: &ProduceLoad) -> Result<(SocketAddr, Produce, Plan), String> {
    let mut client = retry(|| Ok(Client::connect(node.address)?))?;
    let topic = client.await_leaders(&own_topic(node), spec.partitions)?;
    let work = Produce::new(&client, &topic, &spec.shape(), spec.connections)?;
    let plan = spec.plan(work.payload_bytes(), LOAD_SLICE);
    Ok((node.address, work, plan))
}
