//! How the share coordinator is configured and hosted.

use base::{Duration, Random};
use config::BrokerConfig;
use coordinator::WriteConfig;
use records::Codec;
use share_state::{Config, ShareCoordinator};

use super::host::Hosted;

impl Hosted for ShareCoordinator {
    const TOPIC: &str = share_state::SHARE_STATE_TOPIC;
    type Config = Config;

    fn create(config: &Config, _: Random) -> (Self, WriteConfig) {
        (Self::new(*config), config.write)
    }
}

pub(super) fn config(config: &BrokerConfig) -> Config {
    let simple = &config.simple;
    let interval = |ms: i32| Duration::from_millis(ms.max(1).unsigned_abs().into());

    let codec = u8::try_from(simple.share_state_topic_codec).ok().and_then(Codec::from_id);
    Config {
        updates_per_snapshot: simple.share_updates_per_snapshot.unsigned_abs(),
        prune_interval: interval(simple.share_state_topic_prune_interval_ms),
        cold_snapshot_interval: interval(simple.share_cold_snapshot_interval_ms),
        write: WriteConfig {
            compression: codec.unwrap_or(Codec::None).into(),

            commit_timeout: interval(simple.share_write_timeout_ms),
            ..WriteConfig::default()
        },
    }
}
