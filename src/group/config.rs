//! Broker settings for the group coordinator.

use coordinator::WriteConfig;

use crate::consumer::config::ConsumerConfig;
use crate::membership::config::MembershipConfig;
use crate::streams::config::StreamsConfig;

/// Group coordinator settings. `Default` gives Kafka's defaults.
#[derive(Clone, Debug)]
pub struct GroupConfig {
    /// `group.min.session.timeout.ms`.
    pub session_timeout_ms_min: i32,
    /// `group.max.session.timeout.ms`.
    pub session_timeout_ms_max: i32,
    /// `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay_ms: i32,
    /// `group.max.size`.
    pub group_size_max: usize,
    /// `offset.metadata.max.bytes`, counted in UTF-16 units as in Kafka.
    pub offset_metadata_units_max: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`.
    pub retention_check_interval_ms: i64,
    /// `group.consumer.*`.
    pub consumer: ConsumerConfig,
    /// `group.share.*`.
    pub share: MembershipConfig,
    /// `group.streams.*`.
    pub streams: StreamsConfig,
    /// How batches are written to `__consumer_offsets`.
    pub write: WriteConfig,
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self {
            session_timeout_ms_min: 6_000,
            session_timeout_ms_max: 1_800_000,
            initial_rebalance_delay_ms: 3_000,
            group_size_max: i32::MAX as usize,
            offset_metadata_units_max: 4_096,
            offsets_retention_ms: 7 * 24 * 3_600_000,
            retention_check_interval_ms: 600_000,
            consumer: ConsumerConfig::default(),
            share: MembershipConfig { size_max: 200, ..MembershipConfig::default() },
            streams: StreamsConfig::default(),
            write: WriteConfig::default(),
        }
    }
}
