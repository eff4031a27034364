//! Topics with the offsets, sizes and rates that their leaders report.

use std::cmp::Reverse;
use std::sync::Arc;

use base::{CompactSort, PartitionIndex, SortedMap};
use cluster_state::{Condition, PartitionState, Tiers, TopicUsage};
use metadata::{Partition, Topic};
use serde_json::{Value, json};

use super::{Context, groups, rules};
use crate::api::topics::{TopicHealth, assignment};
use crate::history::Rates;
use crate::sample::shown;

pub(super) fn list(context: &Context<'_>) -> Value {
    let mut topics = TopicHealth::sorted(Some(context.judge), context.params.text("filter"));
    let policy = Some(context.params.text("policy")).filter(|it| !it.is_empty());
    let policy = policy.map(|name| rules::policy(context.image, name));
    topics.retain(|TopicHealth { topic, .. }| {
        context.broker.is_none_or(|_| usage(context, topic).disk_bytes.is_some())
            && context.unused.is_none_or(|period| usage(context, topic).is_unused_for(period))
            && policy.iter().all(|it| !it.names_for(&topic.name).is_empty())
    });
    let summary = |it: &TopicHealth<'_>| summary(context, it, context.rates.0.as_ref());
    if context.params.text("sort") != "size" {
        return context.page(topics, summary);
    }
    let size = |it: &Topic| states(context, it).filter_map(|it| it.size_bytes).sum::<u64>();
    let mut topics = Vec::from_iter(topics.into_iter().map(|it| (size(it.topic), it)));
    topics.compact_sort_by_key(|(size, it)| (it.rank(), Reverse(*size)));
    context.page_in_order(topics, |(_, it)| summary(it))
}

pub(super) fn detail(context: &Context<'_>) -> Option<Value> {
    let topic = context.image.topic_by_name(context.params.text("id"))?;
    let local = &context.rates.0;
    let replication = context.judge.replication(topic);
    let partitions = topic.partitions.iter().map(|(index, it)| (*index, &**it));
    let mut partitions = Vec::from_iter(partitions.map(|it| (replication(it.1).condition(), it)));
    partitions
        .compact_sort_by_key(|(condition, (index, _))| (condition.is_none(), *condition, *index));
    let partitions = context.page(partitions, |&(condition, (index, it))| {
        let mut value = partition(context, topic, index, it);
        value["condition"] = json!(condition.map(|it| match it {
            Condition::Offline => "offline",
            Condition::UnderMinIsr => "under_min_isr",
            Condition::UnderReplicated => "under_replicated",
        }));
        value
    });
    Some(json!({
        "topic": summary(context, &TopicHealth::of(context.judge, topic), local.as_ref()),
        "partitions": partitions,
        "groups": groups::restricted(context, &|id| id.0 == topic.name, false),
    }))
}

fn usage(context: &Context<'_>, topic: &Topic) -> TopicUsage {
    let replicas = topic.partitions.values().flat_map(|it| it.replicas.iter().map(|id| id.0));
    context.snapshot.usage.of(&topic.name, replicas, context.broker)
}

fn states<'a>(
    context: &Context<'a>,
    topic: &Topic,
) -> impl Iterator<Item = &'a PartitionState> + use<'a> {
    let id = |index: usize| (Arc::clone(&topic.name), index as i32);
    context.snapshot.partitions.range(id(0)..id(topic.partitions.len())).map(|(_, state)| state)
}

/// The sums cover the reported partitions, and are unknown if one of those lacks its figure.
fn summary(
    context: &Context<'_>,
    health: &TopicHealth<'_>,
    local: Option<&SortedMap<String, Rates>>,
) -> Value {
    let topic = health.topic;
    let reported = states(context, topic).count();
    let sum = |figure: fn(&PartitionState) -> Option<f64>| {
        states(context, topic).map(figure).sum::<Option<f64>>().filter(|_| reported > 0)
    };
    let whole = |sum: Option<f64>| json!(sum.map(|sum| sum as u64));
    let local = local.map(|rates| rates.get(&*topic.name).copied().unwrap_or_default());
    let mut value = health.to_json();
    value["unreported_partitions"] = json!(topic.partitions.len() - reported);
    value["records"] = whole(sum(|it| Some(it.log.records_from(0) as f64)));
    value["unstable_records"] = whole(sum(|it| Some(it.log.unstable_records() as f64)));
    value["size_bytes"] = whole(sum(|it| Some(it.size_bytes? as f64)));
    value["messages_in_per_second"] = json!(sum(|it| Some(it.rate?.records)));
    value["bytes_in_per_second"] = json!(sum(|it| it.rate?.bytes));
    value["node_bytes_out_per_second"] = json!(local.map(|it| it.bytes_out));
    let usage = usage(context, topic);
    value["disk_bytes"] = json!(usage.disk_bytes);
    value["groups"] = json!(usage.groups);
    value["idle_ms"] = json!(usage.idle_ms());
    value["since_write_ms"] = json!(usage.last_use.and_then(|it| it.since_write_ms));
    value["since_read_ms"] = json!(usage.last_use.and_then(|it| it.since_read_ms));
    value["watched_ms"] = json!(usage.last_use.and_then(|it| it.watched_ms));
    if states(context, topic).any(|it| it.tiers.is_some()) {
        value["tiers"] = json!({
            "remote_bytes": whole(sum(|it| Some(it.copy_status()?.remote_bytes as f64))),
            "copy_lag_bytes": whole(sum(|it| Some(it.copy_status()?.lag_bytes as f64))),
            "causes": copy_causes(context, topic),
        });
    }
    value
}

fn partition(
    context: &Context<'_>,
    topic: &Topic,
    index: PartitionIndex,
    partition: &Partition,
) -> Value {
    let id = (Arc::clone(&topic.name), index.0);
    let state = context.snapshot.partitions.get(&id);
    let mut value = assignment(index, partition);
    value["start_offset"] = json!(state.map(|it| it.log.start));
    value["last_stable_offset"] = json!(state.map(|it| it.log.last_stable));
    value["high_watermark"] = json!(state.map(|it| it.log.high_watermark));
    value["size_bytes"] = json!(state.and_then(|it| it.size_bytes));
    value["messages_in_per_second"] = json!(state.and_then(|it| Some(it.rate?.records)));
    value["open_producer_id"] = json!(state.and_then(|it| Some(it.log.open.first()?.producer_id)));
    value["transaction"] =
        json!(context.snapshot.blocking_transaction(&id).map(|it| shown(&it.id)));
    if let Some(it) = state.and_then(|it| it.tiers.as_ref()) {
        value["tiers"] = tiers(it);
    }
    value
}

fn tiers(tiers: &Tiers) -> Value {
    let status = tiers.status.as_ref();
    json!({
        "local_start_offset": tiers.local_start,
        "remote_end_offset": tiers.remote_end,
        "remote_bytes": status.map(|it| it.remote_bytes),
        "remote_segments": status.map(|it| it.remote_segments),
        "copy_lag_bytes": status.map(|it| it.lag_bytes),
        "cause": status.and_then(|it| it.cause.as_deref()),
    })
}

/// Each cause with the error of its first partition.
fn copy_causes(context: &Context<'_>, topic: &Topic) -> Value {
    let mut causes = SortedMap::new();
    for status in states(context, topic).filter_map(PartitionState::copy_status) {
        if let Some(cause) = &status.cause {
            causes.entry(cause).or_insert((0, &status.error)).0 += 1;
        }
    }
    Value::from_iter(causes.into_iter().map(|(cause, (partitions, error))| {
        json!({ "cause": cause, "partitions": partitions, "error": error })
    }))
}
