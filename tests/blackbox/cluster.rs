//! A cluster of local node processes.

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use harness::{Layout, Member, Quorum, Roles};

use crate::CLUSTER_ID;
use crate::broker::{Broker, FIRST_CONTROLLER};
use crate::process::{OrPanic, await_that};

/// The nodes of a cluster. Methods panic when they fail or time out.
#[derive(Debug)]
pub struct Cluster {
    pub(crate) layout: Layout,
    nodes: Vec<(i32, Broker)>,
}

impl Cluster {
    /// Starts controllers with ids from 101 and brokers with ids from 1, all with these settings.
    pub fn start(controllers: usize, brokers: usize, settings: &[(&str, &str)]) -> Cluster {
        let mut cluster = Cluster::prepare(controllers, brokers, settings);
        cluster.start_all();
        cluster
    }

    /// Starts combined nodes with ids from 1.
    pub fn start_combined(count: i32, settings: &[(&str, &str)]) -> Cluster {
        let mut cluster = Cluster::prepare_combined(count, settings);
        cluster.start_all();
        cluster
    }

    /// As [`Cluster::start`], without formatting or starting the nodes.
    pub fn prepare(controllers: usize, brokers: usize, settings: &[(&str, &str)]) -> Cluster {
        Cluster::prepare_layout(separate_roles(controllers, brokers), settings)
    }

    /// As [`Cluster::start_combined`], without formatting or starting the nodes.
    pub fn prepare_combined(count: i32, settings: &[(&str, &str)]) -> Cluster {
        Cluster::prepare_layout(combined_roles(count), settings)
    }

    /// As [`Cluster::prepare_combined`], with a dynamic quorum.
    pub fn prepare_dynamic(count: i32, settings: &[(&str, &str)]) -> Cluster {
        Cluster::prepare_layout(
            Layout { quorum: Quorum::Dynamic, ..combined_roles(count) },
            settings,
        )
    }

    pub(crate) fn prepare_layout(layout: Layout, settings: &[(&str, &str)]) -> Cluster {
        let node = |member: &Member| (member.id, Broker::prepare_in(&layout, *member, settings));
        Cluster { nodes: layout.members.iter().map(node).collect(), layout }
    }

    /// Formats and starts the nodes of a prepared cluster.
    pub fn start_all(&mut self) {
        for (id, node) in &mut self.nodes {
            let options = self.layout.format_options(*id, true).join(" ");
            node.format(&format!("--cluster-id {CLUSTER_ID} {options}")).ok();
            node.launch();
        }
        self.nodes.iter_mut().for_each(|(_, node)| node.wait_until_ready());
    }

    /// The node with this id.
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
    /// When they still differ after `WAIT_TIMEOUT`.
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

    /// Prepares another node that is only a broker.
    pub(crate) fn add_broker(&mut self, id: i32, settings: &[(&str, &str)]) {
        let member = Member::reserve(id, Roles::Broker).or_panic();
        self.layout.members.push(member);
        self.nodes.push((id, Broker::prepare_in(&self.layout, member, settings)));
    }

    pub(crate) fn remove(&mut self, id: i32) {
        self.layout.members.retain(|member| member.id != id);
        self.nodes.retain(|(known, _)| *known != id);
    }

    /// The ids of the nodes that are only controllers.
    pub fn controllers(&self) -> Vec<i32> {
        self.nodes.iter().map(|(id, _)| *id).filter(|id| *id >= FIRST_CONTROLLER).collect()
    }
}

pub(crate) fn separate_roles(controllers: usize, brokers: usize) -> Layout {
    let controllers = (FIRST_CONTROLLER..).take(controllers).map(|id| (id, Roles::Controller));
    let brokers = (1..).take(brokers).map(|id| (id, Roles::Broker));
    Layout::reserve(controllers.chain(brokers)).or_panic()
}

pub(crate) fn combined_roles(count: i32) -> Layout {
    Layout::reserve((1..=count).map(|id| (id, Roles::Combined))).or_panic()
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
