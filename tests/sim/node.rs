//! Formats a simulated node and builds its state machines with the server's own builder.

use std::fmt;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use base::{Duration, Instant, Random};
use commitlog::MetaProperties;
use config::{BrokerConfig, Pairs};
use io_api::Tuning;
use metadata::Image;
use node::format::{Controllers, FormatRequest};
use node::{ListenerSetup, LogDirectorySetup, Message, NodePlan, SecurityProtocol};
use shard_messages::Placement;
use sim_driver::{Disk, PinnedMachine, World};
use telemetry::REPORT_INTERVAL;

use crate::shard_moves::{LatestView, Proposer};

/// The port of a broker's listener.
pub const PORT: u16 = 9092;
/// The port of a controller's listener.
pub const CONTROLLER_PORT: u16 = 9093;
/// The port of the listener `PEERS`, which a broker has if that is its inter-broker listener.
pub const PEER_PORT: u16 = 9094;
/// The first log directory, which has the metadata log as well.
pub const FIRST_DIRECTORY: &str = "/data";
/// The second log directory of a node that has one.
pub const SECOND_DIRECTORY: &str = "/more";
const CLUSTER_ID: &str = "c2ltdWxhdGVkLWNsdXN0ZQ";
/// The date of formatting, in milliseconds since 1970, and as `meta.properties` has it.
const FORMATTED_AT_MS: i64 = 1_767_225_600_000;
const FORMATTED_AT: &str = "Thu Jan 01 00:00:00 UTC 2026";

/// Builds the state machines of a node.
pub trait Node {
    /// The type of the messages between its shards.
    type Message: fmt::Debug + Send + 'static;
    /// The capacity of each lane between two shards.
    const LANE_SLOTS: usize;
    /// Whether the node supports every operation, or only those of a plain log.
    const HAS_ALL_APIS: bool = true;

    /// Formats the directories that are new.
    fn format(&mut self, disk: &mut Disk, random: &mut Random);

    /// The machines of a process that starts on this disk.
    ///
    /// # Errors
    /// The startup error that a real process would report.
    fn machines(
        &mut self,
        disk: &mut Disk,
        random: &mut Random,
    ) -> Result<Vec<PinnedMachine<Self::Message>>, String>;

    /// The committed metadata that a message publishes.
    fn published(_message: &Self::Message) -> Option<&Arc<Image>> {
        None
    }
}

/// The roles and the size of a node. Its `node.id` is one more than its number in the world.
#[derive(Clone, Copy, Debug)]
pub struct NodeSpec {
    /// Whether it has the broker role.
    pub is_broker: bool,
    /// Whether it is a voter.
    pub is_controller: bool,
    /// Zero for a dedicated controller.
    pub data_shards: u16,
    /// With fewer cores than machines, some share one.
    pub cores: usize,
}

impl NodeSpec {
    /// The smallest node with these roles.
    pub const fn new(is_broker: bool, is_controller: bool) -> Self {
        Self { is_broker, is_controller, data_shards: is_broker as u16, cores: 1 }
    }
}

/// A node with the production state machines.
#[derive(Debug)]
pub struct RealNode {
    /// The node's index in the world.
    index: usize,
    config: Arc<BrokerConfig>,
    data_shards: u16,
    cores: usize,
    limits: NodeLimits,
    /// `--feature` of the format command.
    features: Vec<(String, i16)>,
    shard_move_interval: Option<Duration>,
    view: LatestView,
}

/// The limits that the server derives from its machine rather than from settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeLimits {
    pub(crate) lane_slots: usize,
    pub(crate) memory_bytes: usize,
    pub(crate) dirty_bytes_max: u64,
    pub(crate) connections_max: Option<u32>,
    pub(crate) tuning: Tuning,
}

impl Default for NodeLimits {
    fn default() -> Self {
        Self {
            lane_slots: RealNode::LANE_SLOTS,
            memory_bytes: 256 << 20,
            dirty_bytes_max: 256 << 20,
            connections_max: None,
            tuning: Tuning::DEFAULT,
        }
    }
}

