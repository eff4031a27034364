//! Random limits. A small workload never reaches the defaults, so each limit is often tiny.

use base::{Duration, Random};
use io_api::Tuning;
use sim_driver::{Delay, FaultPlan};

use crate::node::{NodeLimits, NodeSpec};

/// One of `choices`.
pub(crate) fn pick<T: Copy>(rng: &mut Random, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}

pub(crate) fn of_node(rng: &mut Random) -> NodeLimits {
    let default = NodeLimits::default();
    if rng.chance(30) {
        return default;
    }
    NodeLimits {
        lane_slots: pick(rng, &[1, 2, 4, 16, 64, default.lane_slots]),
        memory_bytes: pick(rng, &[0, 64 << 10, 1 << 20, 8 << 20, default.memory_bytes]),
        dirty_bytes_max: pick(rng, &[1, 64 << 10, default.dirty_bytes_max]),
        ..default
    }
}

/// The sizes of reads and slices of work.
pub(crate) fn tuning(random: &Random) -> Tuning {
    let mut rng = random.fork("tuning");
    if rng.chance(30) { Tuning::DEFAULT } else { Tuning::random(&mut rng) }
}

/// The setting for segment checkpoints. Under a random tuning, small logs write them too.
pub(crate) fn segment_checkpoints(random: &Random) -> (&'static str, String) {
    let interval_ms = pick(&mut random.fork("segment checkpoints"), &[20, 50, 200]);
    ("corelane.segment.checkpoint.interval.ms", interval_ms.to_string())
}

/// How often a node moves a partition to another shard, if it does.
pub(crate) fn shard_move_interval(random: &Random) -> Option<Duration> {
    let choices = [None, Some(1), Some(50), Some(1_000)];
    pick(&mut random.fork("shard moves"), &choices).map(Duration::from_millis)
}

/// Often puts the nodes far enough apart for leaders to send ahead of their followers.
pub(crate) fn add_distance(random: &Random, faults: &mut FaultPlan) {
    let mut rng = random.fork("distance");
    if rng.chance(50) {
        let us = pick(&mut rng, &[200, 1_000, 2_500]);
        faults.network.latency = Delay::us(us, us + pick(&mut rng, &[20, 500]));
    }
}

/// A bit for each node that replicates with plain Fetch.
pub(crate) fn plain_nodes(random: &Random) -> u64 {
    let mut rng = random.fork("streaming");
    if rng.chance(60) { 0 } else { rng.next_u64() & rng.next_u64() }
}

/// Sometimes gives one broker the shards of a large host.
pub(crate) fn enlarge_a_broker(random: &Random, members: &mut [NodeSpec]) {
    let mut rng = random.fork("large host");
    let brokers: Vec<usize> = (0..members.len()).filter(|it| members[*it].is_broker).collect();
    if rng.chance(8) {
        let member = &mut members[pick(&mut rng, &brokers)];
        (member.data_shards, member.cores) = (32, 33);
    }
}

/// The limits that are settings. With `must_keep_up`, replication stays fast enough that a burst
/// is no reason for a timeout.
pub(crate) fn settings(rng: &mut Random, must_keep_up: bool) -> Vec<(&'static str, String)> {
    let mut settings = vec![
        ("metadata.log.max.record.bytes.between.snapshots", 1 + rng.below(20_000)),
        ("metadata.max.retention.bytes", 1 + rng.below(40_000)),
        ("internal.metadata.log.segment.bytes", 8_000 + rng.below(20_000)),
    ];
    let fetch_bytes_min = if must_keep_up { 32 << 10 } else { 1 };
    for (name, min, max) in [
        ("replica.fetch.max.bytes", fetch_bytes_min, 64 << 10),
        ("replica.fetch.response.max.bytes", fetch_bytes_min, 64 << 10),
        ("fetch.max.bytes", fetch_bytes_min.max(1_024), 64 << 10),
        ("max.incremental.fetch.session.cache.slots", 0, 20),
        ("controller.quorum.fetch.max.bytes", 1, 4_096),
        ("controller.quorum.fetch.snapshot.max.bytes", 100, 4_096),
        ("log.index.interval.bytes", 0, 4_096),
    ] {
        match rng.below(10) {
            0 => settings.push((name, min)),
            1 | 2 => settings.push((name, min + rng.below(max - min))),
            _ => {}
        }
    }
    settings.push(("corelane.nonidempotent.max.in.flight", pick(rng, &[1, 5, 64])));
    settings.into_iter().map(|(name, value)| (name, value.to_string())).collect()
}
