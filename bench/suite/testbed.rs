//! A running cluster that several measurements share, and its one loaded topic.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use admin_client::{ClientAdmin, SessionAdmin, Topic};
use base::SortedMap;
use client::requests::new_topic;
use client::{Client, succeeded};
use client::{ClientSettings, Session};
use harness::Process;
use loadgen::{Partitioner, Rate, Step, Workload};
use protocol::{FindCoordinatorRequest, Str};
use tempfile::TempDir;

use super::object_store::{Backend, ObjectStore};
use crate::callgrind;
use crate::cluster::{self, Roles, Secured, retry};
use crate::servers::{LaunchOptions, Node, Target};
use crate::step::run_step;

/// Deleted topics leave the disk at once. Nothing else differs from the defaults.
const PROMPT_DELETION: [(&str, &str); 2] =
    [("log.segment.delete.delay.ms", "200"), ("log.initial.task.delay.ms", "200")];
/// A topic that has grown to this size is replaced before the next round.
const REUSED_BYTES_MAX: u64 = 300_000_000;

/// Writes certificates and the like into a directory.
pub(super) type Secure = fn(&Path) -> Result<Secured, String>;

/// How a cluster is started.
#[derive(Clone, Copy, Debug)]
pub(super) struct Setup {
    /// Unique. Results are stored under it.
    pub(super) name: &'static str,
    pub(super) target: Target,
    pub(super) nodes: &'static [Roles],
    pub(super) settings: &'static [(&'static str, &'static str)],
    /// The server runs on core 0 and the native client on core 1.
    pub(super) pinned: bool,
    pub(super) secure: Option<Secure>,
    /// The time that proxies add to a round trip between brokers.
    pub(super) round_trip: Option<Duration>,
    /// Each node has XFS on a volume with a cloud's limits. It needs root.
    pub(super) has_volumes: bool,
    /// Enables tiered storage.
    pub(super) tiering: Option<Backend>,
    /// How many of the first nodes run under Callgrind.
    pub(super) counted_nodes: usize,
    /// Whether Callgrind also simulates caches, which doubles its time.
    pub(super) simulates_caches: bool,
}

pub(super) struct Testbed {
    pub(super) setup: Setup,
    pub(super) nodes: Vec<Node>,
    pub(super) object_store: Option<ObjectStore>,
    pub(super) cluster: Session,
    /// A warm-up for all its loads ran out of time.
    pub(super) is_still_warming: bool,
    topic: Option<Topic>,
    topics_created: usize,
    _secrets: TempDir,
}

impl Testbed {
    /// Does not wait for the nodes. `binary` replaces the build of this checkout.
    pub(super) fn start(
        setup: Setup,
        directory: &Path,
        binary: Option<&Path>,
    ) -> Result<Self, String> {
        Self::start_with(setup, directory, binary, &[], &[])
    }

    /// Starts the nodes with further settings, and a command that runs each of them.
    pub(super) fn start_with(
        setup: Setup,
        directory: &Path,
        binary: Option<&Path>,
        settings: &[(&str, &str)],
        wrapper: &[String],
    ) -> Result<Self, String> {
        let secrets = TempDir::with_prefix_in("bench-", directory)
            .map_err(|error| format!("creating a directory: {error}"))?;
        let secured = setup.secure.map(|secure| secure(secrets.path())).transpose()?;
        let mut client_properties = SortedMap::new();
        if let Some(secured) = &secured {
            client_properties.insert("security.protocol".to_owned(), secured.protocol.to_owned());
            client_properties.extend(secured.client.iter().cloned());
        }
        let launch = LaunchOptions {
            directory: directory.to_owned(),
            pinned: setup.pinned,
            binary: binary.map(Path::to_owned),
        };
        let object_store = setup.tiering.map(ObjectStore::start).transpose()?;
        let tiering = object_store.as_ref().map(|store| store.settings(setup.target));
        let tiering = tiering.transpose()?.unwrap_or_default();
        let settings = [&PROMPT_DELETION, setup.settings, settings, &tiering.pairs()].concat();
        let mut nodes = cluster::format(
            setup.target,
            &launch,
            &settings,
            setup.nodes,
            secured.as_ref(),
            setup.round_trip,
            setup.has_volumes,
        )?;
        nodes[..setup.counted_nodes]
            .iter_mut()
            .for_each(|node| callgrind::wrap(node, setup.simulates_caches));
        nodes.iter_mut().for_each(|node| node.wrapper.extend(wrapper.iter().map(Into::into)));
        nodes.iter_mut().try_for_each(Node::spawn)?;
        let addresses = brokers(&nodes).map(|node| node.address.to_string()).collect();
        let cluster = Session::new(addresses, ClientSettings::from_properties(&client_properties)?);
        let (topic, topics_created) = (None, 0);
        Ok(Self {
            setup,
            nodes,
            object_store,
            cluster,
            is_still_warming: false,
            topic,
            topics_created,
            _secrets: secrets,
        })
    }

    /// Waits until every broker is unfenced.
    pub(super) fn await_brokers(&mut self) -> Result<(), String> {
        retry(|| match self.check_alive() {
            Ok(()) if self.cluster.layout("any")?.brokers.len() < brokers(&self.nodes).count() => {
                Err("not all brokers have registered".to_owned())
            }
            result => Ok(result),
        })?
    }

