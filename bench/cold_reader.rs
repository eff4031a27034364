//! Produce latency while a consumer reads a log that is, or is not, in the page cache.

use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use crate::load::{Load, Pace, Plan};
use crate::measure::{self, Durations, FETCH_WAIT_MAX, Metrics, PREFILL_SHAPE, ProduceLoad};
use crate::servers::{Server, Target};
use crate::work::{Fetch, FetchFrom, FetchShape, Produce};
use client::{Client, Topic};

/// The topic that the consumer reads. It is reused across rounds.
pub(crate) const OLD_TOPIC: &str = "old-log";
/// More than the consumer can read during one measurement.
pub(crate) const OLD_BYTES: u64 = 4 << 30;
const RESPONSE_BYTES: i32 = 1 << 20;
/// The consumer's head start.
const HEAD_START: Duration = Duration::from_millis(200);
/// The wait after evicting the log. With free page reporting, a VM starts returning memory to its
/// host after 2 s, takes about 2 s per 700 MB, and stalls repeatedly meanwhile.
const PAGE_REPORTING_TIME: Duration = Duration::from_secs(14);

/// Measures once with the log cached and once with it evicted. `cold_first` sets the order.
pub(crate) fn produce(
    server: &Server,
    name: &str,
    spec: &ProduceLoad,
    cold_first: bool,
    times: Durations,
) -> Result<Metrics, String> {
    let mut client = Client::connect(server.address())?;
    let known = match server.target {
        // The minimal server reports every topic as existing, but only CreateTopics writes the log.
        Target::Bare => None,
        Target::Corelane | Target::Kafka => client.find_topic(OLD_TOPIC, 1)?,
    };
    let old = match known {
        Some(old) => old,
        None => old_log(server, &mut client)?,
    };
    let topic = client.create_topic(name, spec.partitions, spec.configs())?;
    let work = Produce::new(&client, &topic, &spec.shape(), spec.connections)?;
    let plan = spec.plan(work.payload_bytes(), times.measured);
    let mut load = Load::connect(server.address(), spec.connections, work)?;
    load.run(Plan { duration: times.warm_up, ..plan })?;
    let mut measured = Metrics::default();
    for cold in [cold_first, !cold_first] {
        set_cache(&server.data().join(format!("{OLD_TOPIC}-0")), cold)?;
        let reader = reader(server, &mut client, &old, times.measured + 2 * HEAD_START)?;
        thread::sleep(HEAD_START);
        let figures = measure::run(server, &mut load, plan)?.figures();
        reader.join().map_err(|_| "the reader has failed".to_owned())??;
        if cold {
            let warm = measured.warm_p99_ms;
            measured = Metrics { warm_p99_ms: warm, ..figures };
        } else {
            measured.warm_p99_ms = figures.p99_ms;
        }
    }
    let (cold, warm) = (measured.p99_ms, measured.warm_p99_ms);
    measured.cold_to_warm = cold.zip(warm).map(|(cold, warm)| cold / warm);
    client.delete_topic(&topic)?;
    Ok(measured)
}

fn old_log(server: &Server, client: &mut Client) -> Result<Topic, String> {
    let topic = client.create_topic(OLD_TOPIC, 1, &[])?;
    if server.target != Target::Bare {
        measure::prefill(server.address(), client, &topic, OLD_BYTES, &PREFILL_SHAPE)?;
    }
    Ok(topic)
}

/// Loads a log into the page cache, or evicts it.
fn set_cache(directory: &Path, cold: bool) -> Result<(), String> {
    // Dirty pages cannot be evicted.
    let script = match cold {
        true => "sync && for file in \"$1\"/*.log; do dd if=\"$file\" iflag=nocache count=0; done",
        false => "cat \"$1\"/*.log >/dev/null",
    };
    let mut command = Command::new("sh");
    command.args(["-c", script, "sh"]).arg(directory);
    let output = command.output().map_err(|error| format!("starting sh: {error}"))?;
    if !output.status.success() {
        return Err(format!("the page cache: {}", String::from_utf8_lossy(&output.stderr)));
    }
    if cold {
        thread::sleep(PAGE_REPORTING_TIME);
    }
    Ok(())
}

type Reader = thread::JoinHandle<Result<(), String>>;

fn reader(
    server: &Server,
    client: &mut Client,
    topic: &Topic,
    duration: Duration,
) -> Result<Reader, String> {
    let (from, unit) = (FetchFrom::StartLooping, server.target.offset_unit());
    let shape = FetchShape { bytes_max: RESPONSE_BYTES, wait_max: FETCH_WAIT_MAX, from, unit };
    let work = Fetch::new(client, topic, shape, 1)?;
    let requests_max = u64::MAX;
    let plan = Plan { connections: 1, depth: 1, pace: Pace::Saturate, duration, requests_max };
    let address = server.address();
    let read = move || Load::connect(address, 1, work)?.run(plan).map(drop);
    Ok(thread::spawn(read))
}
