//! The classic group and offset APIs. Each group goes to the coordinator of its partition of the
//! offsets topic.

use acl::{Access, Operation, Resource};
use broker_replicas::topics::OFFSETS_TOPIC;
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::{self, Audit, ChangeLog, LeaveLog};
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::exchange::offload::compute;
use network::{RequestError, descriptor};
use protocol::list_groups_response::ListedGroup;
use protocol::offset_fetch_request::OffsetFetchRequestGroup;
use protocol::{
    DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse,
    ErrorCode, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, ListGroupsRequest,
    ListGroupsResponse, OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest, RequestFrame,
    Str, SyncGroupRequest,
};
use shard_messages::typed::FetchOffsets;

use crate::group_lists::{Details, GroupSlices, for_each_slice};
use crate::group_routing::{GroupRoute, error_reply, send_all, send_to_group};
use crate::listing::respond_filtered;
use crate::offset_access::{authorize_commit, hide_denied_offsets, take_denied_deletions};
use crate::slices::{ENTRIES_PER_SLICE, Slices};

/// Declares a group API. Without a handler, the request goes to the coordinator of its `group_id`,
/// on which it needs the one permission.
macro_rules! group_api {
    ($request:ty, $class:ident, [$operation:ident on Group]) => {
        group_api!($request, $class, [$operation on Group], Exempt, |exchange, frame| {
            let request: $request = frame.body()?;
            let group = request.group_id.clone();
            exchange.access().check(Operation::$operation, Resource::Group, &group)?;
            send_to_group(exchange, &group, request, |it, reply| it.respond::<$request>(reply));
            Ok(())
        })
    };
    ($request:ty, $class:ident, $permissions:tt, $audit:ident, $handle:expr) => {
        Api {
            audit: Audit::$audit,
            descriptor: descriptor!($request, Coordinator, $class, $permissions, error_reply),
            handle: $handle,
        }
    };
}

pub(crate) const JOIN: Api = group_api!(JoinGroupRequest, Group, [Read on Group]);
pub(crate) const SYNC: Api = group_api!(SyncGroupRequest, Group, [Read on Group]);
pub(crate) const HEARTBEAT: Api = group_api!(HeartbeatRequest, Heartbeat, [Read on Group]);
pub(crate) const LEAVE: Api = group_api!(LeaveGroupRequest, Group, [Read on Group], Logged, leave);
pub(crate) const COMMIT: Api =
    group_api!(OffsetCommitRequest, Group, [Read on Group, Read on Topic], Logged, commit);
pub(crate) const DELETE_OFFSETS: Api = group_api!(
    OffsetDeleteRequest, Group, [Delete on Group, Read on Topic], Logged, delete_offsets
);
pub(crate) const DELETE: Api =
    group_api!(DeleteGroupsRequest, Group, [Delete on Group], Logged, delete);
pub(crate) const LIST: Api = large(group_api!(
    ListGroupsRequest, Query, [Describe on Group, Describe on Cluster], Exempt, list
));
pub(crate) const DESCRIBE: Api =
    large(group_api!(DescribeGroupsRequest, Query, [Describe on Group], Exempt, describe));
pub(crate) const FETCH_OFFSETS: Api = large(Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        OffsetFetchRequest, Coordinator, Query,
        [Describe on Group, Describe on Topic], fetch_offsets_error
    ),
    handle: fetch_offsets,
});

const fn large(api: Api) -> Api {
    Api { descriptor: api.descriptor.with_large_response(), ..api }
}

fn fetch_offsets_error(
    request: OffsetFetchRequest,
    error: &RequestError,
) -> protocol::OffsetFetchResponse {
    let groups = group::split_offset_fetch(request, error.version).into_iter();
    let replies = groups.map(|mut group| {
        group::remove_repeated_partitions(&mut group);
        error_reply(FetchOffsets { group, require_stable: false }, error)
    });
    group::join_offset_fetch(error.version, replies.collect())
}

