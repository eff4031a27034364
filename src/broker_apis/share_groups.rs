//! ShareGroupHeartbeat, ShareGroupDescribe, AlterShareGroupOffsets and DeleteShareGroupOffsets
//! (KIP-932).
#![allow(clippy::result_large_err, reason = "an error is the whole response, moved once")]

use acl::{Access, Operation, Resource};
use base::SortedSet;
use broker::handlers::apis::Api;
use broker::handlers::exchange::Exchange;
use broker::handlers::fan_out::send_one;
use group::{GroupReply, GroupRequest, ShareReply, ShareRequest};
use network::{RequestError, descriptor};
use protocol::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use protocol::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;
use protocol::share_group_describe_response::DescribedGroup;
use protocol::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DecodeError,
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, ErrorCode, RequestFrame,
    ShareGroupDescribeRequest, ShareGroupDescribeResponse, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse, Str, static_str,
};

use crate::group_descriptions::{Described, describe_each};
use crate::group_lists::{Details, GroupSlices, for_each_slice};
use crate::groups::route_group;

pub(crate) const HEARTBEAT: Api = Api {
    descriptor: descriptor!(
        ShareGroupHeartbeatRequest, Coordinator, Heartbeat, [Read on Group, Describe on Topic],
        |_, error| ShareGroupHeartbeatResponse { error_code: error.code, ..Default::default() }
    ),
    handle: heartbeat,
};

pub(crate) const DESCRIBE: Api = Api {
    descriptor: descriptor!(
        ShareGroupDescribeRequest, Coordinator, Query,
        [Describe on Group, Describe on Topic], describe_error
    )
    .with_large_response(),
    handle: describe,
};

pub(crate) const ALTER_OFFSETS: Api = Api {
    descriptor: descriptor!(
        AlterShareGroupOffsetsRequest, Coordinator, Group, [Read on Group, Read on Topic],
        |_, error| AlterShareGroupOffsetsResponse { error_code: error.code, ..Default::default() }
    ),
    handle: alter_offsets,
};

pub(crate) const DELETE_OFFSETS: Api = Api {
    descriptor: descriptor!(
        DeleteShareGroupOffsetsRequest, Coordinator, Group, [Delete on Group, Read on Topic],
        |_, error| DeleteShareGroupOffsetsResponse { error_code: error.code, ..Default::default() }
    ),
    handle: delete_offsets,
};

/// Checks that share groups are enabled and that the client may use the group.
pub(crate) fn check_group(
    exchange: &Exchange<'_>,
    operation: Operation,
    group: &str,
) -> Result<(), ErrorCode> {
    if exchange.cx.image.is_some_and(|image| share_state::share_version(image) < 1) {
        return Err(ErrorCode::UNSUPPORTED_VERSION);
    }
    exchange.access().check(operation, Resource::Group, group)
}

fn heartbeat(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let request: ShareGroupHeartbeatRequest = frame.body()?;
    let group = request.group_id.clone();
    let allowed = check_group(exchange, Operation::Read, &group).and_then(|()| {
        let (access, mut topics) =
            (exchange.access(), request.subscribed_topic_names.iter().flatten());
        topics.try_for_each(|name| access.check(Operation::Describe, Resource::Topic, name))
    });
    if let Err(code) = allowed {
        exchange.fail(frame, code, None);
        return Ok(());
    }
    send(exchange, frame, &group, ShareRequest::Heartbeat(request), |exchange, reply| {
        let ShareReply::Heartbeat(response) = reply else { base::unexpected(&reply) };
        exchange.respond::<ShareGroupHeartbeatRequest>(&response);
    });
    Ok(())
}

fn describe(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let request: ShareGroupDescribeRequest = frame.body()?;
    let details =
        Details { authorized_operations: request.include_authorized_operations, topology: false };
    for_each_slice(exchange, frame, request.group_ids, details, describe_slice);
    Ok(())
}

fn describe_slice(exchange: &mut Exchange<'_>, ids: Vec<Str>, rest: Box<GroupSlices>) {
    describe_each(
        exchange,
        ids,
        rest,
        |exchange, id| check_group(exchange, Operation::Describe, id),
        |id| GroupRequest::Share(ShareRequest::Describe(id)),
        finish_slice,
    );
}

fn finish_slice(
    exchange: &mut Exchange<'_>,
    (refused, replies): Described<'_>,
    rest: Box<GroupSlices>,
) {
    let details = rest.state.details;
    let mut groups = Vec::from_iter(refused.into_iter().map(|(id, code)| failed(id, code)));
    groups.extend(replies.map(|reply| match reply {
        GroupReply::Share(ShareReply::Describe(group)) => {
            authorize(exchange.access(), *group, details.authorized_operations)
        }
        other => base::unexpected(&other),
    }));
    let response = ShareGroupDescribeResponse { groups, ..Default::default() };
    rest.respond::<ShareGroupDescribeRequest>(exchange, &response);
}

