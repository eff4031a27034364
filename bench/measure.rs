//! Runs one scenario against one server, and measures throughput, latency, CPU and memory.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use crate::Latencies;
use crate::frames::BatchShape;
use crate::load::{Load, Outcome, Pace, Plan};
use crate::servers::{Server, Target};
use crate::work::{Fetch, FetchFrom, FetchShape, Produce};
use client::{Client, Topic};

/// The batches that fill a log before a measurement.
pub(crate) const PREFILL_SHAPE: BatchShape =
    BatchShape { batch_bytes: 16 << 10, record_bytes: 1_000, keyed: false, acks: 1 };
const PREFILL_BYTES: u64 = 256 << 20;
const PREFILL_TIME_MAX: Duration = Duration::from_secs(60);
/// A produce load ends here, before the kernel's dirty page limit makes it measure the disk.
const PRODUCED_BYTES_MAX: u64 = 2_000_000_000;
/// How long a broker waits for the first byte of a fetch.
pub(crate) const FETCH_WAIT_MAX: Duration = Duration::from_millis(500);
/// The wait before reading a server's resident memory.
const SETTLE_TIME: Duration = Duration::from_millis(500);
/// How long a consumer may lag behind the last record that was produced.
const CATCH_UP_TIME: Duration = Duration::from_millis(600);

/// The parameters of a produce load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProduceLoad {
    pub(crate) partitions: i32,
    pub(crate) connections: usize,
    /// Requests in flight on each.
    pub(crate) depth: usize,
    /// Bytes of a batch; 0 for a record each.
    pub(crate) batch_bytes: usize,
    /// Bytes of a record's value.
    pub(crate) record_bytes: usize,
    /// A batch for each partition in each request.
    pub(crate) keyed: bool,
    /// In bytes of batches a second, or `None` to saturate.
    pub(crate) bytes_per_second: Option<f64>,
    /// Nothing is acknowledged before it is synced (`flush.messages=1`).
    pub(crate) synced: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Durations {
    /// Unmeasured, so that a JVM can compile its hot code.
    pub(crate) warm_up: Duration,
    pub(crate) measured: Duration,
}

/// The results of one round. Those that a scenario does not measure are `None`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Metrics {
    /// Server CPU seconds for 10⁹ bytes of batches.
    pub(crate) cpu_per_gigabyte: Option<f64>,
    /// Server CPU seconds for 10⁶ requests.
    pub(crate) cpu_per_million: Option<f64>,
    /// Requests for each CPU second of the server.
    pub(crate) requests_per_cpu: Option<f64>,
    /// 10⁶ bytes of batches a second.
    pub(crate) megabytes_per_second: Option<f64>,
    pub(crate) requests_per_second: Option<f64>,
    /// Scheduled requests that were never sent.
    pub(crate) unsent: Option<f64>,
    /// Latencies run from a request's scheduled time to its response.
    pub(crate) p50_ms: Option<f64>,
    /// The p50 divided by that without the background work.
    pub(crate) p50_to_baseline: Option<f64>,
    pub(crate) p99_ms: Option<f64>,
    pub(crate) p999_ms: Option<f64>,
    pub(crate) max_ms: Option<f64>,
    /// The p99 while a consumer reads a cached log.
    pub(crate) warm_p99_ms: Option<f64>,
    /// The p99 with an evicted log, divided by that with a cached one.
    pub(crate) cold_to_warm: Option<f64>,
    /// The p99 without the background work.
    pub(crate) baseline_p99_ms: Option<f64>,
    /// The p99 divided by that baseline.
    pub(crate) p99_to_baseline: Option<f64>,
    pub(crate) latencies: Option<Latencies>,
    /// Resident megabytes before any load.
    pub(crate) idle_megabytes: Option<f64>,
    /// Resident megabytes at the end of the load.
    pub(crate) loaded_megabytes: Option<f64>,
    /// Resident kilobytes that each idle connection adds.
    pub(crate) kilobytes_per_connection: Option<f64>,
    /// From process start to the first response, on an empty directory.
    pub(crate) first_start_ms: Option<f64>,
    /// The same after a clean shutdown.
    pub(crate) later_start_ms: Option<f64>,
    /// From process start after a crash until every partition is online.
    pub(crate) recovery_ms: Option<f64>,
    /// From killing the active controller until a topic is created.
    pub(crate) failover_ms: Option<f64>,
    pub(crate) creation_ms: Option<f64>,
}

