//! The groups, share partitions and transactions that this node coordinates.

use std::cmp::Reverse;

use base::{CompactSort, contains_in_any_case};
use serde_json::{Value, json};
use telemetry::CommittedOffset;

use super::{list, millis};
use crate::Sample;
use crate::sample::shown;

/// The most topics that a group lists.
const TOPICS_MAX: usize = 20;

pub(super) fn groups(sample: &Sample, filter: &str) -> Value {
    let lag = sample.node.lag(sample.identity.node_id);
    let share_positions = sample.share_positions();
    let mut groups = Vec::new();
    for group in
        sample.groups().into_values().filter(|group| contains_in_any_case(&group.id, filter))
    {
        let stored = share_positions.get(&*group.id).filter(|_| group.is_share());
        let lag_of = |it: &CommittedOffset| {
            let stored = stored.and_then(|stored| stored.get(&(&*it.topic, it.partition)).copied());
            lag(&it.topic, it.partition, stored.unwrap_or(it.offset))
        };
        let lags: Vec<u64> = group.offsets.iter().filter_map(lag_of).collect();
        let known = lags.iter().copied().reduce(u64::saturating_add);
        groups.push((group, known, group.offsets.len() - lags.len()));
    }
    groups.compact_sort_by_key(|(_, known, _)| Reverse(*known));
    let unlisted = sample.node.data.iter().map(|shard| shard.groups.omitted).sum();
    list(groups, unlisted, |(group, known, unknown)| {
        let topics = group.offsets.chunk_by(|one, next| one.topic == next.topic);
        let topics = topics.take(TOPICS_MAX).map(|offsets| &*offsets[0].topic);
        json!({
            "id": shown(&group.id),
            "type": group.kind,
            "state": group.state,
            "members": group.members,
            "topics": Value::from_iter(topics),
            "partitions": group.offsets.len(),
            "lag": known.filter(|_| unknown == 0),
            "known_lag": known,
            "partitions_with_unknown_lag": unknown,
        })
    })
}

pub(super) fn share_partitions(sample: &Sample, filter: &str) -> Value {
    let lag_of = sample.node.lag(sample.identity.node_id);
    let mut partitions = Vec::new();
    for (id, positions) in
        sample.share_positions().into_iter().filter(|it| contains_in_any_case(it.0, filter))
    {
        for ((topic, partition), progress) in positions {
            partitions.push((lag_of(topic, partition, progress), id, topic, partition, progress));
        }
    }
    partitions.compact_sort_by_key(|(lag, ..)| Reverse(*lag));
    let unlisted = sample.node.data.iter().map(|shard| shard.share_offsets.omitted).sum();
    list(partitions, unlisted, |(lag, id, topic, partition, progress)| {
        json!({
            "group": shown(id),
            "topic": topic,
            "partition": partition.0,
            "progress_offset": Some(progress.0).filter(|it| *it >= 0),
            "lag": lag,
        })
    })
}

pub(super) fn transactions(sample: &Sample, filter: &str) -> Value {
    let mut open = sample.open_transactions();
    let total: u64 = sample.node.data.iter().map(|shard| shard.transactions.open).sum();
    let unlisted = total.saturating_sub(open.len() as u64);
    open.retain(|(_, transaction)| contains_in_any_case(&transaction.id, filter));
    list(open, unlisted, |(age, transaction)| {
        json!({
            "id": shown(&transaction.id),
            "producer_id": transaction.producer_id.0,
            "state": transaction.state,
            "age_ms": millis(age),
            "timeout_ms": transaction.timeout_ms,
            "partitions": transaction.partitions,
        })
    })
}
