//! ShareGroupHeartbeat.

use std::sync::Arc;

use base::Duration;
use protocol::share_group_heartbeat_response::{Assignment, TopicPartitions};
use protocol::{
    ErrorCode, ShareGroupHeartbeatRequest as Request, ShareGroupHeartbeatResponse as Response, Str,
};

use super::group::{Change, Details, ShareGroup};
use super::jobs::Jobs;
use super::manager::{Operations, ShareGroups};
use crate::membership::assignment::{JOIN_EPOCH, LEAVE_EPOCH};
use crate::membership::error::{HeartbeatError, is_invalid_id};
use crate::membership::groups::{Context, PENDING_INTERVAL_MS};
use crate::message::{GroupEnvelope, own};
use crate::partitions::{by_topic, topic_names};

/// The longest member id, in UTF-16 units: that of a UUID with dashes.
const MEMBER_ID_UNITS_MAX: usize = 36;

/// The checks that do not depend on the group.
pub(crate) fn validate(request: &Request) -> Result<(), HeartbeatError> {
    let Request { group_id, member_id, rack_id, member_epoch: epoch, .. } = request;
    let is_long = member_id.encode_utf16().nth(MEMBER_ID_UNITS_MAX).is_some();
    let has_topics = request.subscribed_topic_names.as_ref().is_some_and(|it| !it.is_empty());
    let rules = [
        (is_invalid_id(member_id) || is_long, "the member id is blank or too long"),
        (is_invalid_id(group_id), "the group id is blank or too long"),
        (rack_id.as_ref().is_some_and(is_invalid_id), "the rack id is blank or too long"),
        (*epoch == JOIN_EPOCH && !has_topics, "a join needs topic names"),
        (*epoch < LEAVE_EPOCH, "the member epoch is below -1"),
    ];
    match rules.into_iter().find(|(is_broken, _)| *is_broken) {
        Some((_, message)) => Err(HeartbeatError(ErrorCode::INVALID_REQUEST, message.into())),
        None => Ok(()),
    }
}

/// Handles the heartbeat of a member that joins or stays. A join creates the group.
///
/// Unless the group has a job, the result may include the operations for a new one.
pub(crate) fn heartbeat(
    groups: &mut ShareGroups,
    cx: Context<'_>,
    envelope: &GroupEnvelope,
    request: &Request,
    id: &Str,
    jobs: &Jobs,
) -> Result<(Response, Operations), HeartbeatError> {
    let absent = ShareGroup::default();
    let group = groups.get(cx.id).unwrap_or(&absent);
    group.admit(id, None, request.member_epoch, Some(&[]), groups.config().size_max)?;
    let member = group.members().get(id).cloned();
    let before = member.as_ref().map(|it| Arc::clone(&it.assignment)).unwrap_or_default();
    let previous = member.map(|it| it.details);
    let details = merge(previous.as_deref().cloned().unwrap_or_default(), envelope, request);
    let has_resubscribed = previous.as_ref().is_none_or(|it| it.topics != details.topics);
    if previous.is_none() {
        tracing::info!(group = ?cx.id, member = ?id, "member joined");
    }
    if previous.as_deref() != Some(&details) {
        groups.stage(cx, [Change::Member(id.clone(), Some((None, Arc::new(details))))]);
    }
    let must_bump = has_resubscribed || groups.has_unassigned(cx);
    groups.update_epoch(cx, must_bump);
    let busy_since = jobs.busy_since(cx.id);
    let operations = if busy_since.is_none() { groups.initialize_missing(cx) } else { Vec::new() };
    // A member that joins during an alteration must not read from the old offsets.
    if !jobs.is_altering(cx.id) {
        groups.update_target(cx);
    }
    let has_moved = groups.reconcile(cx, id, None, has_resubscribed);

    let group = groups.group(cx);
    let after = &group.members()[id].assignment;
    let mut heartbeat_interval_ms = groups.heartbeat_interval_ms(cx);
    let is_pending =
        busy_since.is_some() || !operations.is_empty() || group.target_epoch() < group.epoch();
    // An idle member asks again soon, but less often the longer the share coordinator takes.
    if is_pending && after.assigned.is_empty() {
        let waited = busy_since.map_or(Duration::ZERO, |since| cx.now.mono.since(since));
        let backoff_ms = i32::try_from(waited.as_millis() / 2).unwrap_or(i32::MAX);
        heartbeat_interval_ms = heartbeat_interval_ms.min(backoff_ms.max(PENDING_INTERVAL_MS));
    }
    let needs_assignment = request.subscribed_topic_names.is_some()
        || request.member_epoch != before.epoch
        || has_moved && before.assigned != after.assigned;
    let topics = by_topic(after.partitions()).map(|(topic_id, partitions)| TopicPartitions {
        topic_id,
        partitions,
        ..Default::default()
    });
    let response = Response {
        member_id: Some(id.clone()),
        member_epoch: after.epoch,
        heartbeat_interval_ms,
        assignment: needs_assignment
            .then(|| Assignment { topic_partitions: topics.collect(), ..Default::default() }),
        ..Default::default()
    };
    Ok((response, operations))
}

/// Applies the fields that the request sets.
fn merge(mut details: Details, envelope: &GroupEnvelope, request: &Request) -> Details {
    if details.client_id != envelope.client_id || details.client_host != envelope.client_host {
        (details.client_id, details.client_host) =
            (own(&envelope.client_id), own(&envelope.client_host));
    }
    Details {
        rack_id: request.rack_id.as_ref().map(own).or(details.rack_id),
        topics: request.subscribed_topic_names.as_deref().map_or(details.topics, topic_names),
        ..details
    }
}
