//! StreamsGroupHeartbeat and StreamsGroupDescribe (KIP-1071).
#![allow(clippy::result_large_err, reason = "an error is the whole response, moved once")]

use acl::{Access, Operation, Resource};
use base::millis;
use broker::handlers::apis::Api;
use broker::handlers::exchange::Exchange;
use broker::handlers::fan_out::send_one;
use broker_core::topics;
use group::{GroupReply, GroupRequest, StreamsHeartbeatReply, StreamsStatus, abbreviate};
use network::{RequestError, descriptor};
use protocol::create_topics_request::CreatableTopic;
use protocol::streams_group_describe_response::DescribedGroup;
use protocol::{
    DecodeError, ErrorCode, RequestFrame, Str, StreamsGroupDescribeRequest,
    StreamsGroupDescribeResponse, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    static_str,
};

use crate::group_descriptions::{Described, describe_each, may_describe};
use crate::group_lists::{Details, GroupSlices, for_each_slice};
use crate::groups::route_group;

/// The `TopologyDescriptionStatus` of a group without a description. Only a Java plugin stores one.
const DESCRIPTION_NOT_STORED: i8 = 1;

pub(crate) const HEARTBEAT: Api = Api {
    descriptor: descriptor!(
        StreamsGroupHeartbeatRequest, Coordinator, Heartbeat,
        [Read on Group, Describe on Topic], heartbeat_error
    ),
    handle: heartbeat,
};

pub(crate) const DESCRIBE: Api = Api {
    descriptor: descriptor!(
        StreamsGroupDescribeRequest, Coordinator, Query,
        [Describe on Group, Describe on Topic], describe_error
    )
    .with_large_response(),
    handle: describe,
};

/// The topic names in the subtopologies of a request or of a response.
macro_rules! topic_names {
    ($subtopologies:expr) => {
        $subtopologies.flat_map(|it| {
            let internal = it.repartition_source_topics.iter().chain(&it.state_changelog_topics);
            let named = it.source_topics.iter().chain(&it.repartition_sink_topics);
            named.chain(internal.map(|topic| &topic.name))
        })
    };
}

fn heartbeat(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let request: StreamsGroupHeartbeatRequest = frame.body()?;
    if let Err((code, message)) = admit(exchange, &request) {
        exchange.fail(frame, code, message.as_deref());
        return Ok(());
    }
    let (group, client_id) = (request.group_id.clone(), frame.client_id.clone());
    let request = GroupRequest::StreamsHeartbeat(Box::new(request));
    let part = route_group(exchange, frame, &group, request);
    send_one(exchange, part, move |exchange, reply| {
        let GroupReply::StreamsHeartbeat(reply) = reply else {
            unreachable!("a heartbeat gets a reply of its type")
        };
        let StreamsHeartbeatReply { mut response, missing_topics } = *reply;
        if let Some(topics) = missing_topics {
            create_topics(exchange, client_id.as_deref(), &topics, &mut response);
        }
        exchange.respond::<StreamsGroupHeartbeatRequest>(&response);
    });
    Ok(())
}

fn admit(
    exchange: &Exchange<'_>,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<(), (ErrorCode, Option<String>)> {
    if !is_enabled(exchange) {
        return Err((ErrorCode::UNSUPPORTED_VERSION, None));
    }
    let access = exchange.access();
    access.check(Operation::Read, Resource::Group, &request.group_id).map_err(|it| (it, None))?;
    let names = || topic_names!(request.topology.iter().flat_map(|it| &it.subtopologies));
    let unusable = names().find_map(|name| match topics::is_internal(name) {
        true => Some(format!("a topology cannot use the broker's topic {name}")),
        false => metadata::topic_name_error(name),
    });
    if unusable.is_some() {
        return Err((ErrorCode::STREAMS_INVALID_TOPOLOGY, unusable));
    }
    let describes = |name: &Str| access.check(Operation::Describe, Resource::Topic, name);
    names().try_for_each(describes).map_err(|code| (code, None))
}