impl RealNode {
    /// Node `index` of `cluster`. `settings` override the derived roles, id and listeners. Without
    /// `directories`, `log.dirs` is not set.
    ///
    /// # Panics
    /// If the settings are invalid.
    pub fn new(
        cluster: &[NodeSpec],
        index: usize,
        directories: &'static [&'static str],
        settings: impl IntoIterator<Item = (&'static str, String)>,
    ) -> Self {
        let NodeSpec { is_broker, is_controller, data_shards, cores } = cluster[index];
        let address = World::<Message>::address;
        let voters = (0..cluster.len()).filter(|node| cluster[*node].is_controller);
        let voters = voters.map(|node| format!("{}@{}", node + 1, address(node, CONTROLLER_PORT)));
        let broker = is_broker.then(|| ("broker", format!("PLAINTEXT://{}", address(index, PORT))));
        let controller = is_controller
            .then(|| ("controller", format!("CONTROLLER://{}", address(index, CONTROLLER_PORT))));
        let (roles, mut listeners): (Vec<_>, Vec<_>) = broker.into_iter().chain(controller).unzip();
        let settings: Vec<_> = settings.into_iter().collect();
        if is_broker && settings.contains(&("inter.broker.listener.name", "PEERS".to_owned())) {
            listeners.push(format!("PEERS://{}", address(index, PEER_PORT)));
        }
        let has_alias = settings.iter().any(|(key, _)| *key == "broker.id");
        let defaults = [
            ("process.roles", roles.join(",")),
            (if has_alias { "broker.id" } else { "node.id" }, (index + 1).to_string()),
            ("controller.quorum.voters", voters.collect::<Vec<_>>().join(",")),
            ("controller.listener.names", "CONTROLLER".to_owned()),
            ("listeners", listeners.join(",")),
            ("log.dirs", directories.join(",")),
            ("auto.create.topics.enable", "false".to_owned()),
        ];
        let settings = defaults.into_iter().filter(|it| !it.1.is_empty()).chain(settings);
        let pairs: Pairs = settings.map(|(key, value)| (key.to_owned(), value)).collect();
        let config = BrokerConfig::from_pairs(pairs).expect("these settings are valid");
        let limits = NodeLimits::default();
        Self {
            index,
            config: Arc::new(config),
            data_shards,
            cores,
            limits,
            features: Vec::new(),
            shard_move_interval: None,
            view: LatestView::default(),
        }
    }

    pub(crate) fn with_features(self, features: Vec<(String, i16)>) -> Self {
        Self { features, ..self }
    }

    /// The broker's share of the open file limit has room for this many connections.
    pub fn with_connections_max(self, connections: u32) -> Self {
        let limits = NodeLimits { connections_max: Some(connections), ..self.limits };
        self.with_limits(limits)
    }

    /// Sets the memory budget for requests and responses.
    pub fn with_memory_bytes(self, memory_bytes: usize) -> Self {
        let limits = NodeLimits { memory_bytes, ..self.limits };
        self.with_limits(limits)
    }

    /// Moves a random partition to a random shard, at most this often.
    pub fn with_shard_moves(self, shard_move_interval: Option<Duration>) -> Self {
        Self { shard_move_interval, ..self }
    }

    /// Returns a function that reads the owners of the node's partitions.
    pub fn watch_placement(&self) -> impl Fn() -> Placement + use<> {
        let view = Rc::clone(&self.view);
        move || view.borrow().as_ref().map(|it| it.placement.clone()).unwrap_or_default()
    }

    pub(crate) fn with_limits(self, limits: NodeLimits) -> Self {
        Self { limits, ..self }
    }
}

impl Node for RealNode {
    type Message = Message;
    const LANE_SLOTS: usize = 1_024;

