//! The states of the coordinators on the led partitions of the internal topics.

use telemetry::{CoordinatorCounts, DataReport};

use super::exposition::{Exposition, labels};
use crate::Sample;

type Select = fn(&DataReport) -> CoordinatorCounts;

/// Kafka has no such metric for the transaction coordinator.
const FAMILIES: [(&str, Select); 3] = [
    ("kafka_server_group_coordinator_metrics_num_partitions", |it| it.group_coordinators),
    ("kafka_server_share_coordinator_metrics_num_partitions", |it| it.share_coordinators),
    ("corelane_transaction_coordinator_partitions", |it| it.transaction_coordinators),
];

pub(super) fn write(out: &mut Exposition, sample: &Sample) {
    for (name, select) in FAMILIES {
        let mut sum = CoordinatorCounts::default();
        sample.node.data.iter().for_each(|shard| sum += select(shard));
        let each = [("loading", sum.loading), ("active", sum.active), ("failed", sum.failed)];
        let each = each.map(|(state, count)| (labels([("state", &state)]), count as f64));
        out.family(name, "Led partitions of the coordinator's topic.", each);
    }
}
