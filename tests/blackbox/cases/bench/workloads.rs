//! The types of workload, the verification and the search for the sustainable rate.

use std::fs;
use std::io::{self, Write};
use std::net::TcpStream;

use admin_client::SessionAdmin;
use blackbox::{Broker, CLUSTER_ID, Running};
use client::{ClientSettings, Session};
use tempfile::TempDir;

use super::{against, broker_behind, framed, latency, read_frame, results};

/// Options of each type of workload, and how often it consumes a record.
const WORKLOADS: [(&str, u64); 9] = [
    ("--topics 3 --keys zipf --producers 2 --consumers 2 --threads 2", 1),
    ("--topics 2 --clients-per-topic --keys round-robin --groups 2 --idempotence", 2),
    ("--keys uniform --linger-ms 5 --no-fetch-sessions --random-ratio 0.5", 1),
    ("--payload-file payload --record-size 100 --compression lz4", 1),
    ("--groups 3 --consumers 3 --commit-interval-ms 0 --threads 2", 3),
    ("--groups 2 --consumers 2 --group-protocol consumer --topics 2", 2),
    ("--transaction-ms 50 --producers 2 --topics 2 --keys uniform --groups 1", 1),
    ("--backlog 20K --groups 2", 2),
    ("--warmup-max 0.4", 1),
];

/// Starts every workload at once, each in its own directory.
fn start_workloads(broker: &Broker, common: &str) -> Vec<(TempDir, Running)> {
    let start = |(line, _): &(&str, u64)| {
        let dir = TempDir::new().expect("a directory");
        fs::write(dir.path().join("payload"), "some text ".repeat(25)).expect("a payload file");
        let line = format!("--rate 100 --warmup 0.1 --partitions 2 --verify {common} {line}");
        let running = against(broker, &dir, &line);
        (dir, running)
    };
    WORKLOADS.iter().map(start).collect()
}

/// Reads lines of progress until one satisfies the condition.
pub(super) fn await_interval(running: &mut Running, condition: fn(&str) -> bool) {
    running.wait_for(" errors");
    while !running.stdout().lines().last().is_some_and(condition) {
        running.wait_for(" errors");
    }
}

#[test]
fn every_workload_delivers_its_records_to_every_group() {
    let mut steps = Vec::new();
    let started = start_workloads(Broker::shared(), "--duration 1");
    for ((dir, running), (line, fan_out)) in started.into_iter().zip(WORKLOADS) {
        let finished = running.finish().ok().says("arrived once and in order");
        let step = results(&dir)["steps"][0].take();
        let acknowledged = step["acknowledged"].as_u64().unwrap();
        assert!(
            acknowledged >= 100 && step["consumed"] == acknowledged * fan_out,
            "{line}: {step}"
        );
        assert_eq!(finished.stdout.contains("Only 6 of 9 consumers"), line.contains("--groups 3"));
        assert_eq!(step["incremental_fetches"] == 0, line.contains("--no-fetch"), "{line}");
        steps.push(step);
    }
    assert!(steps[1]["producers"] == 2 && steps[1]["consumers"] == 4, "{}", steps[1]);
    assert!(steps[6]["commit"].is_object(), "{}", steps[6]);
    let backlog = &steps[7]["backlog"];
    assert!(
        backlog["records"].as_u64() >= Some(21) && backlog["drain_seconds"].is_f64(),
        "{backlog}"
    );
    assert!(steps[8]["is_steady"].is_boolean() && steps[8]["warmup_seconds"].as_f64() > Some(0.3));
}

