//! Replaces each container of a cluster under load, and checks that no acknowledged record is lost.

use std::fs;
use std::path::Path;
use std::time::Instant;

use blackbox::{Running, TestClient, await_that, segments, tool_at};

use crate::campaign::log_progress;
use crate::deployment::RUNNING;
use crate::deployment::podman::Podman;
use crate::load::ReplicatedLoad;

const PARTITIONS: i32 = 3;
const PERF_TOPIC: &str = "perf";
const CHECKED_TOPIC: &str = "checked";
/// Records of 1,000 bytes.
const RECORDS_PER_SECOND: i64 = 1_000;
/// For one restart of each node.
const RECORDS_PER_ROUND: i64 = 90 * RECORDS_PER_SECOND;
const SEED: u64 = 7;

/// A container, and the arguments of the Podman commands that manage it.
pub(super) struct Node {
    pub(super) id: i32,
    pub(super) container: String,
    /// Its published client port.
    pub(super) port: u16,
    pub(super) volume: String,
    /// Relative to the volume.
    pub(super) log_directory: &'static str,
    pub(super) start: Vec<String>,
    /// Removes it once it has exited, and keeps the volume.
    pub(super) remove: Vec<String>,
    pub(super) probes: Vec<Vec<String>>,
}

struct Deployment<'a> {
    podman: &'a Podman,
    nodes: &'a [Node],
    backend: &'a str,
    client: TestClient,
}

/// One round with SIGTERM and one with SIGKILL. `inspect` runs once the nodes are ready.
pub(super) fn restart_each_under_load(
    podman: &Podman,
    nodes: &[Node],
    backend: &str,
    inspect: impl FnOnce(),
) {
    let deployment = Deployment { podman, nodes, backend, client: client_of(nodes.iter()) };
    nodes.iter().for_each(|node| drop(podman.run(&node.start).ok()));
    nodes.iter().for_each(|node| drop(deployment.await_ready(node)));
    inspect();
    for topic in [PERF_TOPIC, CHECKED_TOPIC] {
        deployment.client.create_replicated_topic(
            topic,
            PARTITIONS,
            3,
            &[("min.insync.replicas", "2")],
        );
    }
    let mut load = ReplicatedLoad::new(CHECKED_TOPIC, PARTITIONS, SEED);
    for (signal, exit_code) in [("TERM", "0"), ("KILL", "137")] {
        deployment.run_round(&mut load, signal, exit_code);
    }
    let bytes = deployment.await_identical_replicas();
    log_progress(&format!(
        "{backend}: {} batches acknowledged to the checked producers, none lost; longest pause \
         {:.1?}; {} MB identical on each volume",
        load.acknowledged(),
        load.longest_pause(),
        bytes / 1_000_000
    ));
}

impl Deployment<'_> {
    fn run_round(&self, load: &mut ReplicatedLoad, signal: &str, exit_code: &str) {
        let before = stored(&self.client);
        let ports: Vec<u16> = self.nodes.iter().map(|node| node.port).collect();
        let line = format!(
            "producer-perf-test --bootstrap-server {{}} --topic {PERF_TOPIC} --record-size 1000 \
             --num-records {RECORDS_PER_ROUND} --throughput {RECORDS_PER_SECOND} \
             --command-property acks=all enable.idempotence=true"
        );
        let mut perf = Running::start(&mut tool_at(&line, ports[0]));
        await_that("the perf test begins", || stored(&self.client) > before);
        load.run_during(&ports, || {
            for node in self.nodes {
                let since = Instant::now();
                self.replace(node, signal, exit_code);
                log_progress(&format!(
                    "SIG{signal} of {}: in sync after {:.1?}",
                    node.container,
                    since.elapsed()
                ));
            }
        });
        assert!(!perf.has_exited(), "the perf test ended before the restarts: {}", perf.finish());
        let perf = perf.finish().ok();
        let summary = perf.stdout.lines().last().unwrap_or_default();
        assert!(summary.starts_with(&format!("{RECORDS_PER_ROUND} records sent")), "{perf}");
        // The producer is idempotent: its retries add no duplicates that could hide a loss.
        assert_eq!(stored(&self.client) - before, RECORDS_PER_ROUND, "{perf}");
        log_progress(&format!("kafka-producer-perf-test: {summary}"));
        let port = |id| self.nodes.iter().find(|node| node.id == id).expect("a leader").port;
        let partitions = self.client.partitions(CHECKED_TOPIC);
        load.check(&Vec::from_iter(partitions.iter().map(|partition| port(partition.leader))));
    }

    /// The new container has the old volume and another IP address.
    fn replace(&self, node: &Node, signal: &str, exit_code: &str) {
        self.podman.run(&["kill", "--signal", signal, &node.container]).ok();
        self.podman.run(&["wait", &node.container]).ok().prints(exit_code);
        self.podman.run(&node.remove).ok();
        let others = client_of(self.nodes.iter().filter(|other| other.id != node.id));
        others.await_partitions(PERF_TOPIC, |partition| !partition.isr.contains(&node.id));
        let before = stored(&others);
        await_that("the perf test continues without the node", || stored(&others) > before);
        self.podman.run(&node.start).ok();
        let log = self.await_ready(node);
        assert!(!log.contains("Formatting"), "{log}");
        others.await_full_isrs();
    }

    /// Returns the node's log.
    fn await_ready(&self, node: &Node) -> String {
        for probe in &node.probes {
            await_that(&probe.join(" "), || self.podman.run(probe).status.success());
        }
        let mut log = String::new();
        await_that("the node logs its start", || {
            log = self.podman.run(&["logs", &node.container]).ok().to_string();
            log.contains(RUNNING)
        });
        let backend = log.lines().find(|line| line.contains("I/O backend")).unwrap_or_default();
        assert_eq!(backend.contains("epoll"), self.backend == "epoll", "{log}");
        assert!(backend.contains(self.backend) && !log.contains("ignoring"), "{log}");
        log
    }

    /// Returns the bytes on each volume.
    fn await_identical_replicas(&self) -> usize {
        let directory = |node: &Node| {
            let line = ["volume", "inspect", "--format={{.Mountpoint}}", &node.volume];
            Path::new(self.podman.run(&line).ok().stdout.trim()).join(node.log_directory)
        };
        let directories: Vec<_> = self.nodes.iter().map(directory).collect();
        let mut bytes = 0;
        for topic in [PERF_TOPIC, CHECKED_TOPIC] {
            for partition in 0..PARTITIONS {
                let read = |directory: &Path| {
                    let files = segments(&directory.join(format!("{topic}-{partition}")));
                    files.iter().map(|file| fs::read(file).unwrap()).collect::<Vec<_>>().concat()
                };
                await_that(&format!("the replicas of {topic}-{partition} are identical"), || {
                    let first = read(&directories[0]);
                    directories[1..].iter().all(|other| read(other) == first)
                });
                bytes += read(&directories[0]).len();
            }
        }
        bytes
    }
}

fn client_of<'a>(nodes: impl Iterator<Item = &'a Node>) -> TestClient {
    TestClient::new(nodes.map(|node| format!("127.0.0.1:{}", node.port)).collect())
}

fn stored(client: &TestClient) -> i64 {
    client.end_offsets(PERF_TOPIC).iter().sum()
}
