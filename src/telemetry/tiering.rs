//! Tiered storage on one data shard.

use std::sync::Arc;

use base::{Duration, Offset, TopicId, TopicPartition};

use crate::Latency;
use crate::summable::summable;

/// The tiered storage of a shard.
#[derive(Clone, Debug, Default)]
pub struct TieringReport {
    /// The tiered partitions that it leads.
    pub partitions: Vec<TieredPartition>,
    /// Counters by topic. A topic may repeat. Deleted topics are summed under [`TopicId::ZERO`].
    pub topics: Vec<(TopicId, RemoteCounters)>,
    /// The outcomes of its operations on the object store.
    pub store: StoreHealth,
    /// Its remote reads.
    pub reads: RemoteReads,
    /// Its measured durations.
    pub times: RemoteTimes,
    /// Its copies in progress.
    pub copies: u64,
    /// The limit on the node's threads for copies.
    pub copier_threads: u64,
    /// The limit on the node's threads for downloads.
    pub reader_threads: u64,
    /// The time that copies have waited for their quota.
    pub copy_throttled: Duration,
    /// Counts orphaned segments that it has deleted.
    pub swept_segments: u64,
    /// The size of the remote segments whose topic is unknown, but not known to be deleted.
    pub orphaned_bytes: u64,
}

/// Each is `None` until it has a sample.
#[derive(Clone, Debug, Default)]
pub struct RemoteTimes {
    /// The durations of successful downloads.
    pub downloads: Option<Arc<Latency>>,
    /// The time until the copy quota has room again, sampled while copies wait for it.
    pub copy_throttle: Option<Arc<Latency>>,
    /// The time until the fetch quota has room again, sampled for each read that it left empty.
    pub fetch_throttle: Option<Arc<Latency>>,
}

/// A tiered partition on its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TieredPartition {
    /// Which partition.
    pub name: TopicPartition,
    /// The first offset on the leader's disk.
    pub local_start_offset: Offset,
    /// The last copied offset, or -1.
    pub highest_remote_offset: Offset,
    /// Its sizes and backlogs.
    pub sizes: RemoteSizes,
    /// The size of both tiers, less their overlap, in percent of `retention.bytes`; 0 without it.
    pub retention_percent: u64,
    /// The size of the local segments, in percent of `local.retention.bytes`; 0 without it.
    pub local_retention_percent: u64,
    /// Why the next closed segment is not being copied. A failure stays until a copy succeeds.
    pub delay: Option<CopyDelay>,
    /// The message of the failure behind `delay`. It holds no secret.
    pub error: Option<Arc<str>>,
}

summable! {
    /// The gauges of tiered storage in Kafka's `BrokerTopicMetrics`.
    RemoteSizes {
        /// The original size of the valid remote segments.
        remote_bytes,
        /// Their number.
        remote_segments,
        /// The size of the closed local segments that end above the highest remote offset.
        copy_lag_bytes,
        /// Their number.
        copy_lag_segments,
        /// The size of the remote segments that are due for deletion.
        delete_lag_bytes,
        /// Their number.
        delete_lag_segments,
        /// The offsets below the local segments for which no remote segment is recorded.
        missing_offsets,
        /// The size of the remote segments that belong to another history of the partition.
        orphaned_bytes,
        /// How long the last read of the metadata behind these numbers took.
        computation_ms,
    }
}

summable! {
    /// The meters of tiered storage in Kafka's `BrokerTopicMetrics`.
    RemoteCounters {
        /// Attempts to copy a segment.
        copy_requests,
        /// Those that failed.
        copy_errors,
        /// The original size of the copied segments.
        copy_bytes,
        /// Reads of a partition from remote storage.
        fetch_requests,
        /// Those that failed.
        fetch_errors,
        /// The bytes that they returned.
        fetch_bytes,
        /// Attempts to delete a segment.
        delete_requests,
        /// Those that failed.
        delete_errors,
        /// Attempts of a follower to restart its log after a remote segment.
        rebuild_requests,
        /// Those that failed.
        rebuild_errors,
    }
}

summable! {
    /// The cache and the downloads behind remote reads.
    RemoteReads {
        /// Reads and searches that wait for a download.
        waiting,
        /// Downloads in progress.
        downloads,
        /// The size of the cached chunks and indexes.
        cache_bytes,
        /// Its limit.
        cache_limit_bytes,
        /// Counts reads that needed no download.
        cache_hits,
        /// Counts reads that waited for one.
        cache_misses,
        /// Counts downloaded bytes.
        downloaded_bytes,
        /// Counts reads that the fetch quota left empty.
        throttled,
    }
}

/// Why a partition's closed segments are not being copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum CopyDelay {
    /// The last copy failed because the store was unreachable, slow or overloaded.
    StoreUnavailable,
    /// The store rejected the credentials or the operation.
    StoreDenied,
    /// The last copy failed for another reason.
    CopyFailed,
    /// `__remote_log_metadata` is not loaded, or cannot be written.
    MetadataUnavailable,
    /// It lacks earlier copies. This delays no copy, but hides the causes that follow.
    MetadataMissing,
    /// The segment ends above the last stable offset, which is below the high watermark.
    OpenTransaction,
    /// The segment ends above the high watermark.
    Replication,
    /// The copy quota is used up.
    Quota,
    /// Other partitions hold all upload slots.
    Queued,
    /// `remote.copy.lag.ms` or `remote.copy.lag.bytes` is not reached.
    Configured,
    /// `remote.log.copy.disable` is set.
    Disabled,
    /// The topic is being restored.
    Restoring,
}

impl CopyDelay {
    /// Its name in metrics and JSON.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl TieredPartition {
    /// The name of the cause of the copy lag, which is `copying` if nothing delays the copies.
    /// None without a lag or a delay.
    pub fn cause(&self) -> Option<&'static str> {
        let is_behind = self.sizes.copy_lag_segments > 0;
        self.delay.map(CopyDelay::name).or(is_behind.then_some("copying"))
    }
}

/// How an operation on the object store failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum StoreFailure {
    /// An object is missing.
    NotFound,
    /// An object cannot be decoded.
    Corrupt,
    /// The credentials or the operation were rejected.
    Denied,
    /// The store did not respond in time, or reported a fault of its own.
    Unavailable,
    /// Too many operations were in progress.
    Busy,
}

impl StoreFailure {
    /// Every kind, in the order of the discriminants.
    pub const ALL: [Self; 5] =
        [Self::NotFound, Self::Corrupt, Self::Denied, Self::Unavailable, Self::Busy];

    /// Its name in metrics and JSON.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// The outcomes of a shard's operations on the object store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreHealth {
    /// Counts completed operations, failed or not.
    pub operations: u64,
    /// Counts failures, indexed by [`StoreFailure`].
    pub failures: [u64; StoreFailure::ALL.len()],
}

impl StoreHealth {
    /// Counts one outcome.
    pub fn record(&mut self, failure: Option<StoreFailure>) {
        self.operations += 1;
        if let Some(failure) = failure {
            self.failures[failure as usize] += 1;
        }
    }
}