#[test]
fn a_frozen_broker_shows_in_the_percentiles_of_every_workload() {
    // The older transaction protocol, which the shared broker does not cover.
    let mut broker = Broker::prepare(&[]);
    broker.format(&format!("-t {CLUSTER_ID} --feature transaction.version=1")).ok();
    broker.start_and_wait();
    let mut started = start_workloads(&broker, "--duration 100");
    for (_, running) in &mut started {
        await_interval(running, |line| !line.contains(" 0 records/s"));
    }
    broker.signal("STOP");
    // Each process reports a whole second without an acknowledgement.
    started.iter_mut().for_each(|(_, running)| running.wait_for(" 0 records/s"));
    broker.signal("CONT");
    for (_, running) in &mut started {
        // A dash marks an interval without acknowledged or without consumed records.
        await_interval(running, |line| !line.contains('–'));
        running.signal("INT");
    }
    for ((dir, running), (line, _)) in started.into_iter().zip(WORKLOADS) {
        let finished = running.finish().fails().says("interrupted");
        finished.says("arrived once and in order").says("the longest pause of deliveries");
        let run = results(&dir);
        // A closed loop would have only a few slow records, and no trace of them at p99.
        for kind in ["produce", "end_to_end"] {
            let buckets = run["steps"][0][kind]["histogram"].as_array().unwrap().iter();
            let slow = buckets.filter(|bucket| bucket[0].as_u64() > Some(500_000_000));
            let slow: u64 = slow.map(|bucket| bucket[1].as_u64().unwrap()).sum();
            assert!(slow >= 40 && latency(&run, kind, "p99_ms") > 500.0, "{line}: {kind}: {slow}");
        }
        assert!(latency(&run, "produce_pause", "ms") > 900.0, "{line}");
        let has_committed = run["steps"][0]["offset_commits"].as_u64() > Some(0);
        assert!(has_committed || !line.contains("--commit-interval-ms 0"), "{line}");
    }
}

#[test]
fn verification_detects_lost_duplicated_and_reordered_records() {
    let ((broker, _), dir) = (broker_behind(serve_incorrectly), TempDir::new().unwrap());
    let line = "--warmup 0 --duration 0.03 --partitions 1 --batch-size 0 --verify";
    let finished = against(&broker, &dir, line).finish();
    finished.fails().says("verification failed: 1 lost, 2 duplicated, 3 reordered");
}

#[test]
fn the_fetch_wait_of_a_consumer_without_records_is_no_part_of_the_drain() {
    let (broker, dir) = (Broker::shared(), TempDir::new().unwrap());
    let line = "--rate 100 --warmup 0 --duration 0.01 --backlog 10K --partitions 2 --consumers 2 \
                --keys uniform --key-count 1 --fetch-wait-ms 1000";
    against(broker, &dir, line).finish().ok();
    let run = results(&dir);
    // The oldest record of the backlog waited for the whole drain.
    let drain_ms = latency(&run, "backlog", "drain_seconds") * 1e3;
    assert!(drain_ms < 2.0 * latency(&run, "end_to_end", "max_ms"), "{run}");
}

#[test]
fn a_search_reports_its_trials_and_fails_if_no_rate_holds_the_p99() {
    let (broker, dir) = (Broker::shared(), TempDir::new().unwrap());
    let line = "--rate 4 --warmup 0 --duration 0.05 --find-rate --p99-ms 0.001";
    against(broker, &dir, line).finish().fails().says("no rate was sustainable: at rate 1, ");
    let run = results(&dir);
    let rates = run["steps"].as_array().unwrap().iter().map(|step| &step["target_rate"]);
    assert_eq!(Vec::from_iter(rates), [4, 2, 1]);
    assert!(run["sustainable"]["records_per_second"].is_null());
}

#[test]
fn a_deleted_topic_ends_the_run() {
    let (broker, dir) = (Broker::shared(), TempDir::new().unwrap());
    let line =
        "--rate 50 --warmup 0 --duration 3600 --topic bench-deleted --topics 2 --partitions 1";
    let mut running = against(broker, &dir, line);
    running.wait_for(" 1 s ");
    Session::new(vec![broker.address()], ClientSettings::default())
        .delete_topic("bench-deleted-1")
        .unwrap();
    running.finish().fails().says("topic \"bench-deleted-1\" was deleted during the run");
}

/// Acknowledges every Produce, but drops one, repeats two, and delays three behind a later one.
fn serve_incorrectly(mut client: TcpStream, port: u16) -> io::Result<()> {
    let (mut broker, mut produces) = (TcpStream::connect(("127.0.0.1", port))?, 0);
    let (mut response, mut delayed) = (Vec::new(), Vec::new());
    loop {
        let request = read_frame(&mut client)?;
        produces += usize::from(request[..2] == [0, 0]);
        let mut forwarded = vec![request.clone()];
        match produces {
            3 => forwarded.clear(),
            5 | 6 => forwarded.push(request.clone()),
            8..=10 => delayed.append(&mut forwarded),
            _ => forwarded.append(&mut delayed),
        }
        for request in forwarded {
            broker.write_all(&framed(&request))?;
            response = read_frame(&mut broker)?;
        }
        // The last response serves for this request, with its correlation id.
        client.write_all(&framed(&[&request[4..8], &response[4..]].concat()))?;
    }
}
