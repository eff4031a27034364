//! The settings of one log.

use std::path::PathBuf;

use base::{Duration, Offset, TopicId, TopicPartition};
use io_api::Tuning;
use smart_default::SmartDefault;

/// The effective topic configs of a log. The defaults are Kafka's (`LogConfig`).
#[derive(Clone, Debug, PartialEq, SmartDefault)]
#[repr(C)] // The fields that every append uses come first, so that they share cache lines.
pub struct LogConfig {
    /// `segment.bytes`: the size limit of a segment.
    #[default(1 << 30)]
    pub segment_bytes: u32,
    /// `segment.index.bytes`: the size limit of each index file.
    #[default(10 << 20)]
    pub segment_index_bytes: u32,
    /// `index.interval.bytes`: the log bytes between two index entries.
    #[default(4096)]
    pub index_interval_bytes: u32,
    /// Each segment rolls at a size that is lower by a part of this percentage.
    pub size_jitter_percent: u8,
    /// `segment.ms`: the largest timestamp span of a segment.
    #[default(7 * 24 * 3600 * 1000)]
    pub segment_ms: i64,
    /// `segment.jitter.ms`. Each segment rolls earlier by a random part of it.
    pub segment_jitter_ms: i64,
    /// `file.delete.delay.ms`: the delay before a deleted file is unlinked.
    #[default(Duration::from_secs(60))]
    pub file_delete_delay: Duration,
    /// Whether records are promised to survive a power loss.
    pub is_durable: bool,
    /// Whether even a sole replica ends at a gap that a crash has left (decision 0013).
    pub ends_at_gap: bool,
    /// `retention.ms`; `None` is unlimited.
    #[default(Some(7 * 24 * 3600 * 1000))]
    pub retention_ms: Option<i64>,
    /// `retention.bytes`; `None` is unlimited.
    pub retention_bytes: Option<u64>,
    /// Whether `cleanup.policy` holds `delete`.
    #[default(true)]
    pub delete_by_retention: bool,
    /// Whether `cleanup.policy` holds `compact`.
    pub compact: bool,
    /// `delete.retention.ms`: how long a tombstone stays after it was first cleaned.
    #[default(24 * 3600 * 1000)]
    pub delete_retention_ms: i64,
    /// `min.cleanable.dirty.ratio`: the dirty fraction above which the log is cleaned.
    #[default(0.5)]
    pub min_cleanable_dirty_ratio: f64,
    /// `min.compaction.lag.ms`: younger records are not cleaned.
    pub min_compaction_lag_ms: i64,
    /// `max.compaction.lag.ms`: an older dirty record makes the log due for cleaning.
    #[default(i64::MAX)]
    pub max_compaction_lag_ms: i64,
    /// `producer.id.expiration.ms`: how long the state of an idle producer is kept.
    #[default(24 * 3600 * 1000)]
    pub producer_id_expiration_ms: i64,
    /// `remote.storage.enable` and the configs that depend on it.
    #[default(Tiering::Off)]
    pub tiering: Tiering,
    /// Whether the broker has remote storage, so that the topic can be tiered at any time.
    pub may_become_tiered: bool,
    /// `remote.log.delete.on.disable`, without which tiering cannot have been turned off.
    pub may_have_been_tiered: bool,
    /// Whether other replicas can restore missing segments. See [`crate::Log::set_replicated`].
    pub is_replicated: bool,
    /// The sizes of its reads and slices of work. They are fixed when the log opens.
    #[default(Tuning::DEFAULT)]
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
