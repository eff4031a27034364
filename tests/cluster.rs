//! Several nodes that are one cluster, each in a process of its own.

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use crate::broker::{Broker, CLUSTER_ID, free_port};
use crate::process::await_that;

/// The number of the first controller; brokers are counted from 1 on.
const FIRST_CONTROLLER: i32 = 101;

/// Controllers, and brokers beside them.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<(i32, Broker)>,
}

impl Cluster {
    /// Starts so many controllers, numbered from 101 on, and brokers, numbered from 1 on, all with
    /// these settings.
    ///
    /// # Panics
    /// When one of them doesn't come up; its log is shown.
    pub fn start(controllers: usize, brokers: usize, settings: &[(&str, &str)]) -> Cluster {
        let mut cluster = Cluster::prepare(controllers, brokers, settings);
        cluster.start_all();
        cluster
    }

    /// Starts nodes, numbered from 1 on, that are all both broker and controller.
    ///
    /// # Panics
    /// When one of them doesn't come up; its log is shown.
    pub fn start_combined(count: i32, settings: &[(&str, &str)]) -> Cluster {
        let mut cluster = Cluster::prepare_combined(count, settings);
        cluster.start_all();
        cluster
    }

    /// Writes the settings of such nodes, without formatting or starting them.
    pub fn prepare_combined(count: i32, settings: &[(&str, &str)]) -> Cluster {
        let ports: Vec<_> = (1..=count).map(|id| (id, (free_port(), free_port()))).collect();
        let voters = ports.iter().map(|(id, (_, port))| format!("{id}@127.0.0.1:{port}"));
        let voters = voters.collect::<Vec<_>>().join(",");
        let node = |(id, ports): (i32, (u16, u16))| {
            let own = [("node.id", &*id.to_string()), ("controller.quorum.voters", &voters)];
            (id, Broker::prepare_at(ports, &[&own, settings].concat()))
        };
        Cluster { nodes: ports.into_iter().map(node).collect() }
    }

    /// Formats and starts the nodes of a cluster that was only prepared.
    ///
    /// # Panics
    /// When one of them doesn't come up; its log is shown.
    pub fn start_all(&mut self) {
        for (_, node) in &mut self.nodes {
            node.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
            node.launch();
        }
        self.nodes.iter_mut().for_each(|(_, node)| node.wait_until_ready());
    }

    /// Writes the settings of nodes that are neither formatted nor started yet.
    ///
    /// # Panics
    /// When they cannot be written.
    pub fn prepare(controllers: usize, brokers: usize, settings: &[(&str, &str)]) -> Cluster {
        let controllers: Vec<(i32, u16)> =
            (FIRST_CONTROLLER..).zip((0..controllers).map(|_| free_port())).collect();
        let voter = |(id, port): &(i32, u16)| format!("{id}@127.0.0.1:{port}");
        let voters = controllers.iter().map(voter).collect::<Vec<_>>().join(",");
        let node = |id: i32, role: &str, ports: (u16, u16)| {
            let (name, port) =
                if role == "broker" { ("PLAINTEXT", ports.0) } else { ("CONTROLLER", ports.1) };
            let (number, listener) = (id.to_string(), format!("{name}://127.0.0.1:{port}"));
            let own = [
                ("process.roles", role),
                ("node.id", &number),
                ("listeners", &listener),
                ("controller.quorum.voters", &voters),
            ];
            let own: Vec<(&str, &str)> = own.iter().chain(settings).copied().collect();
            (id, Broker::prepare_at(ports, &own))
        };
        let some_controller = controllers.first().map_or(0, |(_, port)| *port);
        let brokers = (1..).zip((0..brokers).map(|_| free_port()));
        let brokers = brokers.map(|(id, port)| node(id, "broker", (port, some_controller)));
        let brokers: Vec<(i32, Broker)> = brokers.collect();
        // A controller answers only there.
        let nodes = controllers.iter().map(|(id, port)| node(*id, "controller", (*port, *port)));
        Cluster { nodes: nodes.chain(brokers).collect() }
    }

    /// The node with this number.
    ///
    /// # Panics
    /// When there is none.
    pub fn node(&mut self, id: i32) -> &mut Broker {
        let node = self.nodes.iter_mut().find(|(known, _)| *known == id);
        &mut node.unwrap_or_else(|| panic!("there is no node {id}")).1
    }