    pub(super) fn check_alive(&mut self) -> Result<(), String> {
        match self.nodes.iter_mut().any(|node| node.has_exited()) {
            true => Err("a node has exited".to_owned()),
            false => Ok(()),
        }
    }

    /// A topic for the next round: the previous one while it is small, or a new one.
    pub(super) fn topic(&mut self, partitions: i32) -> Result<Topic, String> {
        if let Some(topic) = self.topic.as_ref().filter(|topic| topic.partitions == partitions)
            && self.log_bytes(&topic.name) < REUSED_BYTES_MAX
            && self.setup.target != Target::Bare
        {
            return Ok(topic.clone());
        }
        self.topics_created += 1;
        self.replace_loaded_topic(&format!("load{}", self.topics_created), partitions, &[])
    }

    pub(super) fn loaded_topic(&self) -> Option<&String> {
        self.topic.as_ref().map(|topic| &topic.name)
    }

    pub(super) fn replace_loaded_topic(
        &mut self,
        name: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<Topic, String> {
        let topic = self.create_topic(name, partitions, configs)?;
        self.delete_loaded_topic()?;
        Ok(self.topic.insert(topic).clone())
    }

    /// Creates a topic with a replica on every node, and waits until it replicates.
    pub(super) fn create_topic(
        &mut self,
        name: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<Topic, String> {
        self.cluster.create_topic(new_topic(name, partitions, self.nodes.len() as i16, configs))?;
        if self.nodes.len() > 1 && self.setup.target != Target::Bare {
            let one_record_each = Workload {
                duration: 0.01,
                warmup: 0.0,
                consumers: 0,
                partitioner: Partitioner::RoundRobin,
                ..Workload::default()
            };
            self.step(name, &one_record_each, Rate(Some(partitions as u64 * 100)))?;
        }
        Ok(self.cluster.await_leaders(name)?.0.topic)
    }

    /// The topic with this name, which is created unless an earlier load has done so.
    pub(super) fn ensure_topic(&mut self, name: &str, partitions: i32) -> Result<Topic, String> {
        match self.cluster.layout(name)?.topic {
            Topic { partitions: 0, .. } => self.create_topic(name, partitions, &[]),
            topic => Ok(topic),
        }
    }

    pub(super) fn delete_loaded_topic(&mut self) -> Result<(), String> {
        self.topic.take().map_or(Ok(()), |topic| self.delete_topic(&topic.name))
    }

    /// Also waits for the files to go, so that the next round does not pay for that.
    pub(super) fn delete_topic(&mut self, name: &str) -> Result<(), String> {
        self.cluster.delete_topic(name)?;
        retry(|| match self.log_bytes(name) {
            0 => Ok(()),
            bytes => Err(format!("the deleted topic {name} still has {bytes} bytes")),
        })
    }

    /// Runs `corelane bench` at one rate. Every record must arrive.
    pub(super) fn step(
        &mut self,
        topic: &str,
        load: &Workload,
        rate: Rate,
    ) -> Result<Step, String> {
        let (interval, stop) = (Duration::from_secs(60), AtomicBool::new(false));
        let step = run_step(&mut self.cluster, topic, load, rate, interval, &stop, &mut |_| ())?;
        step.check_complete()?;
        Ok(step)
    }

    /// Summed over the running nodes.
    pub(super) fn cpu_seconds(&self) -> Result<f64, String> {
        self.nodes.iter().flat_map(|node| &node.process).map(Process::cpu_seconds).sum()
    }

    pub(super) fn address_of(&self, id: i32) -> Result<SocketAddr, String> {
        let node = self.nodes.iter().find(|node| node.id == id);
        node.map(|node| node.address).ok_or_else(|| format!("no node has the id {id}"))
    }

    /// The address of a group's coordinator. Waits until there is one.
    pub(super) fn coordinator(&self, group: &Str) -> Result<SocketAddr, String> {
        let mut client = Client::connect(self.nodes[0].address)?;
        let request =
            FindCoordinatorRequest { coordinator_keys: vec![group.clone()], ..Default::default() };
        retry(|| {
            let found = client.call(&request)?.coordinators.pop().ok_or("no coordinator")?;
            succeeded("FindCoordinator", found.error_code)?;
            self.address_of(found.node_id)
        })
    }

    pub(super) fn log_bytes(&self, topic: &str) -> u64 {
        log_bytes(&self.nodes, topic)
    }
}

/// The size of a topic's files on all nodes, without preallocated space and holes.
pub(super) fn log_bytes(nodes: &[Node], topic: &str) -> u64 {
    let list = |path| fs::read_dir(path).into_iter().flatten().flatten();
    let prefix = format!("{topic}-");
    let logs = nodes.iter().flat_map(|node| list(node.visible_data()));
    let logs = logs.filter(|log| log.file_name().to_string_lossy().starts_with(&prefix));
    let files = logs.flat_map(|log| list(log.path())).flat_map(|file| file.metadata());
    files.map(|file| file.len().min(file.blocks() * 512)).sum()
}

/// Summed over the running nodes.
pub(super) fn resident_megabytes(nodes: &[Node]) -> Result<f64, String> {
    let processes = nodes.iter().flat_map(|node| &node.process);
    Ok(processes.map(Process::resident_bytes).sum::<Result<u64, _>>()? as f64 / 1e6)
}

fn brokers(nodes: &[Node]) -> impl Iterator<Item = &Node> {
    nodes.iter().filter(|node| node.member.roles != Roles::Controller)
}
