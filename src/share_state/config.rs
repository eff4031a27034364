//! The broker settings that the share coordinator uses.

use base::Duration;
use coordinator::WriteConfig;

/// The coordinator's settings. `Default` has Kafka's defaults.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// `share.coordinator.snapshot.update.records.per.snapshot`.
    pub updates_per_snapshot: u32,
    /// `share.coordinator.state.topic.prune.interval.ms`.
    pub prune_interval: Duration,
    /// `share.coordinator.cold.partition.snapshot.interval.ms`.
    pub cold_snapshot_interval: Duration,
    /// How batches are written to `__share_group_state`.
    pub write: WriteConfig,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            updates_per_snapshot: 500,
            prune_interval: Duration::from_secs(300),
            cold_snapshot_interval: Duration::from_secs(300),
            write: WriteConfig::default(),
        }
    }
}
