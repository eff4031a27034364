//! `acks=all` producers lose no acknowledged record and resume while nodes are killed or paused.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use base::Random;
use blackbox::wire::Batch;
use blackbox::{Cluster, NodeClient, PlainRecord, await_that};
use protocol::ErrorCode;

const TOPIC: &str = "orders";
const PARTITIONS: i32 = 3;
const BROKERS: i32 = 3;
const OUTAGE_MS_MAX: u64 = 12_000;

/// Produces to one partition, trying each broker in turn to find the leader.
struct Writer {
    acknowledged: Arc<AtomicUsize>,
    thread: JoinHandle<Vec<(i64, Vec<u8>)>>,
}

impl Writer {
    fn start(partition: i32, ports: Vec<u16>, stop: Arc<AtomicBool>) -> Writer {
        let acknowledged = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&acknowledged);
        let thread = thread::spawn(move || {
            let mut brokers: Vec<NodeClient> =
                ports.into_iter().map(NodeClient::with_short_timeout).collect();
            let (mut records, mut at) = (Vec::new(), 0);
            for number in 0.. {
                let value = format!("{partition}: {number}").into_bytes();
                let batch = Batch { values: vec![value.clone()], ..Batch::default() }.encode();
                await_that("a record is acknowledged", || {
                    let response = brokers[at].produce(TOPIC, partition, &batch);
                    let Some((ErrorCode::NONE, offset)) = response else {
                        at = (at + 1) % brokers.len();
                        return false;
                    };
                    records.push((offset, value.clone()));
                    true
                });
                counted.fetch_add(1, Ordering::Relaxed);
                // Stop only after an acknowledgement, so that the replicas end up identical.
                if stop.load(Ordering::Relaxed) {
                    break;
                }
            }
            records
        });
        Writer { acknowledged, thread }
    }
}

/// Waits until each writer has a record acknowledged that it sent after this call.
fn await_writes(writers: &[Writer]) -> Duration {
    let since = Instant::now();
    for writer in writers {
        // One request may already be in flight.
        let target = writer.acknowledged.load(Ordering::Relaxed) + 2;
        await_that("records are acknowledged", || {
            writer.acknowledged.load(Ordering::Relaxed) >= target
        });
    }
    since.elapsed()
}

fn read_partition(ports: &[u16], partition: i32) -> Vec<PlainRecord> {
    let mut brokers: Vec<NodeClient> =
        ports.iter().map(|port| NodeClient::with_short_timeout(*port)).collect();
    let mut found: Vec<PlainRecord> = Vec::new();
    await_that("the partition has been read", || {
        brokers.iter_mut().any(|broker| {
            let Some((start, end)) = broker.offset_range(TOPIC, partition) else { return false };
            assert_eq!(start, 0, "records of partition {partition} were deleted");
            loop {
                let next = found.last().map_or(0, |last| last.offset + 1);
                if next >= end {
                    return true;
                }
                match broker.fetch(TOPIC, partition, next) {
                    Some(Ok(records)) if !records.is_empty() => found.extend(records),
                    _ => return false,
                }
            }
        })
    });
    found
}

/// Kills or pauses one node at a time until `should_stop` accepts the number of faults. Returns the
/// number of acknowledged records and the longest wait for an acknowledgement.
pub(crate) fn run_with_faults(
    seed: u64,
    controllers: usize,
    mut should_stop: impl FnMut(usize) -> bool,
) -> (usize, Duration) {
    let settings = [
        ("min.insync.replicas", "2"),
        ("offsets.topic.replication.factor", "3"),
        ("replica.lag.time.max.ms", "5000"),
    ];
    let mut cluster = Cluster::start(controllers, 3, &settings);
    cluster.client().create_replicated_topic(TOPIC, PARTITIONS, 3, &[]);
    let ports: Vec<u16> = (1..=BROKERS).map(|id| cluster.node(id).port()).collect();
    let stop = Arc::new(AtomicBool::new(false));
    let writer = |partition| Writer::start(partition, ports.clone(), Arc::clone(&stop));
    let writers: Vec<Writer> = (0..PARTITIONS).map(writer).collect();
    await_writes(&writers);

    let mut random = Random::new(seed);
    let mut longest = Duration::ZERO;
    let mut done = 0;
    while !should_stop(done) {
        let mut nodes: Vec<i32> = (1..=BROKERS).collect();
        // A single controller must stay up to elect partition leaders.
        nodes.extend(cluster.controllers().into_iter().filter(|_| controllers > 1));
        let node = nodes[random.below(nodes.len() as u64) as usize];
        let outage = Duration::from_millis(random.below(OUTAGE_MS_MAX));
        let is_paused = random.below(3) == 0;
        let node = cluster.node(node);
        if is_paused {
            node.signal("STOP")
        } else {
            node.kill()
        }
        longest = longest.max(await_writes(&writers));
        thread::sleep(outage);
        if is_paused {
            node.signal("CONT")
        } else {
            node.start_and_wait()
        }
        cluster.node(1).client().await_partitions(TOPIC, |it| it.isr.len() == it.replicas.len());
        done += 1;
    }
    stop.store(true, Ordering::Relaxed);
    let mut count = 0;
    for (partition, writer) in (0..PARTITIONS).zip(writers) {
        let acknowledged = writer.thread.join().expect("no panic");
        let found = read_partition(&ports, partition);
        for (offset, value) in &acknowledged {
            let index = found.binary_search_by_key(offset, |record| record.offset);
            let record = index.ok().map(|index| &found[index].value);
            let text = String::from_utf8_lossy(value);
            assert_eq!(record, Some(value), "{partition} lost `{text}` at {offset}, seed {seed}");
        }
        count += acknowledged.len();
    }
    compare_logs(&mut cluster);
    (count, longest)
}

fn compare_logs(cluster: &mut Cluster) {
    (1..=BROKERS).for_each(|id| cluster.node(id).stop());
    for partition in 0..PARTITIONS {
        cluster.assert_identical_replicas(TOPIC, partition);
    }
}