/// Creates internal topics as the client, and adds to the status why that does not succeed.
fn create_topics(
    exchange: &mut Exchange<'_>,
    client_id: Option<&str>,
    topics: &[CreatableTopic],
    response: &mut StreamsGroupHeartbeatResponse,
) {
    let (access, mut names) = (exchange.access(), topics.iter().map(|it| &it.name));
    let denied = match access.quiet().allows_cluster(Operation::Create) {
        true => None,
        false => names.find(|name| !access.allows(Operation::Create, Resource::Topic, name)),
    };
    let problem = if let Some(name) = denied {
        format!("the client needs Create on {name}")
    } else {
        exchange.create_topics(client_id, topics, millis(response.heartbeat_interval_ms));
        let (now, creator) = (exchange.cx.now.mono, &exchange.caches.topic_creator);
        let errors = topics.iter().filter_map(|it| Some((&it.name, creator.error(now, &it.name)?)));
        match abbreviate(errors.map(|(name, error)| format!("{name} ({error})"))) {
            errors if errors.is_empty() => return,
            errors => format!("creation failed for {errors}"),
        }
    };
    let mut statuses = response.status.iter_mut().flatten();
    let code = StreamsStatus::MissingInternalTopics as i8;
    if let Some(status) = statuses.find(|it| it.status_code == code) {
        status.status_detail = format!("{}; {problem}", status.status_detail).into();
    }
}

fn describe(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let request: StreamsGroupDescribeRequest = frame.body()?;
    if !is_enabled(exchange) {
        exchange.fail(frame, ErrorCode::UNSUPPORTED_VERSION, None);
        return Ok(());
    }
    let details = Details {
        authorized_operations: request.include_authorized_operations,
        topology: request.include_topology_description,
    };
    for_each_slice(exchange, frame, request.group_ids, details, describe_slice);
    Ok(())
}

fn describe_slice(exchange: &mut Exchange<'_>, ids: Vec<Str>, rest: Box<GroupSlices>) {
    describe_each(exchange, ids, rest, may_describe, GroupRequest::StreamsDescribe, finish_slice);
}

fn finish_slice(
    exchange: &mut Exchange<'_>,
    (refused, replies): Described<'_>,
    rest: Box<GroupSlices>,
) {
    let details = rest.state.details;
    let mut groups = Vec::from_iter(refused.into_iter().map(|(id, code)| failed(id, code, None)));
    groups.extend(replies.map(|reply| match reply {
        GroupReply::StreamsDescribe(group) => complete(exchange.access(), *group, details),
        other => base::unexpected(&other),
    }));
    let response = StreamsGroupDescribeResponse { groups, ..Default::default() };
    rest.respond::<StreamsGroupDescribeRequest>(exchange, &response);
}

/// Adds the optional fields, or withholds a group with a topic that the client may not describe.
fn complete(access: Access<'_>, mut group: DescribedGroup, details: Details) -> DescribedGroup {
    if group.error_code.is_error() {
        return group;
    }
    let subtopologies = group.topology.iter().flat_map(|it| it.subtopologies.iter().flatten());
    let is_visible = |name: &Str| access.allows(Operation::Describe, Resource::Topic, name);
    if !topic_names!(subtopologies).all(is_visible) {
        let message = static_str("describing the group needs Describe on all its topics");
        return failed(group.group_id, ErrorCode::TOPIC_AUTHORIZATION_FAILED, Some(message));
    }
    if details.authorized_operations {
        group.authorized_operations = access.operations(Resource::Group, &group.group_id);
    }
    if details.topology {
        group.topology_description_status = DESCRIPTION_NOT_STORED;
    }
    group
}

fn is_enabled(exchange: &Exchange<'_>) -> bool {
    let protocols = &exchange.config().simple.group_coordinator_rebalance_protocols;
    protocols.iter().any(|it| it == "streams")
        && exchange.cx.image.is_none_or(|image| image.feature_level("streams.version") >= 1)
}

fn heartbeat_error(
    _: StreamsGroupHeartbeatRequest,
    error: &RequestError,
) -> StreamsGroupHeartbeatResponse {
    let (error_code, error_message) = (error.code, error.message.clone());
    StreamsGroupHeartbeatResponse { error_code, error_message, ..Default::default() }
}

fn describe_error(
    request: StreamsGroupDescribeRequest,
    error: &RequestError,
) -> StreamsGroupDescribeResponse {
    let groups = request.group_ids.into_iter().map(|id| failed(id, error.code, None)).collect();
    StreamsGroupDescribeResponse { groups, ..Default::default() }
}

fn failed(group_id: Str, error_code: ErrorCode, error_message: Option<Str>) -> DescribedGroup {
    DescribedGroup { group_id, error_code, error_message, ..Default::default() }
}
