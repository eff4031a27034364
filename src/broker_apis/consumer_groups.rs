//! ConsumerGroupHeartbeat and ConsumerGroupDescribe (KIP-848).
#![allow(clippy::result_large_err, reason = "an error is the whole response, moved once")]

use acl::{Access, Operation, Resource};
use base::SortedSet;
use broker::handlers::apis::Api;
use broker::handlers::exchange::Exchange;
use broker::handlers::fan_out::send_one;
use group::{GroupReply, GroupRequest};
use network::{RequestError, descriptor};
use protocol::consumer_group_describe_response::DescribedGroup;
use protocol::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, DecodeError, ErrorCode, RequestFrame, Str, static_str,
};

use crate::group_descriptions::{Described, describe_each, may_describe};
use crate::group_lists::{Details, GroupSlices, for_each_slice};
use crate::groups::route_group;

pub(crate) const HEARTBEAT: Api = Api {
    descriptor: descriptor!(
        ConsumerGroupHeartbeatRequest, Coordinator, Heartbeat,
        [Read on Group, Describe on Topic], heartbeat_error
    ),
    handle: heartbeat,
};

pub(crate) const DESCRIBE: Api = Api {
    descriptor: descriptor!(
        ConsumerGroupDescribeRequest, Coordinator, Query,
        [Describe on Group, Describe on Topic], describe_error
    )
    .with_large_response(),
    handle: describe,
};

fn heartbeat(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let request: ConsumerGroupHeartbeatRequest = frame.body()?;
    if !is_enabled(exchange) {
        exchange.fail(frame, ErrorCode::UNSUPPORTED_VERSION, None);
        return Ok(());
    }
    let (access, group) = (exchange.access(), request.group_id.clone());
    let authorized = access.check(Operation::Read, Resource::Group, &group).and_then(|()| {
        let mut topics = request.subscribed_topic_names.iter().flatten();
        topics.try_for_each(|name| access.check(Operation::Describe, Resource::Topic, name))
    });
    if let Err(code) = authorized {
        exchange.fail(frame, code, None);
        return Ok(());
    }
    let request = GroupRequest::ConsumerHeartbeat(Box::new((request, access.grants())));
    let part = route_group(exchange, frame, &group, request);
    send_one(exchange, part, |exchange, reply| {
        let GroupReply::ConsumerHeartbeat(response) = reply else {
            unreachable!("a heartbeat gets a reply of its type")
        };
        exchange.respond::<ConsumerGroupHeartbeatRequest>(&response);
    });
    Ok(())
}

fn describe(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let request: ConsumerGroupDescribeRequest = frame.body()?;
    if !is_enabled(exchange) {
        exchange.fail(frame, ErrorCode::UNSUPPORTED_VERSION, None);
        return Ok(());
    }
    let details =
        Details { authorized_operations: request.include_authorized_operations, topology: false };
    for_each_slice(exchange, frame, request.group_ids, details, describe_slice);
    Ok(())
}

fn describe_slice(exchange: &mut Exchange<'_>, ids: Vec<Str>, rest: Box<GroupSlices>) {
    describe_each(exchange, ids, rest, may_describe, GroupRequest::ConsumerDescribe, finish_slice);
}

fn finish_slice(
    exchange: &mut Exchange<'_>,
    (refused, replies): Described<'_>,
    rest: Box<GroupSlices>,
) {
    let details = rest.state.details;
    let mut groups = Vec::from_iter(refused.into_iter().map(|(id, code)| failed(id, code, None)));
    groups.extend(replies.map(|reply| match reply {
        GroupReply::ConsumerDescribe(group) => {
            authorize(exchange.access(), *group, details.authorized_operations)
        }
        other => base::unexpected(&other),
    }));
    let response = ConsumerGroupDescribeResponse { groups, ..Default::default() };
    rest.respond::<ConsumerGroupDescribeRequest>(exchange, &response);
}

/// Withholds a group whose assignments name a topic that the client may not describe.
fn authorize(
    access: Access<'_>,
    mut group: DescribedGroup,
    with_operations: bool,
) -> DescribedGroup {
    if access.is_enforced() {
        let assignments =
            group.members.iter().flat_map(|it| [&it.assignment, &it.target_assignment]);
        let topics: SortedSet<&Str> =
            assignments.flat_map(|it| &it.topic_partitions).map(|it| &it.topic_name).collect();
        if !topics.into_iter().all(|name| access.allows(Operation::Describe, Resource::Topic, name))
        {
            let message = static_str("describing the group needs Describe on all its topics");
            return failed(group.group_id, ErrorCode::TOPIC_AUTHORIZATION_FAILED, Some(message));
        }
    }
    if with_operations && !group.error_code.is_error() {
        group.authorized_operations = access.operations(Resource::Group, &group.group_id);
    }
    group
}

fn is_enabled(exchange: &Exchange<'_>) -> bool {
    let protocols = &exchange.config().simple.group_coordinator_rebalance_protocols;
    protocols.iter().any(|it| it == "consumer")
        && exchange.cx.image.is_none_or(|image| image.feature_level("group.version") >= 1)
}

fn heartbeat_error(
    _: ConsumerGroupHeartbeatRequest,
    error: &RequestError,
) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse { error_code: error.code, ..Default::default() }
}

fn describe_error(
    request: ConsumerGroupDescribeRequest,
    error: &RequestError,
) -> ConsumerGroupDescribeResponse {
    let groups = request.group_ids.into_iter().map(|id| failed(id, error.code, None)).collect();
    ConsumerGroupDescribeResponse { groups, ..Default::default() }
}

fn failed(group_id: Str, error_code: ErrorCode, error_message: Option<Str>) -> DescribedGroup {
    DescribedGroup { group_id, error_code, error_message, ..Default::default() }
}
