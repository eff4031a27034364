//! The settings, store faults and final checks of runs with tiered storage.

use base::{Random, TopicId};
use sim_driver::{Delay, StoreFaults};

use super::run::{DEADLINE, StorageRun};
use super::script::{Admin, Settings, Step, TOPICS, settings};
use crate::cluster::limits::pick;
use crate::violation::{Violation, ensure};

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
fn topic_settings(overrides: &[(&'static str, &'static str)]) -> Settings {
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

impl StorageRun {
    /// Every replica must delete its stable records from the disk, and still return them.
    pub(super) fn expect_tiering(&mut self, topic: usize) -> Result<(), Violation> {
        let stable = self.stable_offset(topic);
        if self.ledger().model(topic).is_some_and(|model| stable < model.end_offset()) {
            return Ok(());
        }
        let changes = topic_settings(&[("local.retention.ms", "1")]);
        self.execute(Step::Admin(topic, Admin::Alter(changes)), true)?;
        self.await_replicas(topic, false, |run, _, node, _| {
            let start = run.local_start_offset(node, topic);
            ensure(start >= stable, || format!("tiering stalls: at {start} of {stable}"))
        })?;
        self.expect_convergence(topic)
    }

    /// Prepares a topic for `retention.ms=1`, which no local retention may exceed.
    pub(super) fn reset_local_retention(&mut self, topic: usize) -> Result<(), Violation> {
        self.execute(Step::Admin(topic, Admin::Alter(topic_settings(&[]))), true)
    }

    /// Retention has covered all records, so nothing may remain of any topic, deleted or not.
    pub(super) fn expect_empty_store(&mut self) -> Result<(), Violation> {
        let orphan = |run: &Self| {
            let mut segments = run.env.world.object_store().segments();
            let found = segments.find(|(segment, _)| !run.is_undefined(segment.topic_id));
            found.map(|(segment, log)| (segment.clone(), log.is_some()))
        };
        ensure(self.run_until(DEADLINE, |run| orphan(run).is_none())?, || {
            format!("orphaned segment: {:?}", orphan(self))
        })
    }

    fn is_undefined(&self, id: TopicId) -> bool {
        let ledger = self.ledger();
        let topic = TOPICS.iter().position(|name| ledger.image.topic_id(name) == Some(id));
        topic.and_then(|topic| ledger.model(topic)).is_some_and(|model| model.is_undefined)
    }
}
