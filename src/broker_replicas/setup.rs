//! The fixed parameters of a data shard.

use std::path::PathBuf;
use std::sync::Arc;

use base::{Duration, NodeId, ShardId, Uuid};
use config::BrokerConfig;
use io_api::Tuning;
use shard_messages::ListenerSetup;

use crate::shared_state::SharedState;

/// One of the node's log directories.
#[derive(Clone, Debug)]
pub struct LogDirectorySetup {
    /// Its entry in `log.dirs`.
    pub path: PathBuf,
    /// Its id, from its `meta.properties`.
    pub id: Uuid,
    /// The error if it was unreadable at startup. Its id is then `DirectoryId.LOST`.
    pub offline: Option<String>,
    /// Whether it is on XFS, which reserves space behind growing files and reports it as used.
    pub is_xfs: bool,
}

/// The fixed parameters of a data shard.
#[derive(Clone, Debug)]
pub struct Setup {
    /// This shard's id. Data shards are `0..data_shards`.
    pub shard: ShardId,
    /// How many data shards the node has.
    pub data_shards: u16,
    /// The quorum shard.
    pub quorum: ShardId,
    /// The budgets and tables that it shares with the other data shards.
    pub shared: Arc<SharedState>,
    /// The node.
    pub node: NodeId,
    /// Its cluster.
    pub cluster_id: Arc<str>,
    /// Its configuration.
    pub config: Arc<BrokerConfig>,
    /// How connections are authenticated.
    pub sasl: sasl::NodeSasl,
    /// Its log directories, in the order of `log.dirs`.
    pub log_directories: Arc<[LogDirectorySetup]>,
    /// The connections of the broker's listeners that the open file limit has room for.
    pub connections_max: Option<u32>,
    /// Scales the limit on requests that wait at the group coordinators of one shard.
    pub coordinator_requests_max: usize,
    /// The broker's listeners. The primary shard binds them.
    pub listeners: Arc<[ListenerSetup]>,
    /// How often it publishes its report. None without an admin listener.
    pub report_interval: Option<Duration>,
    /// The sizes of its reads and slices of work.
    pub tuning: Tuning,
}

impl Setup {
    /// The data shard that accepts connections, registers the broker and writes the checkpoints.
    pub const PRIMARY: ShardId = ShardId(0);
    /// The production value of [`Setup::coordinator_requests_max`].
    pub const PENDING_REQUESTS_MAX: usize = 1 << 16;

    /// Whether this is the [primary](Self::PRIMARY) shard.
    pub fn is_primary(&self) -> bool {
        self.shard == Self::PRIMARY
    }

    /// For how long a partition need not learn that a follower repeats its Fetch: a hundredth of
    /// `replica.lag.time.max.ms`.
    #[inline]
    pub fn repeated_fetch_interval(&self) -> Duration {
        let lag_ms = u64::try_from(self.config.simple.replica_lag_time_max_ms).unwrap_or(0);
        Duration::from_micros(lag_ms.saturating_mul(10))
    }
}
