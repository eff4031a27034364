//! The groups of the cluster, with their lag and its causes.

use std::cmp::Reverse;

use base::CompactSort;
use client_stats::pattern;
use cluster_state::{
    Cause, Coordinated, Finding, Group, GroupLag, Member, PartitionId, PartitionLag,
};
use serde_json::{Value, json};

use super::Context;
use crate::sample::shown;

/// The most topics that a group or a member lists.
const TOPICS_MAX: usize = 20;
const FINDINGS_MAX: usize = 10;
/// The most partitions of one topic that a member lists, and members that a partition lists.
const ASSIGNMENTS_MAX: usize = 50;
/// A message quotes a transactional id, which can have 32 KiB.
const MESSAGE_BYTES_MAX: usize = 1_000;

pub(super) fn list(context: &Context<'_>) -> Value {
    let snapshot = context.snapshot;
    let client = Some(pattern(context.params.text("client"))).filter(|it| !it.is_empty());
    let ids = snapshot.ranked_groups.iter().filter(|id| context.matches(id));
    let mut groups = Vec::from_iter(ids.map(|id| &snapshot.groups[id]));
    groups.retain(|it| {
        let has =
            |client: &String| it.state.members.iter().any(|it| pattern(&it.client_id) == *client);
        context.broker.is_none_or(|id| id == it.coordinator) && client.iter().all(has)
    });
    context.page(groups, |it| summary(context, it, &snapshot.lag(&it.state)))
}

pub(super) fn detail(context: &Context<'_>) -> Option<Value> {
    let (id, groups) = (context.params.text("id"), &context.snapshot.groups);
    let group = groups.get(id).or_else(|| groups.values().find(|it| shown(&it.state.id) == id))?;
    let lag = context.snapshot.lag(&group.state);
    let is_match =
        |it: &&Member| [&it.id, &it.client_id, &it.host].iter().any(|it| context.matches(it));
    let mut partitions = Vec::from_iter(&lag.partitions);
    partitions.retain(|it| context.matches(&it.id.0) || it.members.iter().any(is_match));
    // Sorting by lag would move the rows at every refresh.
    partitions.compact_sort_by_key(|it| (it.cause.is_none(), it.cause));
    let mut members = Vec::from_iter(&group.state.members);
    members.retain(|it| is_match(it) || it.assignment.iter().any(|id| context.matches(&id.0)));
    members.compact_sort_by_key(|it| (&it.client_id, &it.id));
    Some(json!({
        "group": summary(context, group, &lag),
        "members": context.first_page("sort-members", members, |it| member(it, &lag)),
        "partitions": context.page(partitions, |it| partition(context, it)),
    }))
}

/// The groups that have partitions which `selects` accepts, and if `by_transaction`, in which
/// an open transaction is a cause. Each is summarised over only those partitions.
pub(super) fn restricted(
    context: &Context<'_>,
    selects: &dyn Fn(&PartitionId) -> bool,
    by_transaction: bool,
) -> Value {
    let keep = |it: &PartitionLag<'_>| {
        selects(it.id) && (!by_transaction || it.causes().any(Cause::is_transaction))
    };
    let lag = |group| context.snapshot.lag(group).filter(keep);
    let groups = context.snapshot.groups.values();
    let groups = groups.filter(|it| it.state.mentioned_partitions().any(selects));
    let groups = groups.filter_map(|group| {
        let lag = lag(&group.state);
        (!lag.partitions.is_empty()).then_some((lag.known, group))
    });
    let mut groups = Vec::from_iter(groups);
    groups.compact_sort_by_key(|(known, _)| Reverse(*known));
    context.first_page("sort-groups", groups, |(_, it)| summary(context, it, &lag(&it.state)))
}

fn summary(context: &Context<'_>, group: &Coordinated<Group>, lag: &GroupLag<'_>) -> Value {
    let Coordinated { coordinator, state: group } = group;
    let topics = lag.partitions.chunk_by(|one, next| one.id.0 == next.id.0);
    let mut findings = context.snapshot.findings(lag);
    findings.compact_sort_by_key(|it| it.is_routine);
    json!({
        "id": shown(&group.id),
        "type": group.kind.name(),
        "state": group.state,
        "assignor": shown(&group.assignor),
        "coordinator": coordinator,
        "error": group.error,
        "members": group.members.len(),
        "topics": Value::from_iter(topics.take(TOPICS_MAX).map(|it| &*it[0].id.0)),
        "partitions": lag.partitions.len(),
        "lag": lag.total(),
        "known_lag": lag.known,
        "partitions_with_unknown_lag": lag.unknown_partitions,
        "findings": Value::from_iter(findings.iter().take(FINDINGS_MAX).map(finding)),
    })
}

fn finding(finding: &Finding<'_>) -> Value {
    json!({
        "cause": finding.cause.name(),
        "partitions": finding.partitions,
        "records": finding.records,
        "transaction": finding.transaction.map(|it| shown(&it.id)),
        "routine": finding.is_routine,
        "message": &finding.message[..finding.message.floor_char_boundary(MESSAGE_BYTES_MAX)],
    })
}

fn member(member: &Member, lag: &GroupLag<'_>) -> Value {
    let topics = member.assignment.chunk_by(|one, next| one.0 == next.0).take(TOPICS_MAX);
    let topics = topics.map(|ids| {
        let partitions = Value::from_iter(ids.iter().take(ASSIGNMENTS_MAX).map(|id| id.1));
        json!({ "topic": &*ids[0].0, "partitions": partitions })
    });
    let own_lag = member.assignment.iter().try_fold(0_u64, |sum, id| {
        let index = lag.partitions.binary_search_by_key(&id, |it| it.id).ok()?;
        Some(sum.saturating_add(lag.partitions[index].lag?))
    });
    json!({
        "id": shown(&member.id),
        "instance_id": member.instance_id.as_deref().map(shown),
        "client_id": shown(&member.client_id),
        "host": member.host,
        "partitions": member.assignment.len(),
        "assignment": Value::from_iter(topics),
        "lag": own_lag,
    })
}

fn partition(context: &Context<'_>, partition: &PartitionLag<'_>) -> Value {
    let members = partition.members.iter().take(ASSIGNMENTS_MAX);
    let members =
        members.map(|it| json!({ "id": shown(&it.id), "client_id": shown(&it.client_id) }));
    let transaction = context.snapshot.blocking_transaction(partition.id);
    let transaction = transaction.filter(|_| partition.causes().any(Cause::is_transaction));
    json!({
        "topic": &*partition.id.0,
        "partition": partition.id.1,
        "members": Value::from_iter(members),
        "committed_offset": partition.committed,
        "last_stable_offset": partition.log.map(|it| it.last_stable),
        "high_watermark": partition.log.map(|it| it.high_watermark),
        "lag": partition.lag,
        "cause": partition.cause.map(Cause::name),
        "second_cause": partition.second_cause.map(Cause::name),
        "transaction": transaction.map(|it| shown(&it.id)),
    })
}