/// Runs a produce load, and checks that every acknowledged record was stored.
pub(crate) fn produce(
    server: &Server,
    name: &str,
    spec: &ProduceLoad,
    times: Durations,
) -> Result<Metrics, String> {
    let mut client = Client::connect(server.address())?;
    let topic = client.create_topic(name, spec.partitions, spec.configs())?;
    let work = Produce::new(&client, &topic, &spec.shape(), spec.connections)?;
    let plan = spec.plan(work.payload_bytes(), times.measured);
    let mut load = Load::connect(server.address(), spec.connections, work)?;
    let warm_up = load.run(Plan { duration: times.warm_up, ..plan })?;
    let measured = run(server, &mut load, plan)?;
    check_offsets(server, &mut client, &topic, warm_up.records + measured.outcome.records)?;
    drop(load);
    client.delete_topic(&topic)?;
    Ok(measured.figures())
}

/// Runs consumers that read a cached topic repeatedly.
pub(crate) fn fetch(
    server: &Server,
    name: &str,
    connections: usize,
    bytes_max: i32,
    times: Durations,
) -> Result<Metrics, String> {
    let mut client = Client::connect(server.address())?;
    let topic = client.create_topic(name, 1, &[])?;
    if server.target != Target::Bare {
        prefill(server.address(), &client, &topic, PREFILL_BYTES, &PREFILL_SHAPE)?;
    }
    let from = FetchFrom::StartLooping;
    let unit = server.target.offset_unit();
    let shape = FetchShape { bytes_max, wait_max: FETCH_WAIT_MAX, from, unit };
    let work = Fetch::new(&mut client, &topic, shape, connections)?;
    let mut load = Load::connect(server.address(), connections, work)?;
    let plan = Plan {
        connections,
        depth: 1,
        pace: Pace::Saturate,
        duration: times.measured,
        requests_max: u64::MAX,
    };
    load.run(Plan { duration: times.warm_up, ..plan })?;
    let measured = run(server, &mut load, plan)?;
    drop(load);
    client.delete_topic(&topic)?;
    Ok(measured.figures())
}

/// Runs producers and long-polling consumers, which must receive every record.
pub(crate) fn long_poll(
    server: &Server,
    name: &str,
    spec: &ProduceLoad,
    bytes_max: i32,
    times: Durations,
) -> Result<Metrics, String> {
    let mut client = Client::connect(server.address())?;
    let topic = client.create_topic(name, spec.partitions, spec.configs())?;
    let work = Produce::new(&client, &topic, &spec.shape(), spec.connections)?;
    let plan = spec.plan(work.payload_bytes(), times.measured);
    let mut load = Load::connect(server.address(), spec.connections, work)?;
    load.run(Plan { duration: times.warm_up, ..plan })?;
    let consumers = spec.partitions as usize;
    let (from, unit) = (FetchFrom::End, server.target.offset_unit());
    let shape = FetchShape { bytes_max, wait_max: FETCH_WAIT_MAX, from, unit };
    let work = Fetch::new(&mut client, &topic, shape, consumers)?;
    let fetch_plan = Plan {
        connections: consumers,
        depth: 1,
        pace: Pace::Saturate,
        duration: times.measured + CATCH_UP_TIME,
        requests_max: u64::MAX,
    };
    let address = server.address();
    let (measured, fetched) = thread::scope(|scope| {
        let consume = move || Load::connect(address, consumers, work)?.run(fetch_plan);
        let consumer = scope.spawn(consume);
        let measured = run(server, &mut load, plan);
        (measured, consumer.join().map_err(|_| "the consumers have failed".to_owned()))
    });
    let (measured, fetched) = (measured?, fetched??);
    if fetched.records != measured.outcome.records {
        let produced = measured.outcome.records;
        return Err(format!("{} records of {produced} were fetched", fetched.records));
    }
    drop(load);
    client.delete_topic(&topic)?;
    Ok(measured.figures())
}

/// Measures the idle memory, and how much each idle connection adds.
pub(crate) fn idle(server: &Server, connections: usize) -> Result<Metrics, String> {
    thread::sleep(SETTLE_TIME);
    let before = server.process().resident_bytes()?;
    let clients: client::Result<Vec<Client>> =
        (0..connections).map(|_| Client::connect(server.address())).collect();
    let clients = clients?;
    thread::sleep(SETTLE_TIME);
    let after = server.process().resident_bytes()?;
    drop(clients);
    let added = after.saturating_sub(before) as f64 / 1024.0;
    Ok(Metrics {
        idle_megabytes: Some(before as f64 / 1e6),
        kilobytes_per_connection: Some(added / connections as f64),
        ..Metrics::default()
    })
}

