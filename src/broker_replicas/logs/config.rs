//! A topic's configuration, in the form that its partitions use.

use base::{Duration, TopicPartition, millis};
use commitlog::{LogConfig, Tiering};
use config::{BrokerConfig, TopicConfig};
use io_api::Tuning;
use records::{Compression, ProduceRules, TimestampType};

use crate::topics::is_internal;

/// What a topic syncs before the acknowledgement, besides what its `flush.messages` makes due.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Syncs {
    AsConfigured,
    Transactions,
    EveryRecord,
}

/// Shared by the partitions of one topic.
#[derive(Clone, Debug)]
pub struct PartitionConfig {
    pub(crate) log: LogConfig,
    /// `max.message.bytes`.
    pub(crate) batch_bytes_max: usize,
    /// `max.decompressed.message.bytes`.
    pub(crate) decompressed_record_bytes_max: usize,
    /// Whether `cleanup.policy` has `compact`.
    pub(crate) compacted: bool,
    /// `message.timestamp.type`.
    pub(crate) timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`.
    pub(crate) timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`.
    pub(crate) timestamp_after_max_ms: i64,
    /// `compression.type`; `None` keeps the producer's codec.
    pub(crate) compression: Option<Compression>,
    /// `min.insync.replicas`.
    pub(crate) isr_min: usize,
    /// `flush.messages`, or 1 if a synced topic depends on this one.
    pub(crate) flush_messages: i64,
    /// Whether the batches and markers of transactions are synced regardless of that.
    pub(crate) syncs_transactions: bool,
    /// `flush.ms`; `None` leaves flushing to the kernel.
    pub(crate) flush_after: Option<Duration>,
    pub(crate) remote: tiering::Policy,
    /// `follower.fetch.last.tiered.offset.enable`.
    pub(crate) follower_skips_copied: bool,
}

impl PartitionConfig {
    pub fn new(config: &TopicConfig, broker: &BrokerConfig) -> Self {
        let has_remote_storage = broker.simple.remote_log_storage_system_enable;
        let log = LogConfig {
            segment_bytes: unsigned(config.segment_bytes),
            size_jitter_percent: broker.simple.corelane_segment_size_jitter_percent as u8,
            // The active segment is never compacted (`LogConfig.maxSegmentMs`).
            segment_ms: match config.compact {
                true => config.segment_ms.min(config.max_compaction_lag_ms),
                false => config.segment_ms,
            },
            segment_jitter_ms: config.segment_jitter_ms,
            segment_index_bytes: unsigned(config.segment_index_bytes),
            index_interval_bytes: unsigned(config.index_interval_bytes),
            file_delete_delay: millis(config.file_delete_delay_ms),
            is_durable: false,
            ends_at_gap: false,
            retention_ms: (config.retention_ms >= 0).then_some(config.retention_ms),
            retention_bytes: u64::try_from(config.retention_bytes).ok(),
            delete_by_retention: config.delete,
            compact: config.compact,
            delete_retention_ms: config.delete_retention_ms,
            min_cleanable_dirty_ratio: config.min_cleanable_dirty_ratio,
            min_compaction_lag_ms: config.min_compaction_lag_ms,
            max_compaction_lag_ms: config.max_compaction_lag_ms,
            producer_id_expiration_ms: i64::from(broker.simple.producer_id_expiration_ms),
            tiering: if has_remote_storage { tiering_of(config) } else { Tiering::Off },
            may_become_tiered: has_remote_storage,
            may_have_been_tiered: config.remote_log_delete_on_disable,
            is_replicated: false,
            tuning: Tuning::DEFAULT,
        };
        Self {
            log,
            batch_bytes_max: config.max_message_bytes.max(0) as usize,
            decompressed_record_bytes_max: config.max_decompressed_message_bytes.max(0) as usize,
            compacted: config.compact,
            timestamp_type: match config.timestamp_type {
                config::TimestampType::CreateTime => TimestampType::CreateTime,
                config::TimestampType::LogAppendTime => TimestampType::LogAppendTime,
            },
            timestamp_before_max_ms: config.timestamp_before_max_ms,
            timestamp_after_max_ms: config.timestamp_after_max_ms,
            compression: compression_of(config),
            isr_min: usize::try_from(config.min_insync_replicas).unwrap_or(0),
            flush_messages: config.flush_messages,
            syncs_transactions: false,
            flush_after: (config.flush_ms != i64::MAX).then(|| millis(config.flush_ms)),
            remote: remote_policy(config),
            follower_skips_copied: broker.simple.follower_fetch_last_tiered_offset_enable,
        }
    }

