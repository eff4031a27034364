//! Startup parameters of the quorum shard.

use std::path::PathBuf;
use std::sync::Arc;

use base::{Duration, LogLevels, Random, Uuid};
use config::BrokerConfig;
use io_api::Tuning;
use shard_messages::ListenerSetup;

/// Startup parameters of the quorum shard.
#[derive(Clone, Debug)]
pub struct QuorumParams {
    /// The cluster id from `meta.properties`.
    pub cluster_id: String,
    /// The node's static configuration.
    pub config: Arc<BrokerConfig>,
    /// How connections are authenticated.
    pub sasl: sasl::NodeSasl,
    /// The log directory that contains `__cluster_metadata-0`.
    pub directory: PathBuf,
    /// The id of that directory.
    pub directory_id: Uuid,
    /// The paths and ids of the log directories, in the order of `log.dirs`.
    pub log_directories: Vec<(PathBuf, Uuid)>,
    /// The number of data shards. They are numbered from 0, and the quorum shard follows them.
    pub data_shards: u16,
    /// The controller listeners' part of the node's memory budget.
    pub memory_bytes: usize,
    /// Their connections that the open file limit has room for.
    pub connections_max: Option<u32>,
    /// The controller listeners.
    pub listeners: Arc<[ListenerSetup]>,
    /// The initial log levels.
    pub log_levels: Arc<LogLevels>,
    /// How often the shard publishes its report; `None` disables reports.
    pub report_interval: Option<Duration>,
    /// The node's flight recorder.
    pub recorder: recording::Recorder,
    /// The sizes of its reads and slices of work.
    pub tuning: Tuning,
    /// The source of ids, replica placements and jitter.
    pub random: Random,
}

/// Whether the node can be in a cluster with tiered topics.
pub(crate) fn allows_tiering(config: &BrokerConfig) -> bool {
    !config.roles.broker || config.simple.remote_log_storage_system_enable
}

impl QuorumParams {
    /// The node's authorizer before it has any ACLs.
    pub(crate) fn authorizer(&self) -> acl::Authorizer {
        let authorizer = acl::Authorizer::new(self.config.settings().originals());
        authorizer.expect("the settings were checked at startup")
    }

    /// The part that the `controller` crate needs.
    pub(crate) fn controller(&self) -> controller::Params {
        controller::Params {
            cluster_id: self.cluster_id.clone(),
            node: self.config.node_id,
            config: Arc::clone(&self.config),
            tuning: self.tuning,
        }
    }
}

/// The name of the listener on which controllers are contacted.
pub(crate) fn controller_listener(config: &BrokerConfig) -> &str {
    config.controller_listener_names.first().map_or("", String::as_str)
}
