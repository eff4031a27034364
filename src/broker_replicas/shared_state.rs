//! The budgets, tables and flight recorder that the data shards of a node share.

use base::{Burst, Duration, Instant, SharedMemory, SharedRate};
use commitlog::{CopyRoom, SetAsideFiles};
use config::BrokerConfig;
use network::{ClientTable, LogLimits, NodeUsage, RequestMemory};
use tiering::TaskBudgets;
use tiering::read::ReadBudgets;

use crate::budgets::spare_cores::SpareCores;
use crate::budgets::{KafkaFollowers, LogBudgets, ProducerMemory, Resources};
use crate::fetch_cache::FetchCache;
use crate::fetch_memory::FetchMemory;
use crate::producer_ids::ProducerIds;
use crate::refused_clients::RefusedClients;

/// Makes up for late timers, without a burst that would delay appends.
const MOVE_SAVINGS: Duration = Duration::from_millis(10);
/// Each repair needs the space of a segment, and they share one rate.
const REWRITES_MAX: usize = 4;

/// Partitions in all share sessions. They need not exist, so nothing else bounds them.
const SHARE_SESSION_PARTITIONS_MAX: usize = 1 << 22;

/// The memory for large decompression windows: four of the largest, with their buffers.
const WINDOW_BYTES_MAX: usize = 4 * ((1 << records::ZSTD_WINDOW_LOG_MAX) + (1 << 20));

/// Requests that wait for other members have at least this, and half of the request memory.
const REBALANCE_BYTES_MIN: usize = 256 << 20;

/// Fetches that wait for records may have this fraction of the machine's memory. So may requests
/// that wait for other members.
const WAITING_DIVISOR: usize = 8;
/// The received parts of stalled requests may have this fraction of the machine's memory.
const STALLED_DIVISOR: usize = 16;

/// Created once per node.
#[derive(Debug)]
pub struct SharedState {
    /// The memory and disk budgets that all logs share.
    pub(crate) logs: LogBudgets,
    /// `corelane.set.aside.bytes`, and the files that use it.
    pub set_aside: SetAsideFiles,
    /// The space for repairs and set-aside files, by the index of the log directory.
    pub copy_rooms: Vec<CopyRoom>,
    /// While there are any, a connection runs one Produce request at a time.
    pub kafka_followers: KafkaFollowers,
    /// The clients that are sent away because this node has probably lost their partitions.
    pub refused_clients: RefusedClients,
    /// The memory for requests and responses.
    pub requests: RequestMemory,
    /// The memory for fetches that wait for records.
    pub long_polls: SharedMemory,
    /// The memory for JoinGroup and SyncGroup requests at their coordinators.
    pub rebalances: SharedMemory,
    /// The memory for the large decompression windows of validations and searches.
    pub(crate) windows: SharedMemory,
    /// The shards that can validate batches for busier ones.
    pub(crate) spare_cores: SpareCores,
    /// What clients have used of their quotas.
    pub client_usage: NodeUsage,
    /// What each client has recently done.
    pub clients: ClientTable,
    /// The memory for the responses to the node's replica fetches.
    pub(crate) replica_fetches: FetchMemory,
    /// `leader.replication.throttled.rate`.
    pub leader_throttle: SharedRate,
    /// `follower.replication.throttled.rate`.
    pub follower_throttle: SharedRate,
    /// `replica.alter.log.dirs.io.max.bytes.per.second`.
    pub directory_moves: SharedRate,
    /// `corelane.log.scrub.rate`.
    pub(crate) scrub: SharedRate,
    /// `corelane.log.repair.rate`, for repairs and the checks that lead to them.
    pub(crate) repairs: SharedRate,
    /// The checks after a crash get as much again, or those of all shards would starve a repair.
    pub(crate) verification: SharedRate,
    /// The segments that are being repaired.
    pub(crate) rewrites: SharedMemory,
    /// `max.incremental.fetch.session.cache.slots`.
    pub fetch_sessions: FetchCache,
    /// Partitions in the sessions that the broker keeps for consumers without one.
    pub implicit_session_partitions: SharedMemory,
    /// `group.share.max.share.sessions`.
    pub share_sessions: SharedMemory,
    pub share_session_partitions: SharedMemory,
    pub producer_ids: ProducerIds,
    pub(crate) producer_memory: ProducerMemory,
    pub log_limits: LogLimits,
    /// The flight recorder.
    pub recorder: recording::Recorder,
    /// The pools and the quota of copies to remote storage, and of deletions there.
    pub remote_tasks: TaskBudgets,
    /// The cache, the downloads and the quota of remote reads.
    pub remote_reads: ReadBudgets,
}

