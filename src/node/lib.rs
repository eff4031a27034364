//! Builds a node's state machines, the data shards and the quorum shard, from a [`NodePlan`]. The
//! server and the simulator both use it, so they run the same machines (decision 0005).
//!
//! Depends on: `broker_shard`, `broker_apis`, `quorum`, `config`. Deliberately absent: files,
//! threads, CPU placement.

use std::path::PathBuf;
use std::sync::Arc;

use base::{Duration, LogLevels, Random, ShardId, Uuid};
use broker_apis::APIS;
use broker_shard::{Resources, Setup, Shard, SharedState};
use config::{BrokerConfig, RemoteMetadataTopic};
use io_api::{Machine, Tuning};
use quorum::{Quorum, QuorumParams};

pub use broker_shard::LogDirectorySetup;
pub use metadata::{DIRECTORY_LOST, SecurityProtocol};
pub use quorum::{CONFLICT_FILE, OfflineLog, OfflineRead, SnapshotId, format};
pub use shard_messages::{ListenerSetup, Message};

/// A node's startup parameters, derived from its configuration, directories and host.
#[derive(Clone, Debug)]
pub struct NodePlan {
    /// The static configuration.
    pub config: Arc<BrokerConfig>,
    /// How connections are authenticated.
    pub sasl: sasl::NodeSasl,
    /// The cluster id from `meta.properties`.
    pub cluster_id: Arc<str>,
    /// The log directories, in the order of `log.dirs`.
    pub log_directories: Arc<[LogDirectorySetup]>,
    /// The limit on dirty bytes per log directory. Without it, a slow disk would fill the page
    /// cache until the kernel's dirty limit stalls a core's writes to every disk.
    pub dirty_bytes_max: u64,
    /// The memory for producer state, beyond which producers expire early.
    pub producer_bytes_max: usize,
    /// The directory of the metadata log.
    pub metadata_directory: PathBuf,
    /// The id of that directory.
    pub metadata_directory_id: Uuid,
    /// The listeners for clients.
    pub listeners: Arc<[ListenerSetup]>,
    /// The listeners of the controller.
    pub controller_listeners: Arc<[ListenerSetup]>,
    /// The number of data shards; 0 without the broker role.
    pub data_shards: u16,
    /// The number of cores on which they run.
    pub data_cores: usize,
    /// The memory budget for requests and responses, over all listeners. Any value makes progress.
    pub memory_bytes: usize,
    /// The memory of the machine, or the limit of its cgroup.
    pub host_memory_bytes: usize,
    /// The connections of the broker's listeners that the open file limit has room for.
    pub connections_max: Option<u32>,
    /// The connections of the controller's listeners that the open file limit has room for.
    pub controller_connections_max: Option<u32>,
    /// The initial log levels.
    pub log_levels: Arc<LogLevels>,
    /// How often each machine publishes its monitoring report. `None` disables reports.
    pub report_interval: Option<Duration>,
    /// The flight recorder, which the driver shares.
    pub recorder: recording::Recorder,
    /// The sizes of reads and of slices of work.
    pub tuning: Tuning,
    /// The seed of all random streams in the node.
    pub seed: u64,
}

/// The kind of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Owns connections and partitions.
    Data,
    /// Owns the metadata log.
    Quorum,
}

/// Constructs a machine on the thread that will run it.
pub type Build = Box<dyn FnOnce() -> Box<dyn Machine<Message = Message>> + Send>;

/// One machine of a node.
#[derive(derive_more::Debug)]
#[debug("{role:?} machine {shard}")]
pub struct NodeMachine {
    /// Ids are consecutive from 0, and the quorum shard has the last.
    pub shard: ShardId,
    /// The kind of shard.
    pub role: Role,
    /// The machine's constructor.
    pub build: Build,
}

/// The machines of a node, in order of their ids.
///
/// # Errors
/// A setting of the authorizer or of tiered storage is invalid. The message names it.
pub fn machines(plan: &NodePlan) -> Result<Vec<NodeMachine>, String> {
    acl::Authorizer::new(plan.config.settings().originals())?;
    RemoteMetadataTopic::check(&plan.config).map_err(|error| error.to_string())?;
    let random = Random::new(plan.seed);
    let quorum = ShardId(plan.data_shards);
    let mut shared = SharedState::new(Resources {
        config: &plan.config,
        data_shards: plan.data_shards,
        data_cores: plan.data_cores,
        memory_bytes: plan.memory_bytes - controller_memory_bytes(plan),
        host_memory_bytes: plan.host_memory_bytes,
        log_directories: plan.log_directories.len(),
        dirty_bytes_max: plan.dirty_bytes_max,
        producer_bytes_max: plan.producer_bytes_max,
    });
    shared.recorder = plan.recorder.clone();
    let shared = Arc::new(shared);
    let mut machines = Vec::new();
    for shard in (0..plan.data_shards).map(ShardId) {
        let setup = setup(plan, shard, quorum, &shared);
        let random = random.fork(&format!("data {shard}"));
        let build: Build = Box::new(move || Box::new(Shard::new(setup, &APIS, random)));
        machines.push(NodeMachine { shard, role: Role::Data, build });
    }
    let params = QuorumParams {
        cluster_id: plan.cluster_id.to_string(),
        config: Arc::clone(&plan.config),
        sasl: plan.sasl.clone(),
        directory: plan.metadata_directory.clone(),
        directory_id: plan.metadata_directory_id,
        log_directories: plan.log_directories.iter().map(|it| (it.path.clone(), it.id)).collect(),
        data_shards: plan.data_shards,
        memory_bytes: controller_memory_bytes(plan),
        connections_max: plan.controller_connections_max,
        listeners: Arc::clone(&plan.controller_listeners),
        log_levels: Arc::clone(&plan.log_levels),
        report_interval: plan.report_interval,
        recorder: plan.recorder.clone(),
        tuning: plan.tuning,
        random: random.fork("quorum"),
    };
    let build: Build = Box::new(move || Box::new(Quorum::new(params)));
    machines.push(NodeMachine { shard: quorum, role: Role::Quorum, build });
    Ok(machines)
}

/// The controller listeners' part of the memory budget. The data shards share the rest.
fn controller_memory_bytes(plan: &NodePlan) -> usize {
    match (plan.config.roles.controller, plan.data_shards) {
        (false, _) => 0,
        (true, 0) => plan.memory_bytes,
        (true, _) => plan.memory_bytes / 8,
    }
}

fn setup(plan: &NodePlan, shard: ShardId, quorum: ShardId, shared: &Arc<SharedState>) -> Setup {
    Setup {
        shard,
        data_shards: plan.data_shards,
        quorum,
        shared: Arc::clone(shared),
        node: plan.config.node_id,
        cluster_id: Arc::clone(&plan.cluster_id),
        config: Arc::clone(&plan.config),
        sasl: plan.sasl.clone(),
        log_directories: Arc::clone(&plan.log_directories),
        connections_max: plan.connections_max,
        coordinator_requests_max: Setup::PENDING_REQUESTS_MAX,
        listeners: Arc::clone(&plan.listeners),
        report_interval: plan.report_interval,
        tuning: plan.tuning,
    }
}
