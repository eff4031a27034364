//! The settings of one log.

use std::path::PathBuf;

use base::{Duration, Offset, TopicId, TopicPartition};
use io_api::Tuning;

/// The effective topic configs of a log.
#[derive(Clone, Debug, PartialEq)]
#[repr(C)] // The fields that every append uses come first, so that they share cache lines.
pub struct LogConfig {
    /// `segment.bytes`: the size limit of a segment.
    pub segment_bytes: u32,
    /// `segment.index.bytes`: the size limit of each index file.
    pub segment_index_bytes: u32,
    /// `index.interval.bytes`: the log bytes between two index entries.
    pub index_interval_bytes: u32,
    /// Each segment rolls at a size that is lower by a part of this percentage.
    pub size_jitter_percent: u8,
    /// `segment.ms`: the largest timestamp span of a segment.
    pub segment_ms: i64,
    /// `segment.jitter.ms`. Each segment rolls earlier by a random part of it.
    pub segment_jitter_ms: i64,
    /// `file.delete.delay.ms`: the delay before a deleted file is unlinked.
    pub file_delete_delay: Duration,
    /// Whether records are promised to survive a power loss.
    pub is_durable: bool,
    /// Whether even a sole replica ends at a gap that a crash has left (decision 0013).
    pub ends_at_gap: bool,
    /// `retention.ms`; `None` is unlimited.
    pub retention_ms: Option<i64>,
    /// `retention.bytes`; `None` is unlimited.
    pub retention_bytes: Option<u64>,
    /// Whether `cleanup.policy` holds `delete`.
    pub delete_by_retention: bool,
    /// Whether `cleanup.policy` holds `compact`.
    pub compact: bool,
    /// `delete.retention.ms`: how long a tombstone stays after it was first cleaned.
    pub delete_retention_ms: i64,
    /// `min.cleanable.dirty.ratio`: the dirty fraction above which the log is cleaned.
    pub min_cleanable_dirty_ratio: f64,
    /// `min.compaction.lag.ms`: younger records are not cleaned.
    pub min_compaction_lag_ms: i64,
    /// `max.compaction.lag.ms`: an older dirty record makes the log due for cleaning.
    pub max_compaction_lag_ms: i64,
    /// `producer.id.expiration.ms`: how long the state of an idle producer is kept.
    pub producer_id_expiration_ms: i64,
    /// `remote.storage.enable` and the configs that depend on it.
    pub tiering: Tiering,
    /// Whether the broker has remote storage, so that the topic can be tiered at any time.
    pub may_become_tiered: bool,
    /// `remote.log.delete.on.disable`, without which tiering cannot have been turned off.
    pub may_have_been_tiered: bool,
    /// Whether other replicas can restore missing segments. See [`crate::Log::set_replicated`].
    pub is_replicated: bool,
    /// The sizes of its reads and slices of work. They are fixed when the log opens.
    pub tuning: Tuning,
}

/// How a log uses remote storage (KIP-405, KIP-950).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tiering {
    /// Every record is local.
    Off,
    /// Off according to metadata that may be outdated. The log keeps a start offset below its
    /// first segment, since raising that would have the remote records deleted.
    Unknown,
    /// `remote.log.copy.disable`: remote records stay, and retention works as without tiering.
    ReadOnly,
    /// Segments are copied, and the log itself applies only the local retention.
    Copying {
        /// The effective `local.retention.ms`; `None` is unlimited.
        local_retention_ms: Option<i64>,
        /// The effective `local.retention.bytes`; `None` is unlimited.
        local_retention_bytes: Option<u64>,
    },
}

impl Tiering {
    pub(crate) fn is_enabled(self) -> bool {
        matches!(self, Self::ReadOnly | Self::Copying { .. })
    }
}

impl Default for LogConfig {
    /// Kafka's defaults (`LogConfig`).
    fn default() -> Self {
        Self {
            segment_bytes: 1 << 30,
            segment_ms: 7 * 24 * 3600 * 1000,
            size_jitter_percent: 0,
            segment_jitter_ms: 0,
            segment_index_bytes: 10 << 20,
            index_interval_bytes: 4096,
            file_delete_delay: Duration::from_secs(60),
            is_durable: false,
            ends_at_gap: false,
            retention_ms: Some(7 * 24 * 3600 * 1000),
            retention_bytes: None,
            delete_by_retention: true,
            compact: false,
            delete_retention_ms: 24 * 3600 * 1000,
            min_cleanable_dirty_ratio: 0.5,
            min_compaction_lag_ms: 0,
            max_compaction_lag_ms: i64::MAX,
            producer_id_expiration_ms: 24 * 3600 * 1000,
            tiering: Tiering::Off,
            may_become_tiered: false,
            may_have_been_tiered: false,
            is_replicated: false,
            tuning: Tuning::DEFAULT,
        }
    }
}

/// One log's entries in the checkpoints of its log directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checkpoints {
    /// Whether the broker shut down cleanly.
    pub clean_shutdown: bool,
    /// The recovery point; 0 without an entry.
    pub recovery_point: Offset,
    /// The log start offset; 0 without an entry.
    pub log_start_offset: Offset,
    /// The first dirty offset, if there is an entry.
    pub first_dirty: Option<Offset>,
    /// Unless the log is readable up to here, it fails to open and its files stay unchanged. With
    /// 0, it is truncated at the first corruption.
    pub required_end: Offset,
    /// The topic that its `partition.metadata` names, if that was read already.
    pub topic_id: Option<TopicId>,
}

/// The identity, location and settings of a log.
#[derive(Clone, Debug)]
pub struct LogParams {
    /// Its directory.
    pub directory: PathBuf,
    /// The partition.
    pub partition: TopicPartition,
    /// The id of its topic.
    pub topic_id: TopicId,
    /// Whether a directory of another topic is renamed as a stray. Otherwise the log fails to open.
    pub renames_strays: bool,
    /// Its settings.
    pub config: LogConfig,
}
