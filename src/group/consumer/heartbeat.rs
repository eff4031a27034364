//! ConsumerGroupHeartbeat.

use std::sync::Arc;

use acl::Grants;
use protocol::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use protocol::{
    ConsumerGroupHeartbeatRequest as Request, ConsumerGroupHeartbeatResponse as Response,
    ErrorCode, Str,
};

use super::config::ConsumerConfig;
use super::group::{ConsumerGroup, Details, Subscription};
use super::manager::ConsumerGroups;
use super::pattern;
use crate::assignor::Partition;
use crate::membership::assignment::{JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
use crate::membership::error::{HeartbeatError, is_invalid_id};
use crate::membership::groups::{Context, PENDING_INTERVAL_MS, revocation_timer};
use crate::membership::sessions::RebalanceTimer;
use crate::message::{GroupEnvelope, own};
use crate::partitions::{by_topic, sorted, topic_names};

/// From this version on, the client generates its member id (KIP-1082).
const VERSION_CLIENT_MEMBER_ID: i16 = 1;
/// A rebalance timeout that has not changed.
const UNCHANGED: i32 = -1;

impl From<HeartbeatError> for Response {
    fn from(HeartbeatError(error_code, message): HeartbeatError) -> Self {
        Self { error_code, error_message: Some(message.into()), ..Default::default() }
    }
}

/// The checks that do not depend on the group.
pub(crate) fn validate(
    config: &ConsumerConfig,
    version: i16,
    request: &Request,
) -> Result<(), HeartbeatError> {
    let Request { group_id, member_id, instance_id, rack_id, member_epoch: epoch, .. } = request;
    let needs_id = version >= VERSION_CLIENT_MEMBER_ID || *epoch > 0 || *epoch == LEAVE_EPOCH;
    let joins = *epoch == JOIN_EPOCH;
    let owns_nothing = request.topic_partitions.as_ref().is_some_and(Vec::is_empty);
    let rules = [
        (needs_id && is_invalid_id(member_id), "the member id is blank or too long"),
        (is_invalid_id(group_id), "the group id is blank or too long"),
        (instance_id.as_ref().is_some_and(is_invalid_id), "the instance id is blank or too long"),
        (rack_id.as_ref().is_some_and(is_invalid_id), "the rack id is blank or too long"),
        (joins && request.rebalance_timeout_ms == UNCHANGED, "a join needs a rebalance timeout"),
        (joins && !owns_nothing, "a join needs an empty list of owned partitions"),
        (joins && !has_subscription(request), "a join needs topic names or a regular expression"),
        (*epoch == STATIC_LEAVE_EPOCH && instance_id.is_none(), "epoch -2 needs an instance id"),
        (*epoch < STATIC_LEAVE_EPOCH, "the member epoch is below -2"),
    ];
    if let Some((_, message)) = rules.into_iter().find(|(is_broken, _)| *is_broken) {
        return Err(HeartbeatError(ErrorCode::INVALID_REQUEST, message.into()));
    }
    let names = || config.assignors.iter().map(|it| it.name());
    if request.server_assignor.as_ref().is_some_and(|name| names().all(|it| name != it)) {
        let message = format!("the assignor is not one of: {}", Vec::from_iter(names()).join(", "));
        return Err(HeartbeatError(ErrorCode::UNSUPPORTED_ASSIGNOR, message));
    }
    Ok(())
}

/// Handles the heartbeat of a member that joins or stays. A join creates the group.
pub(crate) fn heartbeat(
    groups: &mut ConsumerGroups,
    cx: Context<'_>,
    envelope: &GroupEnvelope,
    request: &Request,
    id: &Str,
    grants: &Grants,
) -> Result<(Response, RebalanceTimer), HeartbeatError> {
    let reported = request.topic_partitions.as_ref().map(|topics| {
        sorted(topics.iter().flat_map(|it| it.partitions.iter().map(|index| (it.topic_id, *index))))
    });
    let absent = ConsumerGroup::default();
    let group = groups.get(cx.id).unwrap_or(&absent);
    let (instance_id, size_max) =
        (request.instance_id.as_ref(), groups.config().membership.size_max);
    let replaced =
        group.admit(id, instance_id, request.member_epoch, reported.as_deref(), size_max)?;
    if let Some(regex) = &request.subscribed_topic_regex
        && !regex.is_empty()
        && !group.uses_regex(regex)
        && let Err(reason) = pattern::compile(regex)
    {
        let message = format!("cannot use the regular expression: {reason}");
        return Err(HeartbeatError(ErrorCode::INVALID_REGULAR_EXPRESSION, message));
    }
    let member = group.members().get(replaced.as_ref().unwrap_or(id));
    let before = member.map(|it| Arc::clone(&it.assignment)).unwrap_or_default();
    let details =
        merge(member.map(|it| (*it.details).clone()).unwrap_or_default(), envelope, request);
    let regex = details.subscription.regex.clone();
    if let Some(replaced) = replaced {
        groups.replace_member(cx, &replaced, id);
    }
    let resubscribed = groups.put_member(cx, id, instance_id.map(own), details);
    groups.refresh_regexes(cx, grants);
    // An assignment now would delay the one with this member's topics by the assignment interval.
    let is_resolving = groups.is_resolving(cx, &regex);
    if !is_resolving {
        groups.update_target(cx);
    }
    let has_moved = groups.reconcile(cx, id, reported.as_deref(), resubscribed);

    let after = &groups.group(cx).members()[id].assignment;
    // A client sends every field after an error, because it may have missed a response.
    let is_full = request.rebalance_timeout_ms != UNCHANGED
        && has_subscription(request)
        && reported.is_some();
    let is_outdated =
        request.member_epoch != before.epoch || has_moved && before.assigned != after.assigned;
    let mut heartbeat_interval_ms = groups.heartbeat_interval_ms(cx);
    if is_resolving {
        heartbeat_interval_ms = heartbeat_interval_ms.min(PENDING_INTERVAL_MS);
    }
    let response = Response {
        member_id: Some(id.clone()),
        member_epoch: after.epoch,
        heartbeat_interval_ms,
        assignment: (is_full || is_outdated).then(|| assignment(after.partitions())),
        ..Default::default()
    };
    Ok((response, revocation_timer(after, has_moved)))
}

fn has_subscription(request: &Request) -> bool {
    request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some()
}

/// Applies the fields that the request sets.
fn merge(mut details: Details, envelope: &GroupEnvelope, request: &Request) -> Details {
    if has_subscription(request) {
        let Subscription { names, regex } = (*details.subscription).clone();
        details.subscription = Arc::new(Subscription {
            names: request.subscribed_topic_names.as_deref().map_or(names, topic_names),
            regex: request.subscribed_topic_regex.as_ref().map_or(regex, own),
        });
    }
    if request.rebalance_timeout_ms != UNCHANGED {
        details.rebalance_timeout_ms = request.rebalance_timeout_ms;
    }
    if details.client_id != envelope.client_id || details.client_host != envelope.client_host {
        (details.client_id, details.client_host) =
            (own(&envelope.client_id), own(&envelope.client_host));
    }
    Details {
        rack_id: request.rack_id.as_ref().map(own).or(details.rack_id),
        assignor: request.server_assignor.as_ref().map(own).or(details.assignor),
        classic: None,
        ..details
    }
}

fn assignment(partitions: impl Iterator<Item = Partition>) -> Assignment {
    let topics = by_topic(partitions).map(|(topic_id, partitions)| TopicPartitions {
        topic_id,
        partitions,
        ..Default::default()
    });
    Assignment { topic_partitions: topics.collect(), ..Default::default() }
}

/// The stored group id and member id, if the request only keeps a session alive: it changes
/// nothing, and the member has its current assignment. Nearly all heartbeats are of this kind.
pub(crate) fn steady_member(
    groups: &ConsumerGroups,
    envelope: &GroupEnvelope,
    request: &Request,
) -> Option<(Str, Str)> {
    let is_empty = request.member_epoch > 0
        && request.rebalance_timeout_ms == UNCHANGED
        && !has_subscription(request)
        && request.topic_partitions.is_none()
        && request.rack_id.is_none()
        && request.server_assignor.is_none();
    let (group_id, group) = is_empty.then(|| groups.settled(&request.group_id))??;
    let (id, member) = group.members().get_key_value(&request.member_id)?;
    let Details { client_id, client_host, classic, .. } = &*member.details;
    let is_steady = group.regexes().len() == 0
        && classic.is_none()
        && (client_id, client_host) == (&envelope.client_id, &envelope.client_host)
        && (request.instance_id.is_none() || request.instance_id == member.instance_id)
        && member.assignment.epoch == request.member_epoch
        && member.assignment.is_reconciled(group.target_epoch());
    is_steady.then(|| (group_id.clone(), id.clone()))
}

/// [`heartbeat`] for a [`steady_member`]. Builds with debug assertions check that the two agree.
pub(crate) fn steady_heartbeat(
    groups: &mut ConsumerGroups,
    cx: Context<'_>,
    (envelope, request, grants): (&GroupEnvelope, &Request, &Grants),
    id: Str,
) -> Response {
    let response = Response {
        member_id: Some(id.clone()),
        member_epoch: request.member_epoch,
        heartbeat_interval_ms: groups.heartbeat_interval_ms(cx),
        ..Default::default()
    };
    debug_assert!(matches!(
        heartbeat(groups, cx, envelope, request, &id, grants),
        Ok((full, RebalanceTimer::Stop)) if full == response && !groups.has_staged()
    ));
    groups.extend_session(cx, id);
    response
}
