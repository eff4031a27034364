//! The classic group and offset APIs. Each group goes to the coordinator of its partition of the
//! offsets topic.
#![allow(clippy::result_large_err, reason = "an error is the whole response, moved once")]

use acl::{Operation, Resource};
use base::PartitionIndex;
use broker::handlers::apis::Api;
use broker::handlers::exchange::Exchange;
use broker::handlers::fan_out::{Route, fan_out, send_one};
use broker::handlers::stages::next_stage;
use broker_core::topics::OFFSETS_TOPIC;
use group::{GroupCall, GroupReply, GroupRequest};
use intercom::CoordinatorRequest;
use network::{ErrorCodes, RequestError, descriptor};
use protocol::offset_fetch_request::OffsetFetchRequestGroup;
use protocol::{
    DecodeError, DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest,
    DescribeGroupsResponse, ErrorCode, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest,
    ListGroupsRequest, ListGroupsResponse, OffsetCommitRequest, OffsetDeleteRequest,
    OffsetFetchRequest, RequestFrame, Str, SyncGroupRequest,
};

use crate::group_lists::{Details, GroupList, GroupSlices, for_each_slice};
use crate::offset_access::{hide_denied_offsets, take_denied_commits, take_denied_deletions};
use crate::slices::{ENTRIES_PER_SLICE, Slices};

type GroupRoute = Route<CoordinatorRequest<GroupCall>>;

/// Unwraps replies of one variant.
macro_rules! replies_as {
    ($variant:ident, $replies:expr) => {
        $replies.map(|reply| match reply {
            GroupReply::$variant(reply) => reply,
            other => base::unexpected(&other),
        })
    };
}

/// Declares an API whose request is a [`GroupRequest`] variant. Without a handler, the request goes
/// to the coordinator of its `group_id`, on which it needs the one permission.
macro_rules! group_api {
    ($request:ty, $variant:ident, $class:ident, [$operation:ident on Group]) => {
        group_api!($request, $variant, $class, [$operation on Group], |exchange, frame| {
            let request: $request = frame.body()?;
            let group = request.group_id.clone();
            if exchange.denies(frame, Operation::$operation, Resource::Group, &group) {
                return Ok(());
            }
            let part = route_group(exchange, frame, &group, GroupRequest::$variant(request));
            send_to_coordinators::<$request>(exchange, [part], |_, replies| {
                replies_as!($variant, replies).next().expect("each part has a reply")
            });
            Ok(())
        })
    };
    ($request:ty, $variant:ident, $class:ident, $permissions:tt, $handle:expr) => {
        Api {
            descriptor: descriptor!($request, Coordinator, $class, $permissions, |it, error| {
                let replies = std::iter::once(error_reply(GroupRequest::$variant(it), error));
                replies_as!($variant, replies).next().expect("each part has a reply")
            }),
            handle: $handle,
        }
    };
}

pub(crate) const JOIN: Api = group_api!(JoinGroupRequest, Join, Group, [Read on Group]);
pub(crate) const SYNC: Api = group_api!(SyncGroupRequest, Sync, Group, [Read on Group]);
pub(crate) const HEARTBEAT: Api =
    group_api!(HeartbeatRequest, Heartbeat, Heartbeat, [Read on Group]);
pub(crate) const LEAVE: Api = group_api!(LeaveGroupRequest, Leave, Group, [Read on Group]);
pub(crate) const COMMIT: Api =
    group_api!(OffsetCommitRequest, Commit, Group, [Read on Group, Read on Topic], commit);
pub(crate) const DELETE_OFFSETS: Api = group_api!(
    OffsetDeleteRequest, DeleteOffsets, Group, [Delete on Group, Read on Topic], delete_offsets
);
pub(crate) const DELETE: Api =
    group_api!(DeleteGroupsRequest, Delete, Group, [Delete on Group], delete);
pub(crate) const LIST: Api = large(group_api!(
    ListGroupsRequest, List, Query, [Describe on Group, Describe on Cluster], list
));
pub(crate) const DESCRIBE: Api =
    large(group_api!(DescribeGroupsRequest, Describe, Query, [Describe on Group], describe));
