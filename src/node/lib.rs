//! What a node is made of: its machines, each with its shard id.
//!
//! The server puts them on pinned threads, the simulator into its fake world (decision 0005); both
//! get the same machines from the same plan.
//!
//! Depends on: `broker`, `quorum`, `config`. Deliberately absent: files, threads, and where a
//! machine runs.

use std::path::PathBuf;
use std::sync::Arc;

use api::Machine;
use base::{Duration, LogLevels, Random, ShardId, Uuid};
use broker::{Setup, Shard};
use broker_apis::APIS;
use config::{BrokerConfig, Value};
use quorum::{Quorum, QuorumParams};

pub use broker::LogDirectorySetup;
pub use intercom::{ListenerSetup, Message};
pub use metadata::{DIRECTORY_LOST, SecurityProtocol};
pub use quorum::{OfflineLog, OfflineRead, SnapshotId, format};

/// Everything that was read of configuration, directories and machine before a node starts.
#[derive(Clone, Debug)]
pub struct NodePlan {
    /// Its configuration.
    pub config: Arc<BrokerConfig>,
    /// How connections are authenticated.
    pub sasl: sasl::NodeSasl,
    /// Its cluster, as its directories say.
    pub cluster_id: Arc<str>,
    /// Its log directories, in the order of `log.dirs`.
    pub log_directories: Arc<[LogDirectorySetup]>,
    /// Bytes that it may have written into one of them and not brought to the disk
    /// ([`broker::Setup::dirty_bytes_max`]).
    pub dirty_bytes_max: u64,
    /// Where its metadata log is.
    pub metadata_directory: PathBuf,
    /// The id of that directory.
    pub metadata_directory_id: Uuid,
    /// The listeners for clients.
    pub listeners: Arc<[ListenerSetup]>,
    /// The listeners of the controller.
    pub controller_listeners: Arc<[ListenerSetup]>,
    /// How many data shards it has; none where it is no broker.
    pub data_shards: u16,
    /// The memory budget for requests and responses, over all listeners. Any value makes progress.
    pub memory_bytes: usize,
    /// From which level on it writes log lines, until that is altered.
    pub log_levels: Arc<LogLevels>,
    /// How often each machine publishes its report. None if nobody reads reports.
    pub report_interval: Option<Duration>,
    /// Everything random in it follows from this.
    pub seed: u64,
}

/// What a machine does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It owns connections and partitions.
    Data,
    /// It owns the metadata log.
    Quorum,
}

/// Makes a machine on the thread that it will run on.
pub type Build = Box<dyn FnOnce() -> Box<dyn Machine<Message = Message>> + Send>;

/// One machine of a node.
pub struct NodeMachine {
    /// Its id; they are dense, the quorum shard's is the last.
    pub shard: ShardId,
    /// What it does.
    pub role: Role,
    /// Makes it.
    pub build: Build,
}

impl std::fmt::Debug for NodeMachine {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{:?} machine {}", self.role, self.shard)
    }
}

/// The machines of a node, in order of their ids.
///
/// # Errors
/// A sentence, if the configuration asks for a node that cannot be made yet.
pub fn machines(plan: &NodePlan) -> Result<Vec<NodeMachine>, String> {
    check(&plan.config)?;
    let random = Random::new(plan.seed);
    let quorum = ShardId(plan.data_shards);
    let mut machines = Vec::new();
    for shard in (0..plan.data_shards).map(ShardId) {
        let setup = setup(plan, shard, quorum);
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
        data_shards: plan.data_shards,
        memory_bytes: controller_memory_bytes(plan),
        listeners: Arc::clone(&plan.controller_listeners),
        log_levels: Arc::clone(&plan.log_levels),
        report_interval: plan.report_interval,
        random: random.fork("quorum"),
    };
    let build: Build = Box::new(move || Box::new(Quorum::new(params)));
    machines.push(NodeMachine { shard: quorum, role: Role::Quorum, build });
    Ok(machines)
}

/// The controller listeners' part of the memory budget. The data shards split the rest evenly.
fn controller_memory_bytes(plan: &NodePlan) -> usize {
    match (plan.config.roles.controller, plan.data_shards) {
        (false, _) => 0,
        (true, 0) => plan.memory_bytes,
        (true, _) => plan.memory_bytes / 8,
    }
}

fn setup(plan: &NodePlan, shard: ShardId, quorum: ShardId) -> Setup {
    Setup {
        shard,
        data_shards: plan.data_shards,
        quorum,
        memory_bytes: (plan.memory_bytes - controller_memory_bytes(plan))
            / usize::from(plan.data_shards),
        node: plan.config.node_id,
        cluster_id: Arc::clone(&plan.cluster_id),
        config: Arc::clone(&plan.config),
        sasl: plan.sasl.clone(),
        log_directories: Arc::clone(&plan.log_directories),
        dirty_bytes_max: plan.dirty_bytes_max,
        calls_max: Setup::CALLS_MAX,
        listeners: Arc::clone(&plan.listeners),
        report_interval: plan.report_interval,
    }
}

/// Refuses what would be started as something else than it was meant.
///
/// # Errors
/// A message that names the setting.
pub fn check(config: &BrokerConfig) -> Result<(), String> {
    acl::Authorizer::new(config.settings().originals())?;
    let tiered = config.settings().get("remote.log.storage.system.enable");
    if tiered == Some(&Value::Boolean(true)) {
        return Err(
            "remote.log.storage.system.enable: there is no tiered storage yet, so remote segments \
             would be unreadable. Remove the setting to start without it"
                .to_owned(),
        );
    }
    Ok(())
}
