//! The settings and store faults of runs with tiered storage.

use base::Random;
use sim_driver::{Delay, StoreFaults};

use super::script::{Settings, settings};
use crate::cluster::limits::pick;

pub(super) const METADATA_TOPIC: &str = "__remote_log_metadata";
pub(super) const ENABLE: &str = "remote.storage.enable";

/// Intervals that fit a run of a few seconds.
pub(super) const BROKER_SETTINGS: &[(&str, &str)] = &[
    ("remote.log.storage.system.enable", "true"),
    ("remote.log.manager.task.interval.ms", "100"),
    ("remote.log.manager.task.retry.backoff.ms", "50"),
    ("remote.log.manager.task.retry.backoff.max.ms", "400"),
    ("remote.list.offsets.request.timeout.ms", "500"),
    ("rlmm.config.remote.log.metadata.topic.num.partitions", "2"),
];

/// Sets all tiering keys of a topic, so that the result is valid whatever they were before.
pub(super) fn topic_settings(overrides: &[(&'static str, &'static str)]) -> Settings {
    let mut all = vec![
        (ENABLE, "true"),
        ("remote.log.delete.on.disable", "true"),
        ("remote.log.copy.disable", "false"),
        ("local.retention.bytes", "-2"),
        ("local.retention.ms", "-2"),
        ("remote.copy.lag.ms", "0"),
    ];
    all.retain(|(name, _)| overrides.iter().all(|(other, _)| other != name));
    settings(&[&all, overrides].concat())
}

pub(super) fn draw_enabled(rng: &mut Random) -> Settings {
    let choices: [&[_]; 5] = [
        &[("local.retention.bytes", "1")],
        &[("local.retention.bytes", "1")],
        &[("local.retention.bytes", "2500")],
        &[("local.retention.ms", "100")],
        &[("local.retention.ms", "300"), ("remote.copy.lag.ms", "200")],
    ];
    topic_settings(pick(rng, &choices))
}

/// Stops the copies, or disables tiering and deletes the remote segments.
pub(super) fn draw_disabled(rng: &mut Random) -> Settings {
    topic_settings(&[pick(rng, &[("remote.log.copy.disable", "true"), (ENABLE, "false")])])
}

pub(super) fn draw_store_faults(rng: &mut Random) -> StoreFaults {
    StoreFaults {
        latency: Delay::us(100, pick(rng, &[2_000, 100_000, 2_000_000])),
        errors_percent: pick(rng, &[0, 0, 30, 100]),
        lost_responses_percent: pick(rng, &[0, 0, 30, 100]),
        corruptions_percent: pick(rng, &[0, 50]),
    }
}