fn leave(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: LeaveGroupRequest = frame.body()?;
    let group = request.group_id.clone();
    exchange.access().check(Operation::Read, Resource::Group, &group)?;
    let log = LeaveLog::new(exchange);
    let audit = move |_: Access<'_>| {
        audit_leave(&log, &request);
        request
    };
    compute(exchange, frame.decoded_elements(), audit, move |exchange, request| {
        send_to_group(exchange, &group, request, |it, reply| {
            it.respond::<LeaveGroupRequest>(reply)
        });
    });
    Ok(())
}

/// An administrator removes members with the same request that a consumer sends when it closes.
fn audit_leave(log: &LeaveLog, request: &LeaveGroupRequest) {
    let group = &request.group_id;
    let members = request.members.iter().map(|it| (it.group_instance_id.as_ref(), &it.member_id));
    let members =
        members.chain([(None, &request.member_id)].into_iter().filter(|it| !it.1.is_empty()));
    let changes = &mut members.clone().map(|(instance, id)| {
        format!("remove member {:.255} from group {group:.255}", instance.unwrap_or(id))
    });
    // A member's id starts with its instance id, or else with its client id.
    let is_own = |(instance, id): (Option<&Str>, &Str)| {
        id.starts_with(instance.map_or(log.client_id(), |it| it))
    };
    log.log(members.clone().all(is_own), changes);
}

fn commit(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: OffsetCommitRequest = frame.body()?;
    let group = request.group_id.clone();
    exchange.access().check(Operation::Read, Resource::Group, &group)?;
    // A commit from outside the group is a reset, unless a consumer assigns its own partitions.
    let may_be_reset = request.generation_id_or_member_epoch < 0;
    let elements = frame.decoded_elements();
    authorize_commit(exchange, request, elements, may_be_reset, move |exchange, commit| {
        send_to_group(exchange, &group, commit, |exchange, mut response| {
            exchange.respond_and_keep::<OffsetCommitRequest>(&mut response);
            exchange.cx.mail.spares.groups.commits.recycle(response);
        });
    });
    Ok(())
}

fn delete_offsets(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let mut request: OffsetDeleteRequest = frame.body()?;
    let group = request.group_id.clone();
    exchange.access().check(Operation::Delete, Resource::Group, &group)?;
    let (log, image) = (ChangeLog::new(exchange), exchange.shared_image());
    let authorize = move |access: Access<'_>| {
        let denied = take_denied_deletions(access, &mut request);
        let topics = request.topics.iter().map(|it| &*it.name);
        log.log_offsets(&image, ("delete", &request.group_id), topics);
        (request, denied)
    };
    compute(exchange, frame.decoded_elements(), authorize, move |exchange, (request, denied)| {
        send_to_group(exchange, &group, request, |exchange, mut response| {
            if !response.error_code.is_error() {
                response.topics.extend(denied);
            }
            exchange.respond::<OffsetDeleteRequest>(response);
        });
    });
    Ok(())
}

/// OffsetFetch, of one group or several.
fn fetch_offsets(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: OffsetFetchRequest = frame.body()?;
    let (state, version) = (request.require_stable, frame.version);
    let split = move |_: Access<'_>| {
        // Old versions, whose response has another form, name one group.
        let mut groups = group::split_offset_fetch(request, version);
        groups.iter_mut().for_each(group::remove_repeated_partitions);
        groups
    };
    compute(exchange, frame.decoded_elements(), split, move |exchange, groups| {
        Slices::start(exchange, groups, ENTRIES_PER_SLICE, state, fetch_offsets_slice);
    });
    Ok(())
}

fn fetch_offsets_slice(
    exchange: &mut Exchange<'_>,
    groups: Vec<OffsetFetchRequestGroup>,
    rest: Box<Slices<OffsetFetchRequestGroup, bool>>,
) {
    let require_stable = rest.state;
    let parts = groups.into_iter().map(|group| {
        let (name, names_topics) = (group.group_id.clone(), group.topics.is_some());
        let request = FetchOffsets { group, require_stable };
        match exchange.access().check(Operation::Describe, Resource::Group, &name) {
            Ok(()) => (Some(names_topics), GroupRoute::to_group(exchange, &name, request)),
            Err(code) => (None, GroupRoute::failed(exchange, request, code)),
        }
    });
    let (names_topics, parts): (Vec<_>, Vec<_>) = parts.unzip();
    send_all(exchange, parts, |exchange, replies| {
        let (mut groups, version) = (Vec::from_iter(replies), exchange.request().version);
        let topics = groups.iter().flat_map(|it| &it.topics);
        let entries = topics.map(|it| 1 + it.partitions.len()).sum();
        let image = exchange.access().is_enforced().then(|| exchange.shared_image());
        let join = move |access: Access<'_>| {
            for (group, names_topics) in groups.iter_mut().zip(names_topics) {
                if let Some((image, names_topics)) = image.as_ref().zip(names_topics) {
                    hide_denied_offsets(access, image, group, names_topics);
                }
            }
            group::join_offset_fetch(version, groups)
        };
        compute(exchange, entries, join, |it, response| {
            rest.respond::<OffsetFetchRequest>(it, response)
        });
    });
}

