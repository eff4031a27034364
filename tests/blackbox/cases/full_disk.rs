//! Three nodes under load at RF 3, while one disk at a time fills and is freed.

use std::time::{Duration, Instant};

use admin_client::PartitionInfo;
use base::Random;
use blackbox::{Cluster, NodeClient, Running, await_that, free_port};
use protocol::{ElectLeadersRequest, ErrorCode};

use crate::load::ReplicatedLoad;
use crate::monitoring::{await_ready, get};

const FAULTFS: &str = env!("CARGO_BIN_EXE_faultfs");
const NODES: [i32; 3] = [1, 2, 3];
/// Each node is the preferred leader of one partition of each topic.
const PARTITIONS: i32 = 3;
const PERF_TOPIC: &str = "perf";
const CHECKED_TOPIC: &str = "checked";
const TOPICS: [&str; 2] = [PERF_TOPIC, CHECKED_TOPIC];
const PERF_RECORDS_PER_SECOND: u64 = 2_000;
const DISK_BYTES: u64 = 4 << 30;
const RESERVE_BYTES: u64 = 16 << 20;
/// The most that the load has to write before it reaches the reserve.
const HEADROOM_BYTES_MAX: u64 = 200_000;
/// The minimum time for which the test checks that a full broker stays out of every ISR.
const FULL_FOR: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy)]
enum Fill {
    /// The load uses the last free space above the reserve.
    Gradual,
    /// Another process takes all free space at once, so that writes fail with ENOSPC.
    Sudden,
}

const FILLS: [Fill; 2] = [Fill::Gradual, Fill::Sudden];

/// Fills disks for `duration`, and in each way at least once. Then checks the logs.
pub(crate) fn run(seed: u64, duration: Duration, report: fn(&str)) {
    let mut nodes = Nodes::start();
    let perf_records = PERF_RECORDS_PER_SECOND * duration.as_secs();
    let perf = nodes.start_perf_test(perf_records);
    await_that("the perf test produces", || nodes.ends(PERF_TOPIC).iter().any(|end| *end > 0));
    let (started, mut random) = (Instant::now(), Random::new(seed));
    let first_node = random.below(NODES.len() as u64) as usize;
    let mut load = ReplicatedLoad::new(CHECKED_TOPIC, PARTITIONS, seed);
    load.run_during(&NODES.map(|node| nodes.port(node)), || {
        for (done, fill) in FILLS.into_iter().cycle().enumerate() {
            if done >= FILLS.len() && started.elapsed() > duration {
                break;
            }
            let node = NODES[(first_node + done) % NODES.len()];
            let free_bytes = match fill {
                Fill::Gradual => RESERVE_BYTES + random.below(HEADROOM_BYTES_MAX),
                Fill::Sudden => 0,
            };
            nodes.await_progress();
            let left = nodes.fill(node, free_bytes);
            let returned = nodes.free(node);
            report(&format!(
                "{fill:?} fill of node {node}: out of every ISR after {left:.1?}, back \
                 {returned:.1?} after space was freed"
            ));
        }
        nodes.await_progress();
    });
    let perf = perf.finish().ok();
    let summary = perf.stdout.lines().last().unwrap_or_default();
    assert!(summary.starts_with(&format!("{perf_records} records sent")), "{perf}");
    check_perf_records(PERF_TOPIC, &nodes.leader_ports(PERF_TOPIC), perf_records);
    load.check(&nodes.leader_ports(CHECKED_TOPIC));
    for topic in TOPICS {
        for partition in 0..PARTITIONS {
            nodes.cluster.await_identical_logs(&format!("{topic}-{partition}"), &NODES);
        }
    }
    report(&format!("kafka-producer-perf-test: {summary}"));
    report(&format!(
        "{} checked batches, none lost or duplicated; their producers' longest pause was {} ms",
        load.acknowledged(),
        load.longest_pause().as_millis(),
    ));
}

/// Checks the numbers of `--payload-monotonic`. `leaders` are ports, by partition.
pub(crate) fn check_perf_records(topic: &str, leaders: &[u16], count: u64) {
    let mut numbers = Vec::new();
    for (partition, port) in (0..).zip(leaders) {
        let records = NodeClient::new(*port).read_all(topic, partition);
        let number = |value: &[u8]| str::from_utf8(value).ok()?.parse::<u64>().ok();
        let found = records.iter().map(|record| number(&record.value).expect("a number"));
        let found = Vec::from_iter(found);
        assert!(found.is_sorted(), "partition {partition} is out of order");
        numbers.extend(found);
    }
    numbers.sort_unstable();
    let wrong = (0..).zip(&numbers).find(|(expected, found)| expected != *found);
    assert_eq!(wrong, None, "a record is lost or duplicated");
    assert_eq!(numbers.len() as u64, count);
}

/// Combined nodes, each on a disk of its own.
struct Nodes {
    cluster: Cluster,
    clients: [NodeClient; 3],
    admin_ports: [u16; 3],
}

