//! A cluster as it runs in production, under load, while one node at a time is paused or killed.

mod pipeliners;

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use base::Random;
use blackbox::{Cluster, NodeClient, Running, Target, await_that, target};
use protocol::ErrorCode;

use self::pipeliners::{Acknowledged, Pipeliners};

const NODES: [i32; 3] = [1, 2, 3];
const PARTITIONS: i32 = 6;
const PERF_TOPIC: &str = "perf";
const PIPELINED_TOPIC: &str = "pipelined";
const CONNECTIONS: i32 = 1_000;
/// Records of 1,000 bytes: ten minutes take about 2.5 GB on each node.
const PERF_RECORDS_PER_SECOND: u64 = 4_000;
const RSS_BYTES_MAX: u64 = 512_000_000;
const METADATA_REFRESH: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// Shorter than a broker session: requests pile up and then complete.
    ShortPause,
    /// Lasts until the clients have failed over.
    Kill,
    /// Lasts until the clients have failed over, so the node resumes as a deposed leader.
    LongPause,
    /// The node is back before the controller has noticed.
    KillAndRestart,
}

/// Faults cycle in this order.
const FAULTS: [Fault; 4] =
    [Fault::ShortPause, Fault::Kill, Fault::LongPause, Fault::KillAndRestart];
const FAULTS_MIN: usize = 3;

pub(crate) struct Soak {
    cluster: Cluster,
    clients: BTreeMap<i32, NodeClient>,
    pipeliners: Pipeliners,
    perf_records: i64,
    /// When the first record of the perf test was stored.
    started: Instant,
    /// The highest of any incarnation of any node.
    peak_rss_bytes: u64,
}

impl Soak {
    /// Injects faults for `duration`, then checks the logs against the acknowledgements.
    pub(crate) fn run(seed: u64, duration: Duration, producer_settings: &str, report: fn(&str)) {
        let mut soak = Soak::start(duration);
        let perf = soak.start_perf_test(producer_settings);
        soak.await_perf_records(1);
        soak.started = Instant::now();
        soak.await_pipeliners(1);
        let mut random = Random::new(seed);
        for (done, fault) in FAULTS.into_iter().cycle().enumerate() {
            if done >= FAULTS_MIN && soak.started.elapsed() > duration {
                break;
            }
            let since = Instant::now();
            let node = soak.inject(fault, &mut random);
            soak.await_recovery();
            report(&format!("{fault:?} of node {node}: recovered in {:.1?}", since.elapsed()));
        }
        let perf = perf.finish().ok();
        let summary = perf.stdout.lines().last().unwrap_or_default();
        assert!(summary.starts_with(&format!("{} records sent", soak.perf_records)), "{perf}");
        let acknowledged = soak.pipeliners.finish();
        soak.check_acknowledged(&acknowledged);
        // The producer is idempotent: its retries add no duplicates that could hide a loss.
        assert_eq!(soak.perf_records_stored(), soak.perf_records, "{perf}");
        NODES.into_iter().for_each(|node| soak.kill(node));
        let mut bytes = 0;
        for topic in [PERF_TOPIC, PIPELINED_TOPIC] {
            for partition in 0..PARTITIONS {
                bytes += soak.cluster.assert_identical_replicas(topic, partition);
            }
        }
        report(&format!("kafka-producer-perf-test: {summary}"));
        report(&format!(
            "{} records acknowledged to {CONNECTIONS} other connections, none lost; {} MB \
             identical on each node; peak RSS {} MB",
            acknowledged.len(),
            bytes / 1_000_000,
            soak.peak_rss_bytes / 1_000_000,
        ));
    }

    fn start(duration: Duration) -> Soak {
        blackbox::allow_open_files(2 * CONNECTIONS as usize);
        let mut cluster = Cluster::start_combined(3, &[]);
        let ports = BTreeMap::from(NODES.map(|node| (node, cluster.node(node).port())));
        for topic in [PERF_TOPIC, PIPELINED_TOPIC] {
            let (mut client, min_isr) =
                (NodeClient::new(ports[&1]), [("min.insync.replicas", "2")]);
            assert_eq!(
                client.create_replicated_topic(topic, PARTITIONS, 3, &min_isr),
                Some(ErrorCode::NONE)
            );
        }
        Soak {
            cluster,
            clients: ports.iter().map(|(node, port)| (*node, NodeClient::new(*port))).collect(),
            pipeliners: Pipeliners::start(PIPELINED_TOPIC, PARTITIONS, CONNECTIONS, ports),
            perf_records: (PERF_RECORDS_PER_SECOND * duration.as_secs()).cast_signed(),
            started: Instant::now(),
            peak_rss_bytes: 0,
        }
    }

    fn start_perf_test(&mut self, settings: &str) -> Running {
        let (second, third) = (self.cluster.node(2).address(), self.cluster.node(3).address());
        Running::start(&mut self.cluster.node(1).kafka_command(&format!(
            "producer-perf-test --bootstrap-server {{}},{second},{third} --topic {PERF_TOPIC} \
             --num-records {} --record-size 1000 --throughput {PERF_RECORDS_PER_SECOND} \
             --command-property acks=all enable.idempotence=true {settings}",
            self.perf_records
        )))
    }