/// ListGroups: all groups of all coordinators of this broker.
fn list(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request = group::reduce_list_filters(&frame.body()?);
    let led = exchange.cx.led_partitions(OFFSETS_TOPIC);
    let parts = led.map(|index| GroupRoute::to_partition(exchange, index, request.clone()));
    let parts: Vec<_> = parts.collect();
    let grants = exchange.access().grants();
    send_all(exchange, parts, move |exchange, replies| {
        let mut response = ListGroupsResponse::default();
        for list in replies {
            if response.error_code == ErrorCode::NONE {
                response.error_code = match list.error_code {
                    // Clients do not retry ListGroups on NOT_COORDINATOR.
                    ErrorCode::NOT_COORDINATOR => ErrorCode::COORDINATOR_NOT_AVAILABLE,
                    code => code,
                };
            }
            response.groups.extend(list.groups);
        }
        let sees_all = grants.access().allows_cluster(Operation::Describe);
        let is_visible = move |it: &ListedGroup| {
            sees_all || grants.allows(Operation::Describe, Resource::Group, &it.group_id)
        };
        respond_filtered::<ListGroupsRequest, _>(
            exchange,
            response,
            |it| &mut it.groups,
            is_visible,
        );
    });
    Ok(())
}

fn describe(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: DescribeGroupsRequest = frame.body()?;
    let details =
        Details { authorized_operations: request.include_authorized_operations, topology: false };
    for_each_slice(exchange, request.groups, details, describe_slice);
    Ok(())
}

fn describe_slice(exchange: &mut Exchange<'_>, ids: Vec<Str>, rest: Box<GroupSlices>) {
    let include_authorized_operations = rest.state.details.authorized_operations;
    let parts = GroupRoute::to_authorized(exchange, Operation::Describe, ids, |groups| {
        DescribeGroupsRequest { groups, include_authorized_operations, ..Default::default() }
    });
    let grants = exchange.access().grants();
    send_all(exchange, parts, move |exchange, replies| {
        let groups = replies.flat_map(|described| described.groups);
        let groups = groups.map(|mut group| {
            if include_authorized_operations && !group.error_code.is_error() {
                group.authorized_operations =
                    grants.access().operations(Resource::Group, &group.group_id);
            }
            group
        });
        let response = DescribeGroupsResponse { groups: groups.collect(), ..Default::default() };
        rest.respond::<DescribeGroupsRequest>(exchange, response);
    });
}

fn delete(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: DeleteGroupsRequest = frame.body()?;
    for_each_slice(exchange, request.groups_names, Details::default(), delete_slice);
    Ok(())
}

fn delete_slice(exchange: &mut Exchange<'_>, ids: Vec<Str>, rest: Box<GroupSlices>) {
    let access = exchange.access().quiet();
    let allowed = ids.iter().filter(|id| access.allows(Operation::Delete, Resource::Group, id));
    audit::log(exchange, allowed.map(|id| format!("delete group {id}")));
    let parts = GroupRoute::to_authorized(exchange, Operation::Delete, ids, |groups_names| {
        DeleteGroupsRequest { groups_names, ..Default::default() }
    });
    send_all(exchange, parts, |exchange, replies| {
        let results = replies.flat_map(|deleted| deleted.results);
        let response = DeleteGroupsResponse { results: results.collect(), ..Default::default() };
        rest.respond::<DeleteGroupsRequest>(exchange, response);
    });
}