/// A load's outcome, and the server's CPU time and memory.
pub(crate) struct Run {
    outcome: Outcome,
    cpu_seconds: f64,
    loaded_bytes: u64,
}

pub(crate) fn run<W: crate::load::RequestSource>(
    server: &Server,
    load: &mut Load<W>,
    plan: Plan,
) -> Result<Run, String> {
    let before = server.process().cpu_seconds()?;
    let outcome = load.run(plan)?;
    let cpu_seconds = server.process().cpu_seconds()? - before;
    if outcome.requests == 0 {
        return Err("no request completed".to_owned());
    }
    Ok(Run { outcome, cpu_seconds, loaded_bytes: server.process().resident_bytes()? })
}

impl Run {
    pub(crate) fn figures(self) -> Metrics {
        let Run { outcome, cpu_seconds, loaded_bytes } = self;
        let percentile = |percent| Some(outcome.latencies.percentile_ms(percent));
        Metrics {
            cpu_per_gigabyte: Some(cpu_seconds / (outcome.bytes as f64 / 1e9)),
            cpu_per_million: Some(cpu_seconds / (outcome.requests as f64 / 1e6)),
            requests_per_cpu: Some(outcome.requests as f64 / cpu_seconds.max(0.01)),
            megabytes_per_second: Some(outcome.megabytes_per_second()),
            requests_per_second: Some(outcome.requests_per_second()),
            unsent: Some(outcome.unsent as f64),
            p50_ms: percentile(50.0),
            p99_ms: percentile(99.0),
            p999_ms: percentile(99.9),
            max_ms: percentile(100.0),
            latencies: Some(outcome.latencies),
            loaded_megabytes: Some(loaded_bytes as f64 / 1e6),
            ..Metrics::default()
        }
    }
}

impl ProduceLoad {
    /// The settings of the topic.
    pub(crate) fn configs(&self) -> &'static [(&'static str, &'static str)] {
        if self.synced { &[("flush.messages", "1")] } else { &[] }
    }

    pub(crate) fn shape(&self) -> BatchShape {
        let Self { batch_bytes, record_bytes, keyed, .. } = *self;
        BatchShape { batch_bytes, record_bytes, keyed, acks: 1 }
    }

    pub(crate) fn plan(&self, payload_bytes: usize, duration: Duration) -> Plan {
        let pace = match self.bytes_per_second {
            Some(bytes) => Pace::Rate(bytes / payload_bytes as f64),
            None => Pace::Saturate,
        };
        let Self { connections, depth, .. } = *self;
        let requests_max = PRODUCED_BYTES_MAX / payload_bytes as u64;
        Plan { connections, depth, pace, duration, requests_max }
    }
}

/// Every record that was acknowledged must have an offset. The bare program has none.
fn check_offsets(
    server: &Server,
    client: &mut Client,
    topic: &Topic,
    records: u64,
) -> Result<(), String> {
    if server.target == Target::Bare {
        return Ok(());
    }
    let found: i64 = client.end_offsets(topic)?.iter().sum();
    match u64::try_from(found) == Ok(records) {
        true => Ok(()),
        false => Err(format!("{records} records were acknowledged, the offsets say {found}")),
    }
}

/// Fills a topic with `bytes` of batches.
pub(crate) fn prefill(
    address: SocketAddr,
    client: &Client,
    topic: &Topic,
    bytes: u64,
    shape: &BatchShape,
) -> Result<(), String> {
    let connections = 1;
    let work = Produce::new(client, topic, shape, connections)?;
    let requests_max = bytes.div_ceil(work.payload_bytes() as u64);
    let mut load = Load::connect(address, connections, work)?;
    let plan = Plan {
        connections,
        depth: 5,
        pace: Pace::Saturate,
        duration: PREFILL_TIME_MAX,
        requests_max,
    };
    let started = Instant::now();
    let outcome = load.run(plan)?;
    match outcome.requests == requests_max {
        true => Ok(()),
        false => Err(format!("filling the topic timed out after {:?}", started.elapsed())),
    }
}