    /// Adds the syncs that the cluster's synced topics need from this one (decision 0086).
    pub fn with_syncs(mut self, syncs: Syncs) -> Self {
        match syncs {
            Syncs::AsConfigured => {}
            Syncs::Transactions => self.syncs_transactions = true,
            Syncs::EveryRecord => self.flush_messages = 1,
        }
        self
    }

    /// The settings of one log. Unless this config `is_current`, the topic may have become tiered.
    pub(super) fn for_log(&self, name: &TopicPartition, is_current: bool) -> LogConfig {
        let is_excluded = is_internal(&name.topic) || &*name.topic == tiering::METADATA_TOPIC;
        let may_become_tiered = self.log.may_become_tiered && !is_excluded;
        let tiering = match self.log.tiering {
            _ if !may_become_tiered => Tiering::Off,
            Tiering::Off if !is_current => Tiering::Unknown,
            tiering => tiering,
        };
        let is_durable = self.flush_messages != i64::MAX || self.flush_after.is_some();
        // A synced topic has acknowledged nothing after a gap, and replayed state needs a prefix.
        let ends_at_gap = self.flush_messages <= 1 || is_excluded;
        LogConfig { tiering, may_become_tiered, is_durable, ends_at_gap, ..self.log.clone() }
    }

    /// The validation rules for a batch that is produced at `now_ms`.
    pub(crate) fn produce(&self, now_ms: i64) -> ProduceRules {
        ProduceRules {
            batch_bytes_max: self.batch_bytes_max,
            decompressed_record_bytes_max: self.decompressed_record_bytes_max,
            key_required: self.compacted,
            timestamp_type: self.timestamp_type,
            timestamp_before_max_ms: self.timestamp_before_max_ms,
            timestamp_after_max_ms: self.timestamp_after_max_ms,
            now_ms,
        }
    }
}

fn tiering_of(config: &TopicConfig) -> Tiering {
    if !config.remote_storage_enable {
        return Tiering::Off;
    }
    if config.remote_log_copy_disable {
        return Tiering::ReadOnly;
    }
    let (ms, bytes) = local_retention(config);
    Tiering::Copying {
        local_retention_ms: (ms >= 0).then_some(ms),
        local_retention_bytes: u64::try_from(bytes).ok(),
    }
}

fn remote_policy(config: &TopicConfig) -> tiering::Policy {
    let (local_ms, local_bytes) = local_retention(config);
    let lag = |lag: i64, local| u64::try_from(if lag == -1 { local } else { lag }).ok();
    let retention = |limit: i64| u64::try_from(limit).ok().filter(|_| config.delete);
    tiering::Policy {
        retention_ms: retention(config.retention_ms),
        retention_bytes: retention(config.retention_bytes),
        copy_lag_ms: lag(config.remote_copy_lag_ms, local_ms),
        copy_lag_bytes: lag(config.remote_copy_lag_bytes, local_bytes),
        is_copy_disabled: config.remote_log_copy_disable,
        is_restoring: config.max_message_bytes == tiering::restore::MESSAGE_BYTES_MAX,
    }
}

/// In milliseconds and in bytes; negative for no limit.
fn local_retention(config: &TopicConfig) -> (i64, i64) {
    let effective = |local: i64, total| if local == -2 { total } else { local };
    let ms = effective(config.local_retention_ms, config.retention_ms);
    (ms, effective(config.local_retention_bytes, config.retention_bytes))
}

fn compression_of(config: &TopicConfig) -> Option<Compression> {
    match config.compression {
        config::Compression::Producer => None,
        config::Compression::Uncompressed => Some(Compression::None),
        config::Compression::Gzip => Some(Compression::Gzip { level: config.gzip_level }),
        config::Compression::Snappy => Some(Compression::Snappy),
        config::Compression::Lz4 => Some(Compression::Lz4),
        config::Compression::Zstd => Some(Compression::Zstd { level: config.zstd_level }),
    }
}

fn unsigned(value: i32) -> u32 {
    u32::try_from(value).unwrap_or(0)
}
