//! The broker settings that the share coordinator uses.

use base::Duration;
use coordinator::WriteConfig;
use smart_default::SmartDefault;

/// The coordinator's settings. `Default` has Kafka's defaults.
#[derive(Clone, Copy, Debug, SmartDefault)]
pub struct Config {
    /// `share.coordinator.snapshot.update.records.per.snapshot`.
    #[default(500)]
    pub updates_per_snapshot: u32,
    /// `share.coordinator.state.topic.prune.interval.ms`.
    #[default(Duration::from_secs(300))]
    pub prune_interval: Duration,
    /// `share.coordinator.cold.partition.snapshot.interval.ms`.
    #[default(Duration::from_secs(300))]
    pub cold_snapshot_interval: Duration,
    /// How batches are written to `__share_group_state`.
    pub write: WriteConfig,
}