pub(crate) const FETCH_OFFSETS: Api = large(Api {
    descriptor: descriptor!(
        OffsetFetchRequest, Coordinator, Query,
        [Describe on Group, Describe on Topic], fetch_offsets_error
    ),
    handle: fetch_offsets,
});

const fn large(api: Api) -> Api {
    Api { descriptor: api.descriptor.with_large_response(), ..api }
}

pub(crate) fn error_reply(request: GroupRequest, error: &RequestError) -> GroupReply {
    let (client_id, client_host) = Default::default();
    GroupCall { client_id, client_host, version: error.version, request }.refuse(error.code)
}

fn fetch_offsets_error(
    request: OffsetFetchRequest,
    error: &RequestError,
) -> protocol::OffsetFetchResponse {
    let groups = group::split_offset_fetch(request, error.version).into_iter();
    let replies = groups.map(|mut group| {
        group::remove_repeated_partitions(&mut group);
        error_reply(GroupRequest::Fetch { group, require_stable: false }, error)
    });
    group::join_offset_fetch(error.version, replies_as!(Fetch, replies).collect())
}

fn commit(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let mut request: OffsetCommitRequest = frame.body()?;
    let group = request.group_id.clone();
    if exchange.denies(frame, Operation::Read, Resource::Group, &group) {
        return Ok(());
    }
    let denied = take_denied_commits(exchange, &mut request);
    let part = route_group(exchange, frame, &group, GroupRequest::Commit(request));
    send_to_coordinators::<OffsetCommitRequest>(exchange, [part], |_, replies| {
        let mut response = replies_as!(Commit, replies).next().expect("each part has a reply");
        response.topics.extend(denied);
        response
    });
    Ok(())
}

fn delete_offsets(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let mut request: OffsetDeleteRequest = frame.body()?;
    let group = request.group_id.clone();
    if exchange.denies(frame, Operation::Delete, Resource::Group, &group) {
        return Ok(());
    }
    let denied = take_denied_deletions(exchange, &mut request);
    let part = route_group(exchange, frame, &group, GroupRequest::DeleteOffsets(request));
    send_to_coordinators::<OffsetDeleteRequest>(exchange, [part], |_, replies| {
        let mut response =
            replies_as!(DeleteOffsets, replies).next().expect("each part has a reply");
        if !response.error_code.is_error() {
            response.topics.extend(denied);
        }
        response
    });
    Ok(())
}

/// OffsetFetch, of one group or several.
fn fetch_offsets(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let request: OffsetFetchRequest = frame.body()?;
    let state = (frame.clone(), request.require_stable);
    let start = |exchange: &mut Exchange<'_>| {
        // Old versions, whose response has another form, name one group.
        let groups = group::split_offset_fetch(request, state.0.version);
        Slices::start(exchange, groups, ENTRIES_PER_SLICE, state, fetch_offsets_slice);
    };
    next_stage(exchange, frame.decoded_elements(), Box::new(start));
    Ok(())
}

fn fetch_offsets_slice(
    exchange: &mut Exchange<'_>,
    groups: Vec<OffsetFetchRequestGroup>,
    rest: Box<Slices<OffsetFetchRequestGroup, (RequestFrame, bool)>>,
) {
    let (ref frame, require_stable) = rest.state;
    let parts = groups.into_iter().map(|mut group| {
        group::remove_repeated_partitions(&mut group);
        let (name, names_topics) = (group.group_id.clone(), group.topics.is_some());
        let request = GroupRequest::Fetch { group, require_stable };
        match exchange.access().check(Operation::Describe, Resource::Group, &name) {
            Ok(()) => (Some(names_topics), route_group(exchange, frame, &name, request)),
            Err(code) => (None, Err(group_call(exchange, frame, request).refuse(code))),
        }
    });
    let (names_topics, parts): (Vec<_>, Vec<_>) = parts.unzip();
    send_then(exchange, parts, |exchange, replies| {
        let mut entries = 0;
        let groups = replies.zip(names_topics).map(|(reply, names_topics)| {
            entries += reply.entries();
            let GroupReply::Fetch(mut group) = reply else { base::unexpected(&reply) };
            if let Some(names_topics) = names_topics {
                hide_denied_offsets(exchange, &mut group, names_topics);
            }
            group
        });
        let response = group::join_offset_fetch(exchange.request().version, groups.collect());
        let respond = move |exchange: &mut Exchange<'_>| {
            rest.respond::<OffsetFetchRequest>(exchange, &response)
        };
        next_stage(exchange, entries, Box::new(respond));
    });
}