impl Nodes {
    fn start() -> Nodes {
        let settings = [
            ("corelane.log.dir.reserve.bytes", &*RESERVE_BYTES.to_string()),
            ("min.insync.replicas", "2"),
        ];
        let mut cluster = Cluster::prepare_combined(3, &settings);
        let admin_ports = NODES.map(|id| {
            let (node, port) = (cluster.node(id), free_port());
            node.edit_properties(|it| format!("{it}corelane.admin.listener=127.0.0.1:{port}\n"));
            node.mount_faultfs(FAULTFS, DISK_BYTES);
            port
        });
        cluster.start_all();
        admin_ports.into_iter().for_each(await_ready);
        let mut clients = NODES.map(|node| NodeClient::new(cluster.node(node).port()));
        for topic in TOPICS {
            assert_eq!(
                clients[0].create_replicated_topic(topic, PARTITIONS, 3, &[]),
                Some(ErrorCode::NONE)
            );
        }
        Nodes { cluster, clients, admin_ports }
    }

    /// Its records are the numbers from 0 on, so that a duplicate cannot hide a loss.
    fn start_perf_test(&mut self, records: u64) -> Running {
        Running::start(&mut self.cluster.node(1).kafka_command(&format!(
            "producer-perf-test --topic {PERF_TOPIC} --num-records {records} --payload-monotonic \
             --throughput {PERF_RECORDS_PER_SECOND} \
             --command-property acks=all enable.idempotence=true batch.size=1024"
        )))
    }

    /// Returns how long the node took to leave every ISR. The others must carry on without it.
    fn fill(&mut self, node: i32, free_bytes: u64) -> Duration {
        let since = Instant::now();
        self.cluster.node(node).faultfs().set_free(free_bytes);
        let is_absent = |it: &PartitionInfo| it.leader != node && !it.isr.contains(&node);
        let others = Vec::from_iter(NODES.into_iter().filter(|other| *other != node));
        await_that("the full broker has left every ISR", || {
            self.partitions(&others).iter().all(is_absent)
        });
        let left = since.elapsed();
        await_that("/readyz reports the full directory", || {
            get(self.admin_ports[node as usize - 1], "/readyz").is_some_and(|(status, body)| {
                status == 503 && body.contains("a log directory is full")
            })
        });
        let (full_since, ends) = (Instant::now(), self.ends(CHECKED_TOPIC));
        await_that("the other brokers accept records", || {
            let partitions = self.partitions(&others);
            assert!(partitions.iter().all(is_absent), "node {node} is full: {partitions:?}");
            full_since.elapsed() > FULL_FOR && self.has_progressed(&ends)
        });
        left
    }

    /// Returns how long the node took to rejoin every ISR. It then leads its partitions again.
    fn free(&mut self, node: i32) -> Duration {
        let since = Instant::now();
        self.cluster.node(node).faultfs().set_capacity(DISK_BYTES);
        await_that("every replica is in sync", || {
            self.partitions(&NODES).iter().all(|it| it.isr.len() == NODES.len())
        });
        let returned = since.elapsed();
        await_ready(self.admin_ports[node as usize - 1]);
        let mut admin = self.cluster.node(node).connection();
        let elect = ElectLeadersRequest {
            topic_partitions: None,
            timeout_ms: 30_000,
            ..Default::default()
        };
        await_that("the preferred replicas lead", || {
            admin.call_at(2, &elect).expect("a response");
            self.partitions(&NODES).iter().all(|it| it.leader == it.replicas[0])
        });
        returned
    }

    fn await_progress(&mut self) {
        let ends = self.ends(CHECKED_TOPIC);
        await_that("every partition accepts records", || self.has_progressed(&ends));
    }

    fn has_progressed(&mut self, earlier_ends: &[i64]) -> bool {
        // More than the one batch that may have been in flight.
        const RECORDS: i64 = 20;
        self.ends(CHECKED_TOPIC).iter().zip(earlier_ends).all(|(end, old)| *end >= old + RECORDS)
    }

    /// The high watermarks of a topic's partitions.
    fn ends(&mut self, topic: &str) -> Vec<i64> {
        let end = |partition| {
            let mut end = None;
            await_that("the partition has a leader", || {
                // A deposed leader may still report an older high watermark.
                let bounds =
                    self.clients.iter_mut().filter_map(|it| it.offset_range(topic, partition));
                end = bounds.map(|(_, end)| end).max();
                end.is_some()
            });
            end.expect("the wait succeeded")
        };
        (0..PARTITIONS).map(end).collect()
    }

    /// The partitions of both topics, as each of these nodes describes them.
    fn partitions(&mut self, nodes: &[i32]) -> Vec<PartitionInfo> {
        let described =
            |node: &i32| TOPICS.map(|it| self.clients[*node as usize - 1].partitions(it));
        nodes.iter().flat_map(described).flatten().collect()
    }

    fn leader_ports(&mut self, topic: &str) -> Vec<u16> {
        self.clients[0].partitions(topic).iter().map(|it| self.port(it.leader)).collect()
    }

    fn port(&mut self, node: i32) -> u16 {
        self.cluster.node(node).port()
    }
}