    /// Compares a partition's log on all brokers byte by byte, wherever their segments roll.
    /// Returns its size.
    ///
    /// # Panics
    /// When a broker has no replica, or one that differs.
    #[track_caller]
    pub fn assert_identical_replicas(&self, topic: &str, partition: i32) -> usize {
        let mut brokers = self.ids();
        brokers.retain(|id| *id < FIRST_CONTROLLER);
        let compared = self.compare_logs(&format!("{topic}-{partition}"), &brokers);
        compared.unwrap_or_else(|difference| panic!("{difference}"))
    }

    /// Waits until these nodes have the same bytes in the log directory `name`.
    ///
    /// # Panics
    /// When they still differ after `TIME_MAX`.
    #[track_caller]
    pub fn await_identical_logs(&self, name: &str, nodes: &[i32]) {
        let what = format!("{name} is identical on {nodes:?}");
        await_that(&what, || self.compare_logs(name, nodes).is_ok());
    }

    /// The size of the logs, or where they differ.
    fn compare_logs(&self, name: &str, nodes: &[i32]) -> Result<usize, String> {
        let mut logs: Vec<_> = nodes
            .iter()
            .map(|id| (id, open_log(&self.get(*id).on_disk("data").join(name))))
            .collect();
        let mut position = 0;
        loop {
            let mut chunks = logs.iter_mut().map(|(id, log)| {
                let mut chunk = Vec::new();
                log.take(1 << 20).read_to_end(&mut chunk).expect("reading a segment");
                (id, chunk)
            });
            let (first, expected) = chunks.next().expect("a broker");
            if let Some((id, _)) = chunks.find(|(_, chunk)| *chunk != expected) {
                return Err(format!("{name} differs on {first} and {id} after {position}"));
            }
            if expected.is_empty() {
                return Ok(position);
            }
            position += expected.len();
        }
    }

    /// The ids of all nodes.
    pub fn ids(&self) -> Vec<i32> {
        self.nodes.iter().map(|(id, _)| *id).collect()
    }

    pub(crate) fn get(&self, id: i32) -> &Broker {
        let node = self.nodes.iter().find(|(known, _)| *known == id);
        &node.unwrap_or_else(|| panic!("there is no node {id}")).1
    }

    pub(crate) fn insert(&mut self, id: i32, node: Broker) {
        self.nodes.push((id, node));
    }

    pub(crate) fn remove(&mut self, id: i32) {
        self.nodes.retain(|(known, _)| *known != id);
    }

    /// The numbers of the controllers.
    pub fn controllers(&self) -> Vec<i32> {
        self.nodes.iter().map(|(id, _)| *id).filter(|id| *id >= FIRST_CONTROLLER).collect()
    }

    /// Who leads the controllers, and in which epoch, as a broker is told.
    ///
    /// # Panics
    /// When nobody does for too long.
    pub fn leader(&mut self, broker: i32) -> (i32, i32) {
        let broker = self.node(broker);
        let mut found = (-1, -1);
        await_that("the controllers have a leader", || {
            let status = broker.kafka("metadata-quorum describe --status");
            let field = |name: &str| {
                let line = status.stdout.lines().find_map(|line| line.strip_prefix(name));
                line.and_then(|value| value.trim().parse().ok()).unwrap_or(-1)
            };
            found = (field("LeaderId:"), field("LeaderEpoch:"));
            found.0 >= FIRST_CONTROLLER
        });
        found
    }

    /// Waits until what `kafka-topics` says of a topic has these words in its lines about
    /// partitions, in their order.
    ///
    /// # Panics
    /// When they do not come in `TIME_MAX`.
    #[track_caller]
    pub fn await_partitions(&mut self, broker: i32, topic: &str, words: &str) {
        let broker = self.node(broker);
        await_that(&format!("`{words}` of {topic}"), || {
            let said = broker.kafka(&format!("topics --describe --topic {topic}"));
            let lines = said.stdout.lines().filter(|line| line.contains("Partition: "));
            let lines = lines.map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
            let lines: Vec<String> = lines.collect();
            !lines.is_empty() && lines.iter().all(|line| line.contains(words))
        });
    }
}

/// The segment files in a partition's directory, in offset order.
///
/// # Panics
/// When the directory cannot be read.
pub fn segments(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("a partition's directory");
    let mut files: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "log"));
    files.sort();
    files
}

fn open_log(directory: &Path) -> Box<dyn Read> {
    segments(directory).iter().fold(Box::new(io::empty()), |log, segment| {
        Box::new(log.chain(fs::File::open(segment).expect("a segment")))
    })
}