fn alter_offsets(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let mut request: AlterShareGroupOffsetsRequest = frame.body()?;
    let group = request.group_id.clone();
    if let Err(code) = check_group(exchange, Operation::Read, &group) {
        exchange.fail(frame, code, None);
        return Ok(());
    }
    let denied = request.topics.extract_if(.., |it| !may_read(exchange, &it.topic_name));
    let denied = denied.map(|topic| {
        let partitions =
            topic.partitions.iter().map(|it| AlterShareGroupOffsetsResponsePartition {
                partition_index: it.partition_index,
                error_code: Resource::Topic.error(),
                ..Default::default()
            });
        let topic_id = exchange.cx.image.and_then(|image| image.topic_id(&topic.topic_name));
        AlterShareGroupOffsetsResponseTopic {
            topic_id: topic_id.unwrap_or_default(),
            partitions: partitions.collect(),
            topic_name: topic.topic_name,
            ..Default::default()
        }
    });
    let denied: Vec<_> = denied.collect();
    send(exchange, frame, &group, ShareRequest::AlterOffsets(request), |exchange, reply| {
        let ShareReply::AlterOffsets(mut response) = reply else { base::unexpected(&reply) };
        if !response.error_code.is_error() {
            response.responses.extend(denied);
        }
        exchange.respond::<AlterShareGroupOffsetsRequest>(&response);
    });
    Ok(())
}

fn delete_offsets(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let mut request: DeleteShareGroupOffsetsRequest = frame.body()?;
    let group = request.group_id.clone();
    if let Err(code) = check_group(exchange, Operation::Delete, &group) {
        exchange.fail(frame, code, None);
        return Ok(());
    }
    let denied = request.topics.extract_if(.., |it| !may_read(exchange, &it.topic_name));
    let denied = denied.map(|topic| DeleteShareGroupOffsetsResponseTopic {
        topic_name: topic.topic_name,
        error_code: Resource::Topic.error(),
        ..Default::default()
    });
    let denied: Vec<_> = denied.collect();
    send(exchange, frame, &group, ShareRequest::DeleteOffsets(request), |exchange, reply| {
        let ShareReply::DeleteOffsets(mut response) = reply else { base::unexpected(&reply) };
        if !response.error_code.is_error() {
            response.responses.extend(denied);
        }
        exchange.respond::<DeleteShareGroupOffsetsRequest>(&response);
    });
    Ok(())
}

fn send(
    exchange: &mut Exchange<'_>,
    frame: &RequestFrame,
    group: &str,
    request: ShareRequest,
    finish: impl FnOnce(&mut Exchange<'_>, ShareReply) + 'static,
) {
    let part = route_group(exchange, frame, group, GroupRequest::Share(request));
    send_one(exchange, part, |exchange, reply| match reply {
        GroupReply::Share(reply) => finish(exchange, reply),
        other => base::unexpected(&other),
    });
}

fn may_read(exchange: &Exchange<'_>, topic: &str) -> bool {
    exchange.access().allows(Operation::Read, Resource::Topic, topic)
}

/// Withholds a group whose assignments name a topic that the client may not describe.
fn authorize(
    access: Access<'_>,
    mut group: DescribedGroup,
    with_operations: bool,
) -> DescribedGroup {
    let assigned = group.members.iter().flat_map(|it| &it.assignment.topic_partitions);
    let topics: SortedSet<&Str> = assigned.map(|it| &it.topic_name).collect();
    if !topics.into_iter().all(|name| access.allows(Operation::Describe, Resource::Topic, name)) {
        let error_message =
            Some(static_str("describing the group needs Describe on all its topics"));
        return DescribedGroup { error_message, ..failed(group.group_id, Resource::Topic.error()) };
    }
    if with_operations && !group.error_code.is_error() {
        group.authorized_operations = access.operations(Resource::Group, &group.group_id);
    }
    group
}

fn describe_error(
    request: ShareGroupDescribeRequest,
    error: &RequestError,
) -> ShareGroupDescribeResponse {
    let groups = request.group_ids.into_iter().map(|id| failed(id, error.code)).collect();
    ShareGroupDescribeResponse { groups, ..Default::default() }
}

fn failed(group_id: Str, error_code: ErrorCode) -> DescribedGroup {
    DescribedGroup { group_id, error_code, ..Default::default() }
}