    fn format(&mut self, disk: &mut Disk, random: &mut Random) {
        let directories = node::format::directories(&self.config).into_iter();
        let formatted =
            directories.filter_map(|it| meta_properties(disk, &it).ok().map(|found| (it, found)));
        let formatted: Vec<_> = formatted.collect();
        let request = FormatRequest {
            config: &self.config,
            cluster_id: CLUSTER_ID,
            controllers: Controllers::Configured,
            release_version: None,
            features: &self.features,
            credentials: &[],
            ignore_formatted: true,
            formatted: &formatted,
            now_ms: FORMATTED_AT_MS,
            date: FORMATTED_AT,
        };
        let plan = node::format::plan(&request, random).expect("a new disk can be formatted");
        for file in plan.files {
            disk.install(&file.path, &file.contents);
        }
    }

    fn machines(
        &mut self,
        disk: &mut Disk,
        random: &mut Random,
    ) -> Result<Vec<PinnedMachine<Message>>, String> {
        let directories = self.config.log_dirs.iter().map(|path| log_directory(disk, path));
        let log_directories = directories.collect::<Result<Arc<[LogDirectorySetup]>, String>>()?;
        let setup = |port| {
            let address = World::<Message>::address(self.index, port);
            let listeners = self.config.listeners.iter().filter(move |it| it.port == port);
            let listeners = listeners.map(move |listener| ListenerSetup {
                name: listener.name.as_str().into(),
                address,
                advertised_host: address.ip().to_string().into(),
                advertised_port: None,
                security_protocol: SecurityProtocol::PLAINTEXT,
            });
            listeners.collect::<Arc<[ListenerSetup]>>()
        };
        let plan = NodePlan {
            // An admin listener makes the shards send further messages.
            report_interval: (self.index % 2 == 1).then_some(REPORT_INTERVAL),
            recorder: Default::default(),
            sasl: Default::default(),
            config: Arc::clone(&self.config),
            cluster_id: CLUSTER_ID.into(),
            dirty_bytes_max: self.limits.dirty_bytes_max,
            producer_bytes_max: 256 << 20,
            data_cores: self.cores.min(self.data_shards.into()),
            metadata_directory: log_directories[0].path.clone(),
            metadata_directory_id: log_directories[0].id,
            log_directories,
            listeners: [setup(PORT), setup(PEER_PORT)].concat().into(),
            controller_listeners: setup(CONTROLLER_PORT),
            data_shards: self.data_shards,
            memory_bytes: self.limits.memory_bytes,
            // By default, the budget is at most a quarter of the machine's memory.
            host_memory_bytes: 4 * self.limits.memory_bytes,
            connections_max: self.limits.connections_max,
            controller_connections_max: None,
            log_levels: Arc::default(),
            tuning: self.limits.tuning,
            seed: random.next_u64(),
        };
        let machines = node::machines(&plan)?;
        self.view.take();
        let pin = |(index, built): (usize, node::NodeMachine)| {
            let mut machine = (built.build)();
            if built.role == node::Role::Quorum {
                machine = Box::new(Proposer {
                    quorum: machine,
                    view: Rc::clone(&self.view),
                    data_shards: self.data_shards,
                    interval: self.shard_move_interval,
                    next_at: Instant::ZERO,
                    random: Random::new(plan.seed).fork("shard moves"),
                });
            }
            PinnedMachine { core: index % self.cores, machine }
        };
        Ok(machines.into_iter().enumerate().map(pin).collect())
    }

    fn published(message: &Message) -> Option<&Arc<Image>> {
        let Message::Published(published) = message else { return None };
        Some(&published.image)
    }
}

fn meta_properties(disk: &Disk, path: &Path) -> Result<MetaProperties, String> {
    let text = disk.peek(&path.join("meta.properties")).ok_or("meta.properties is missing")?;
    MetaProperties::parse(&String::from_utf8_lossy(text))
        .map_err(|error| format!("meta.properties: {error}"))
}

fn log_directory(disk: &Disk, path: &str) -> Result<LogDirectorySetup, String> {
    let path = Path::new(path);
    let id =
        meta_properties(disk, path)?.directory_id.ok_or("meta.properties has no directory id")?;
    Ok(LogDirectorySetup {
        path: path.to_owned(),
        id,
        offline: None,
        is_xfs: path == Path::new(SECOND_DIRECTORY),
    })
}