/// ListGroups: all groups of all coordinators of this broker.
fn list(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let request = group::reduce_list_filters(&frame.body()?);
    let led = exchange.cx.led_partitions(OFFSETS_TOPIC);
    let parts =
        led.map(|index| route(exchange, frame, |_| index, GroupRequest::List(request.clone())));
    let parts: Vec<_> = parts.collect();
    let grants = exchange.access().grants();
    send_to_coordinators::<ListGroupsRequest>(exchange, parts, move |_, replies| {
        let mut response = ListGroupsResponse::default();
        for list in replies_as!(List, replies) {
            if response.error_code == ErrorCode::NONE {
                response.error_code = match list.error_code {
                    // Clients do not retry ListGroups on NOT_COORDINATOR.
                    ErrorCode::NOT_COORDINATOR => ErrorCode::COORDINATOR_NOT_AVAILABLE,
                    code => code,
                };
            }
            response.groups.extend(list.groups);
        }
        if !grants.access().allows_cluster(Operation::Describe) {
            response
                .groups
                .retain(|it| grants.allows(Operation::Describe, Resource::Group, &it.group_id));
        }
        response
    });
    Ok(())
}

fn describe(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let request: DescribeGroupsRequest = frame.body()?;
    let details =
        Details { authorized_operations: request.include_authorized_operations, topology: false };
    for_each_slice(exchange, frame, request.groups, details, describe_slice);
    Ok(())
}

fn describe_slice(exchange: &mut Exchange<'_>, ids: Vec<Str>, rest: Box<GroupSlices>) {
    let GroupList { frame, details, .. } = &rest.state;
    let include_authorized_operations = details.authorized_operations;
    let parts = route_authorized(exchange, frame, Operation::Describe, ids, |groups| {
        GroupRequest::Describe(DescribeGroupsRequest {
            groups,
            include_authorized_operations,
            ..Default::default()
        })
    });
    let grants = exchange.access().grants();
    send_then(exchange, parts, move |exchange, replies| {
        let groups = replies_as!(Describe, replies).flat_map(|described| described.groups);
        let groups = groups.map(|mut group| {
            if include_authorized_operations && !group.error_code.is_error() {
                group.authorized_operations =
                    grants.access().operations(Resource::Group, &group.group_id);
            }
            group
        });
        let response = DescribeGroupsResponse { groups: groups.collect(), ..Default::default() };
        rest.respond::<DescribeGroupsRequest>(exchange, &response);
    });
}

fn delete(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let request: DeleteGroupsRequest = frame.body()?;
    for_each_slice(exchange, frame, request.groups_names, Details::default(), delete_slice);
    Ok(())
}

fn delete_slice(exchange: &mut Exchange<'_>, ids: Vec<Str>, rest: Box<GroupSlices>) {
    let frame = &rest.state.frame;
    let parts = route_authorized(exchange, frame, Operation::Delete, ids, |groups_names| {
        GroupRequest::Delete(DeleteGroupsRequest { groups_names, ..Default::default() })
    });
    send_then(exchange, parts, |exchange, replies| {
        let results = replies_as!(Delete, replies).flat_map(|deleted| deleted.results);
        let response = DeleteGroupsResponse { results: results.collect(), ..Default::default() };
        rest.respond::<DeleteGroupsRequest>(exchange, &response);
    });
}

