//! The open transactions of the cluster, and what they block.

use base::CompactSort;
use cluster_state::{Coordinated, PartitionId, Transaction};
use serde_json::{Value, json};

use super::{Context, groups};
use crate::sample::shown;

pub(super) fn list(context: &Context<'_>) -> Value {
    let mut open = Vec::from_iter(context.snapshot.transactions.values());
    open.retain(|it| context.matches(&it.state.id));
    open.compact_sort_by_key(|it| it.state.started_ms);
    context.page(open, |it| summary(context, it))
}

pub(super) fn detail(context: &Context<'_>) -> Option<Value> {
    let (id, mut open) = (context.params.text("id"), context.snapshot.transactions.values());
    let found = open.find(|it| it.state.id == id || shown(&it.state.id) == id)?;
    let producer_id = found.state.producer_id;
    let is_blocked = |id: &PartitionId| {
        context.snapshot.blocking_transaction(id).is_some_and(|it| it.producer_id == producer_id)
    };
    let partitions = Vec::from_iter(&found.state.partitions);
    Some(json!({
        "transaction": summary(context, found),
        "partitions": context.page(partitions, |id| partition(context, id, producer_id)),
        "groups": groups::restricted(context, &is_blocked, true),
    }))
}

fn summary(context: &Context<'_>, found: &Coordinated<Transaction>) -> Value {
    let transaction = &found.state;
    json!({
        "id": shown(&transaction.id),
        "state": transaction.state,
        "coordinator": found.coordinator,
        "producer_id": transaction.producer_id,
        "producer_epoch": transaction.producer_epoch,
        "age_ms": transaction.age_ms(context.snapshot.time_ms),
        "timeout_ms": transaction.timeout_ms,
        "partitions": transaction.partitions.len(),
    })
}

fn partition(context: &Context<'_>, id: &PartitionId, producer_id: i64) -> Value {
    let log = context.snapshot.partitions.get(id).map(|it| &it.log);
    let own = log.and_then(|log| log.open.iter().find(|it| it.producer_id == producer_id));
    json!({
        "topic": &*id.0,
        "partition": id.1,
        "first_offset": own.map(|it| it.first_offset),
        "last_stable_offset": log.map(|it| it.last_stable),
        "high_watermark": log.map(|it| it.high_watermark),
        "held_records": log.zip(own).map(|(log, own)| log.records_from(own.first_offset)),
    })
}
