//! Kafka's metrics of the group coordinator. They cover all groups, listed or not.

use telemetry::GroupCounters;

use super::exposition::{Definition, Exposition, labels};
use crate::Sample;

const PREFIX: &str = "kafka_server_group_coordinator_metrics";
const CLASSIC_PREFIX: &str = "kafka_coordinator_group_groupmetadatamanager";

/// The states that Kafka has series for. No group is ever `Dead`.
const CLASSIC_STATES: [&str; 5] =
    ["Empty", "PreparingRebalance", "CompletingRebalance", "Stable", "Dead"];
const STATES: [(&str, &[&str]); 4] = [
    ("classic", &CLASSIC_STATES),
    ("consumer", &["Empty", "Assigning", "Reconciling", "Stable", "Dead"]),
    ("share", &["Empty", "Stable", "Dead"]),
    ("streams", &["Empty", "NotReady", "Assigning", "Reconciling", "Stable", "Dead"]),
];

const COUNTERS: [Definition<GroupCounters>; 7] = [
    ("group_completed_rebalance", "Completed classic rebalances.", |it| it.classic_rebalances),
    ("consumer_group_rebalance", "New epochs of consumer groups.", |it| it.consumer_rebalances),
    ("share_group_rebalance", "New epochs of share groups.", |it| it.share_rebalances),
    ("streams_group_rebalance", "New epochs of streams groups.", |it| it.streams_rebalances),
    ("offset_commit", "Offsets that were committed.", |it| it.offset_commits),
    ("offset_expiration", "Offsets that have expired.", |it| it.offset_expirations),
    ("offset_deletion", "Offsets that OffsetDelete has removed.", |it| it.offset_deletions),
];

pub(super) fn write(out: &mut Exposition, sample: &Sample) {
    let shards = || sample.node.data.iter();
    let count = |kind: &str, state: Option<&str>| {
        let counts = shards().flat_map(|shard| &shard.groups.counts);
        let counts = counts.filter(|(key, _)| key.0 == kind && state.is_none_or(|it| key.1 == it));
        counts.map(|(_, count)| count).sum::<u64>() as f64
    };
    let each = STATES.map(|(kind, _)| (labels([("protocol", &kind)]), count(kind, None)));
    out.family(&format!("{PREFIX}_group_count"), "Coordinated groups by type.", each);
    for (kind, states) in STATES {
        let each = states.iter().map(|it| (labels([("state", it)]), count(kind, Some(it))));
        out.family(&format!("{PREFIX}_{kind}_group_count"), "Groups of this type by state.", each);
    }
    for (name, help, value) in COUNTERS {
        let total: u64 = shards().map(|shard| value(&shard.group_counters)).sum();
        out.counter(&format!("{PREFIX}_{name}_count"), help, total as f64);
    }
    out.single(&format!("{CLASSIC_PREFIX}_numgroups"), "Classic groups.", count("classic", None));
    for state in CLASSIC_STATES {
        let name = format!("{CLASSIC_PREFIX}_numgroups{}", state.to_lowercase());
        out.single(&name, "Classic groups in this state.", count("classic", Some(state)));
    }
    let offsets: u64 = shards().map(|shard| shard.groups.offsets).sum();
    for name in [format!("{PREFIX}_offset_count"), format!("{CLASSIC_PREFIX}_numoffsets")] {
        out.single(&name, "Offsets of all groups.", offsets as f64);
    }
}
