//! The broker settings of the group workload. Times are short, so that they expire during a run.

use base::{Duration, Random};

use super::WORKLOAD_PARTITIONS;
use crate::cluster::limits::pick;

const HEARTBEAT_INTERVAL_MS: i32 = 300;

/// The settings that members and checkers must know.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupSettings {
    pub(crate) session_timeout: Duration,
    pub(crate) lock_duration: Duration,
    pub(crate) delivery_limit: i16,
    pub(crate) has_dead_letters: bool,
}

impl GroupSettings {
    pub(super) fn draw(rng: &mut Random) -> Self {
        Self {
            // The longer one outlasts most failovers.
            session_timeout: Duration::from_secs(pick(rng, &[2, 8])),
            lock_duration: Duration::from_secs(pick(rng, &[1, 3])),
            delivery_limit: pick(rng, &[2, 5, 10]),
            has_dead_letters: rng.chance(50),
        }
    }

    pub(super) fn broker_settings(self, rng: &mut Random) -> Vec<(&'static str, i32)> {
        let session_ms = self.session_timeout.as_millis() as i32;
        let assignment_interval_ms = pick(rng, &[0, 1_000]);
        vec![
            ("group.consumer.session.timeout.ms", session_ms),
            ("group.consumer.min.session.timeout.ms", session_ms),
            ("group.consumer.heartbeat.interval.ms", HEARTBEAT_INTERVAL_MS),
            ("group.consumer.min.heartbeat.interval.ms", HEARTBEAT_INTERVAL_MS),
            ("group.consumer.assignment.interval.ms", assignment_interval_ms),
            ("group.streams.session.timeout.ms", session_ms),
            ("group.streams.min.session.timeout.ms", session_ms),
            ("group.streams.heartbeat.interval.ms", HEARTBEAT_INTERVAL_MS),
            ("group.streams.min.heartbeat.interval.ms", HEARTBEAT_INTERVAL_MS),
            ("group.streams.assignment.interval.ms", assignment_interval_ms),
            ("group.streams.initial.rebalance.delay.ms", pick(rng, &[0, 500])),
            ("group.streams.num.standby.replicas", pick(rng, &[0, 1, 2])),
            ("group.share.session.timeout.ms", session_ms),
            ("group.share.min.session.timeout.ms", session_ms),
            ("group.share.heartbeat.interval.ms", HEARTBEAT_INTERVAL_MS),
            ("group.share.min.heartbeat.interval.ms", HEARTBEAT_INTERVAL_MS),
            ("group.share.assignment.interval.ms", assignment_interval_ms),
            ("group.share.initialize.retry.interval.ms", 5_000),
            ("group.share.record.lock.duration.ms", self.lock_duration.as_millis() as i32),
            ("group.share.min.record.lock.duration.ms", 1_000),
            ("group.share.delivery.count.limit", self.delivery_limit.into()),
            ("group.share.partition.max.record.locks", pick(rng, &[100, 2_000])),
            ("share.coordinator.state.topic.num.partitions", WORKLOAD_PARTITIONS),
            ("share.coordinator.snapshot.update.records.per.snapshot", pick(rng, &[0, 5, 500])),
            ("share.coordinator.state.topic.prune.interval.ms", pick(rng, &[1_000, 300_000])),
            ("share.coordinator.cold.partition.snapshot.interval.ms", pick(rng, &[2_000, 300_000])),
        ]
    }
}