    /// Applies a fault to a node and ends it again. Returns the node.
    fn inject(&mut self, fault: Fault, random: &mut Random) -> i32 {
        let node = match fault {
            Fault::ShortPause | Fault::KillAndRestart => NODES[random.below(3) as usize],
            Fault::Kill | Fault::LongPause => {
                self.find_leader(PIPELINED_TOPIC, random.below(PARTITIONS as u64) as i32).0
            }
        };
        let is_pause = matches!(fault, Fault::ShortPause | Fault::LongPause);
        if is_pause {
            self.cluster.node(node).signal("STOP")
        } else {
            self.kill(node)
        }
        match fault {
            Fault::ShortPause => thread::sleep(Duration::from_millis(1_000 + random.below(2_000))),
            Fault::Kill | Fault::LongPause => self.await_pipeliners(node % 3 + 1),
            Fault::KillAndRestart => {}
        }
        let broker = self.cluster.node(node);
        if is_pause {
            broker.signal("CONT")
        } else {
            broker.start_and_wait()
        }
        node
    }

    fn kill(&mut self, node: i32) {
        let broker = self.cluster.node(node);
        let peak = broker.peak_rss_bytes();
        assert!(peak < RSS_BYTES_MAX || target() == Target::Kafka, "node {node} took {peak} bytes");
        self.peak_rss_bytes = self.peak_rss_bytes.max(peak);
        broker.kill();
    }

    /// Waits until every replica is in sync and every client has made progress. The perf test must
    /// also be back on schedule: a backlog that grew with each fault would expire in its buffer.
    fn await_recovery(&mut self) {
        await_that("all replicas are in sync", || {
            self.refresh_leaders(1);
            self.clients.values_mut().all(|client| {
                let topics = [PERF_TOPIC, PIPELINED_TOPIC].map(|topic| client.partitions(topic));
                topics.iter().flatten().all(|partition| partition.isr.len() == NODES.len())
            })
        });
        let due = (PERF_RECORDS_PER_SECOND * self.started.elapsed().as_secs()).cast_signed();
        let wanted = due.max(self.perf_records_stored() + 1).min(self.perf_records);
        self.await_pipeliners(1);
        self.await_perf_records(wanted);
    }

    fn await_perf_records(&mut self, count: i64) {
        await_that("the perf test makes progress", || {
            self.refresh_leaders(1);
            self.perf_records_stored() >= count
        });
    }

    /// Waits until every connection has had a pipeline acknowledged that it sent after this call.
    fn await_pipeliners(&mut self, healthy_node: i32) {
        self.pipeliners.next_phase();
        await_that("every connection makes progress", || {
            self.refresh_leaders(healthy_node);
            self.pipeliners.have_all_progressed()
        });
    }

    fn refresh_leaders(&mut self, node: i32) {
        let partitions = self.client(node).partitions(PIPELINED_TOPIC);
        self.pipeliners.set_leaders(partitions.iter().map(|partition| partition.leader));
        thread::sleep(METADATA_REFRESH);
    }

    fn perf_records_stored(&mut self) -> i64 {
        (0..PARTITIONS).map(|partition| self.find_leader(PERF_TOPIC, partition).1).sum()
    }

    fn check_acknowledged(&mut self, acknowledged: &[Acknowledged]) {
        for partition in 0..PARTITIONS {
            // The controller may move leadership back to the preferred replica meanwhile.
            let (mut values, end) = (Vec::new(), self.find_leader(PIPELINED_TOPIC, partition).1);
            await_that("the whole partition is fetched", || {
                let (leader, _) = self.find_leader(PIPELINED_TOPIC, partition);
                let fetched =
                    self.client(leader).fetch(PIPELINED_TOPIC, partition, values.len() as i64);
                for record in fetched.and_then(Result::ok).unwrap_or_default() {
                    assert_eq!(record.offset, values.len() as i64, "a gap in {partition}");
                    values.push(record.value);
                }
                values.len() as i64 >= end
            });
            for record in acknowledged.iter().filter(|record| record.partition == partition) {
                let found = values.get(record.offset as usize).map(Vec::as_slice);
                assert_eq!(found, Some(&record.value.to_be_bytes()[..]), "lost: {record:?}");
            }
        }
    }

    /// The leader of a partition and its high watermark. All nodes must be running.
    fn find_leader(&mut self, topic: &str, partition: i32) -> (i32, i64) {
        let mut found = None;
        await_that("the partition has a leader", || {
            let mut clients = self.clients.iter_mut();
            found =
                clients.find_map(|(node, it)| Some((*node, it.offset_range(topic, partition)?.1)));
            found.is_some()
        });
        found.expect("the wait succeeded")
    }

    fn client(&mut self, node: i32) -> &mut NodeClient {
        self.clients.get_mut(&node).expect("a node of the cluster")
    }
}
