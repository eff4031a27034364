//! The reassignments in progress, stalled ones first.

use std::sync::Arc;

use balancer::execution::{STALL_TIMEOUT, Stall};
use base::{CompactSort, NodeId};
use cluster_state::{IncomingReplica, PartitionId};
use metadata::ids_of;
use serde_json::{Value, json};

use super::Context;
use crate::api::topics::assignment;
use crate::moves::Move;

pub(super) fn list(context: &Context<'_>) -> Value {
    let moves = Move::all(context.image).into_iter().filter(|it| context.matches(&it.topic.name));
    let mut moves = Vec::from_iter(moves.map(|it| (stall(context, &it), it)));
    moves.compact_sort_by_key(|(stall, it)| (stall.is_none(), id(it)));
    context.page(moves, |(stall, it)| {
        let backlogs = it.awaited.iter().map(|broker| replica(context, it, *broker)?.backlog_bytes);
        let backlogs = backlogs.collect::<Option<Vec<u64>>>();
        let leader = context.snapshot.partitions.get(&id(it));
        let mut value = assignment(it.index, it.partition);
        value["topic"] = json!(&*it.topic.name);
        value["adding"] = json!(ids_of(&it.partition.adding_replicas));
        value["removing"] = json!(ids_of(&it.partition.removing_replicas));
        value["size_bytes"] = json!(leader.and_then(|it| it.size_bytes));
        value["remaining_bytes"] = json!(backlogs.map(|it| it.into_iter().max().unwrap_or(0)));
        value["stall"] = json!(
            stall.as_ref().map(|it| json!({ "reason": it.name(), "message": it.to_string() }))
        );
        value
    })
}

fn stall(context: &Context<'_>, moving: &Move<'_>) -> Option<Stall> {
    let replica = |broker| replica(context, moving, broker);
    let wait = |broker| replica(broker).map(|it| it.without_progress).unwrap_or_default();
    let slowest = moving.awaited.iter().copied().max_by_key(|it| wait(*it)).unwrap_or(NodeId::NONE);
    // The balancer has watched its own moves since before the console was opened.
    let is_late = context.balancer.iter().flat_map(|it| &it.moves).any(|it| {
        (&it.name.topic, it.name.partition) == (&moving.topic.name, moving.index)
            && it.stall == Some(Stall::NotCatchingUp(slowest).name())
    });
    let wait = if is_late { STALL_TIMEOUT } else { wait(slowest) };
    let is_unreachable = |id: NodeId| {
        context.snapshot.brokers.iter().any(|it| it.id == id.0 && it.was_queried && !it.responded)
    };
    let lacks_space = |id| replica(id).is_some_and(IncomingReplica::lacks_space);
    match moving.stall(&is_unreachable, &lacks_space, wait)? {
        Stall::NotCatchingUp(_) => Some(Stall::NotCatchingUp(slowest)),
        other => Some(other),
    }
}

fn replica<'a>(
    context: &Context<'a>,
    moving: &Move<'_>,
    broker: NodeId,
) -> Option<&'a IncomingReplica> {
    context.snapshot.incoming.get(&(id(moving), broker.0))
}

fn id(moving: &Move<'_>) -> PartitionId {
    (Arc::clone(&moving.topic.name), moving.index.0)
}