impl SharedState {
    /// Dynamic limits are set later, by the components that use them.
    pub fn new(resources: Resources<'_>) -> Self {
        let settings = &resources.config.simple;
        let count = |setting: i32| usize::try_from(setting).unwrap_or(0);
        let fetch_slots = count(settings.max_incremental_fetch_session_cache_slots);
        let windows = SharedMemory::new(WINDOW_BYTES_MAX);
        let waiting_bytes = resources.host_memory_bytes / WAITING_DIVISOR;
        Self {
            fetch_sessions: FetchCache::new(fetch_slots, resources.data_shards),
            implicit_session_partitions: SharedMemory::new(FetchCache::partitions_max(
                fetch_slots,
                resources.data_shards,
            )),
            share_sessions: SharedMemory::new(count(settings.group_share_max_share_sessions)),
            share_session_partitions: SharedMemory::new(SHARE_SESSION_PARTITIONS_MAX),
            producer_ids: ProducerIds::default(),
            producer_memory: ProducerMemory::new(
                resources.producer_bytes_max,
                resources.data_shards,
            ),
            log_limits: LogLimits::default(),
            recorder: recording::Recorder::default(),
            logs: LogBudgets::new(resources),
            set_aside: SetAsideFiles::new(settings.corelane_set_aside_bytes.unsigned_abs()),
            copy_rooms: (0..resources.log_directories).map(|_| CopyRoom::default()).collect(),
            kafka_followers: KafkaFollowers::default(),
            refused_clients: RefusedClients::default(),
            requests: request_memory(resources),
            long_polls: SharedMemory::new(waiting_bytes),
            rebalances: SharedMemory::new(
                waiting_bytes.max(resources.memory_bytes / 2).max(REBALANCE_BYTES_MIN),
            ),
            spare_cores: SpareCores::new(
                resources.data_shards,
                resources.data_cores,
                resources.memory_bytes / 8,
            ),
            client_usage: NodeUsage::default(),
            clients: ClientTable::default(),
            replica_fetches: FetchMemory::new(
                resources.config,
                resources.data_shards,
                resources.memory_bytes,
            ),
            leader_throttle: SharedRate::default(),
            follower_throttle: SharedRate::default(),
            directory_moves: SharedRate::new(Burst::Saved(MOVE_SAVINGS)),
            scrub: fixed_rate(settings.corelane_log_scrub_rate),
            rewrites: SharedMemory::new(REWRITES_MAX),
            repairs: fixed_rate(repair_rate(resources.config)),
            verification: fixed_rate(repair_rate(resources.config)),
            remote_tasks: remote_tasks(resources),
            remote_reads: remote_reads(resources).with_windows(windows.clone()),
            windows,
        }
    }
}

/// Stalled requests do not exceed a budget that the operator has set.
fn request_memory(resources: Resources<'_>) -> RequestMemory {
    let memory = RequestMemory::new(resources.memory_bytes, resources.data_shards);
    if resources.config.simple.queued_max_request_bytes > 0 {
        return memory;
    }
    let shards = usize::from(resources.data_shards.max(1));
    memory.with_stalled_bytes(resources.host_memory_bytes / STALLED_DIVISOR / shards)
}

/// The value of `corelane.log.repair.rate`, or of the setting that is its default.
pub(crate) fn repair_rate(config: &BrokerConfig) -> i64 {
    let own = config.simple.corelane_log_repair_rate;
    if own > 0 { own } else { config.simple.corelane_cold_read_min_rate }
}

fn fixed_rate(bytes_per_second: i64) -> SharedRate {
    let rate = SharedRate::default();
    rate.set_rate(Instant::ZERO, Some(bytes_per_second as f64));
    rate
}

fn remote_tasks(resources: Resources<'_>) -> TaskBudgets {
    let config = &resources.config.simple;
    let [count, seconds] =
        [config.remote_copy_quota_window_num, config.remote_copy_quota_window_seconds]
            .map(|it| u64::from(it.unsigned_abs()));
    TaskBudgets::new(Duration::from_secs(count * seconds))
}

fn remote_reads(Resources { config, data_shards, .. }: Resources<'_>) -> ReadBudgets {
    // The default of `corelane.remote.fetch.cache.bytes` is 64 MiB per shard, and at least 256 MiB.
    let default = usize::from(data_shards.max(4)) * (64 << 20);
    let bytes = usize::try_from(config.simple.corelane_remote_fetch_cache_bytes);
    ReadBudgets::new(bytes.unwrap_or(default), data_shards)
}