/// Sends the parts. Large replies reach `finish` in a later turn than the one that built them.
pub(crate) fn send_then(
    exchange: &mut Exchange<'_>,
    parts: impl IntoIterator<Item = GroupRoute>,
    finish: impl FnOnce(&mut Exchange<'_>, &mut dyn Iterator<Item = GroupReply>) + 'static,
) {
    let mut parts = parts.into_iter();
    if parts.size_hint() == (1, Some(1))
        && let Some(part) = parts.next()
    {
        return send_one(exchange, part, |exchange, reply| {
            let entries = reply.entries();
            next_stage(exchange, entries, Box::new(|it| finish(it, &mut std::iter::once(reply))));
        });
    }
    let parts = parts.map(|part| ((), part));
    fan_out(exchange, parts, |exchange, outcomes| {
        let replies = Vec::from_iter(outcomes.map(|((), reply)| reply));
        let entries = replies.iter().map(GroupReply::entries).sum();
        next_stage(exchange, entries, Box::new(|it| finish(it, &mut replies.into_iter())));
    });
}

/// Sends the parts, and responds with `response(version, replies)`.
pub(crate) fn send_to_coordinators<R: ErrorCodes>(
    exchange: &mut Exchange<'_>,
    parts: impl IntoIterator<Item = GroupRoute>,
    response: impl FnOnce(i16, &mut dyn Iterator<Item = GroupReply>) -> R::Response + 'static,
) {
    send_then(exchange, parts, |exchange, replies| {
        let response = response(exchange.request().version, replies);
        exchange.respond::<R>(&response);
    });
}

/// [`route_groups`], with a failed part for the groups on which the client lacks `operation`.
fn route_authorized(
    exchange: &Exchange<'_>,
    frame: &RequestFrame,
    operation: Operation,
    groups: Vec<Str>,
    request: impl Fn(Vec<Str>) -> GroupRequest,
) -> Vec<GroupRoute> {
    let is_allowed = |group: &Str| exchange.access().allows(operation, Resource::Group, group);
    let (allowed, denied): (Vec<_>, _) = groups.into_iter().partition(is_allowed);
    let mut parts = route_groups(exchange, frame, &allowed, &request);
    parts.push(Err(group_call(exchange, frame, request(denied)).refuse(Resource::Group.error())));
    parts
}

/// The parts for the coordinators of `groups`.
fn route_groups(
    exchange: &Exchange<'_>,
    frame: &RequestFrame,
    groups: &[Str],
    request: impl Fn(Vec<Str>) -> GroupRequest,
) -> Vec<GroupRoute> {
    // Without the topic every group is refused: one partition is as good as another.
    let partitions = exchange.cx.partition_count(OFFSETS_TOPIC).max(1);
    let parts = group::by_partition(groups, partitions).into_iter();
    parts
        .map(|(index, ids)| route(exchange, frame, |_| PartitionIndex(index), request(ids)))
        .collect()
}

pub(crate) fn route_group(
    exchange: &Exchange<'_>,
    frame: &RequestFrame,
    group: &str,
    request: GroupRequest,
) -> GroupRoute {
    let choose = |count| PartitionIndex(group::coordinator_partition(group, count));
    route(exchange, frame, choose, request)
}

fn route(
    exchange: &Exchange<'_>,
    frame: &RequestFrame,
    choose: impl FnOnce(i32) -> PartitionIndex,
    request: GroupRequest,
) -> GroupRoute {
    let group_call = group_call(exchange, frame, request);
    match exchange.locate_with(OFFSETS_TOPIC, choose) {
        Ok((key, owner)) => Ok((owner, CoordinatorRequest { key, request: group_call })),
        Err(_) => Err(group_call.refuse(ErrorCode::NOT_COORDINATOR)),
    }
}

/// The request with the client details that a coordinator stores.
fn group_call(exchange: &Exchange<'_>, frame: &RequestFrame, request: GroupRequest) -> GroupCall {
    let client = &exchange.request().client;
    let (client_id, client_host) = (client.id.clone().unwrap_or_default(), client.host.clone());
    GroupCall { client_id, client_host, version: frame.version, request }
}
