//! ShareGroupHeartbeat, ShareGroupDescribe, AlterShareGroupOffsets and DeleteShareGroupOffsets
//! (KIP-932).

use acl::{Access, Operation, Resource};
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::{Audit, ChangeLog};
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::exchange::offload::compute;
use group::GroupRequest;
use network::descriptor;
use protocol::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use protocol::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;
use protocol::share_group_describe_response::DescribedGroup;
use protocol::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, ErrorCode, RequestFrame,
    ShareGroupDescribeRequest, ShareGroupDescribeResponse, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse, Str,
};
use shard_messages::typed::{DescribeShareGroup, ToShareGroup, TypedRequest};

use crate::consumer_groups::check_subscription;
use crate::group_descriptions::{Description, describe_error, describe_slice};
use crate::group_lists::{Details, for_each_slice};
use crate::group_routing::send_to_group;

pub(crate) const HEARTBEAT: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        ShareGroupHeartbeatRequest, Coordinator, Heartbeat, [Read on Group, Describe on Topic]
    ),
    handle: heartbeat,
};

pub(crate) const DESCRIBE: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        ShareGroupDescribeRequest, Coordinator, Query,
        [Describe on Group, Describe on Topic],
        |request, error| describe_error::<DescribedGroup>(request.group_ids, error.code)
    )
    .with_large_response(),
    handle: describe,
};

pub(crate) const ALTER_OFFSETS: Api = Api {
    audit: Audit::Logged,
    descriptor: descriptor!(
        AlterShareGroupOffsetsRequest, Coordinator, Group, [Read on Group, Read on Topic]
    ),
    handle: alter_offsets,
};

pub(crate) const DELETE_OFFSETS: Api = Api {
    audit: Audit::Logged,
    descriptor: descriptor!(
        DeleteShareGroupOffsetsRequest, Coordinator, Group, [Delete on Group, Read on Topic]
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

fn heartbeat(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let mut request: ShareGroupHeartbeatRequest = frame.body()?;
    let group = request.group_id.clone();
    check_group(exchange, Operation::Read, &group)?;
    let check = move |access: Access<'_>| {
        check_subscription(access, &mut request.subscribed_topic_names).map(|()| request)
    };
    compute(exchange, frame.decoded_elements(), check, move |exchange, checked| {
        let respond =
            |it: &mut Exchange<'_>, response| it.respond::<ShareGroupHeartbeatRequest>(response);
        match checked {
            Ok(request) => send_to_group(exchange, &group, ToShareGroup(request), respond),
            Err(error_code) => {
                respond(exchange, ShareGroupHeartbeatResponse { error_code, ..Default::default() })
            }
        }
    });
    Ok(())
}

fn describe(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: ShareGroupDescribeRequest = frame.body()?;
    let details =
        Details { authorized_operations: request.include_authorized_operations, topology: false };
    for_each_slice(exchange, request.group_ids, details, describe_slice::<DescribedGroup>);
    Ok(())
}

impl Description for DescribedGroup {
    type Api = ShareGroupDescribeRequest;

    fn request(id: Str) -> impl TypedRequest<GroupRequest, Reply = Self> {
        ToShareGroup(DescribeShareGroup(id))
    }

    fn check(exchange: &Exchange<'_>, id: &str) -> Result<(), ErrorCode> {
        check_group(exchange, Operation::Describe, id)
    }

    fn failed(group_id: Str, error_code: ErrorCode, error_message: Option<Str>) -> Self {
        Self { group_id, error_code, error_message, ..Default::default() }
    }

    fn id(&self) -> Option<&Str> {
        (!self.error_code.is_error()).then_some(&self.group_id)
    }

    fn topics(&self) -> impl Iterator<Item = &Str> {
        self.members.iter().flat_map(|it| &it.assignment.topic_partitions).map(|it| &it.topic_name)
    }

    fn complete(&mut self, operations: Option<i32>, _: Details) {
        self.authorized_operations = operations.unwrap_or(self.authorized_operations);
    }

    fn response(groups: Vec<Self>) -> ShareGroupDescribeResponse {
        ShareGroupDescribeResponse { groups, ..Default::default() }
    }
}

fn alter_offsets(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let mut request: AlterShareGroupOffsetsRequest = frame.body()?;
    let group = request.group_id.clone();
    check_group(exchange, Operation::Read, &group)?;
    let (log, image) = (ChangeLog::new(exchange), exchange.shared_image());
    let authorize = move |access: Access<'_>| {
        let denied = request.topics.extract_if(.., |it| !may_read(access, &it.topic_name));
        let denied = Vec::from_iter(denied.map(|topic| {
            let partitions =
                topic.partitions.iter().map(|it| AlterShareGroupOffsetsResponsePartition {
                    partition_index: it.partition_index,
                    error_code: Resource::Topic.error(),
                    ..Default::default()
                });
            AlterShareGroupOffsetsResponseTopic {
                topic_id: image.topic_id(&topic.topic_name).unwrap_or_default(),
                partitions: partitions.collect(),
                topic_name: topic.topic_name,
                ..Default::default()
            }
        }));
        let topics = request.topics.iter().map(|it| &*it.topic_name);
        log.log_offsets(&image, ("reset", &request.group_id), topics);
        (request, denied)
    };
    compute(exchange, frame.decoded_elements(), authorize, move |exchange, (request, denied)| {
        send_to_group(exchange, &group, ToShareGroup(request), |exchange, mut response| {
            if !response.error_code.is_error() {
                response.responses.extend(denied);
            }
            exchange.respond::<AlterShareGroupOffsetsRequest>(response);
        });
    });
    Ok(())
}

fn delete_offsets(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let mut request: DeleteShareGroupOffsetsRequest = frame.body()?;
    let group = request.group_id.clone();
    check_group(exchange, Operation::Delete, &group)?;
    let (log, image) = (ChangeLog::new(exchange), exchange.shared_image());
    let authorize = move |access: Access<'_>| {
        let denied = request.topics.extract_if(.., |it| !may_read(access, &it.topic_name));
        let denied = Vec::from_iter(denied.map(|topic| DeleteShareGroupOffsetsResponseTopic {
            topic_name: topic.topic_name,
            error_code: Resource::Topic.error(),
            ..Default::default()
        }));
        let topics = request.topics.iter().map(|it| &*it.topic_name);
        log.log_offsets(&image, ("delete", &request.group_id), topics);
        (request, denied)
    };
    compute(exchange, frame.decoded_elements(), authorize, move |exchange, (request, denied)| {
        send_to_group(exchange, &group, ToShareGroup(request), |exchange, mut response| {
            if !response.error_code.is_error() {
                response.responses.extend(denied);
            }
            exchange.respond::<DeleteShareGroupOffsetsRequest>(response);
        });
    });
    Ok(())
}

fn may_read(access: Access<'_>, topic: &str) -> bool {
    access.allows(Operation::Read, Resource::Topic, topic)
}
