//! ConsumerGroupHeartbeat and ConsumerGroupDescribe (KIP-848).

use acl::{Access, Operation, Resource};
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::exchange::offload::compute;
use group::GroupRequest;
use network::descriptor;
use protocol::consumer_group_describe_response::DescribedGroup;
use protocol::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, ErrorCode, RequestFrame, Str,
};
use shard_messages::typed::{DescribeConsumerGroup, TypedRequest};

use crate::group_descriptions::{Description, describe_error, describe_slice};
use crate::group_lists::{Details, for_each_slice};
use crate::group_routing::send_to_group;

pub(crate) const HEARTBEAT: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        ConsumerGroupHeartbeatRequest, Coordinator, Heartbeat,
        [Read on Group, Describe on Topic]
    ),
    handle: heartbeat,
};

pub(crate) const DESCRIBE: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        ConsumerGroupDescribeRequest, Coordinator, Query,
        [Describe on Group, Describe on Topic],
        |request, error| describe_error::<DescribedGroup>(request.group_ids, error.code)
    )
    .with_large_response(),
    handle: describe,
};

fn heartbeat(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let mut request: ConsumerGroupHeartbeatRequest = frame.body()?;
    if !is_enabled(exchange) {
        return Err(ErrorCode::UNSUPPORTED_VERSION.into());
    }
    let group = request.group_id.clone();
    exchange.access().check(Operation::Read, Resource::Group, &group)?;
    let check = move |access: Access<'_>| {
        check_subscription(access, &mut request.subscribed_topic_names)?;
        Ok(Box::new((request, access.grants())))
    };
    compute(exchange, frame.decoded_elements(), check, move |exchange, checked| {
        let respond =
            |it: &mut Exchange<'_>, response| it.respond::<ConsumerGroupHeartbeatRequest>(response);
        match checked {
            Ok(request) => send_to_group(exchange, &group, request, respond),
            Err(error_code) => respond(
                exchange,
                ConsumerGroupHeartbeatResponse { error_code, ..Default::default() },
            ),
        }
    });
    Ok(())
}

/// Authorizes a member's topics, and sorts them so that its coordinator need not.
#[inline]
pub(crate) fn check_subscription(
    access: Access<'_>,
    topics: &mut Option<Vec<Str>>,
) -> Result<(), ErrorCode> {
    let Some(topics) = topics else { return Ok(()) };
    topics.iter().try_for_each(|name| access.check(Operation::Describe, Resource::Topic, name))?;
    group::sort_names(topics);
    Ok(())
}

fn describe(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: ConsumerGroupDescribeRequest = frame.body()?;
    if !is_enabled(exchange) {
        return Err(ErrorCode::UNSUPPORTED_VERSION.into());
    }
    let details =
        Details { authorized_operations: request.include_authorized_operations, topology: false };
    for_each_slice(exchange, request.group_ids, details, describe_slice::<DescribedGroup>);
    Ok(())
}

impl Description for DescribedGroup {
    type Api = ConsumerGroupDescribeRequest;

    fn request(id: Str) -> impl TypedRequest<GroupRequest, Reply = Self> {
        DescribeConsumerGroup(id)
    }

    fn failed(group_id: Str, error_code: ErrorCode, error_message: Option<Str>) -> Self {
        Self { group_id, error_code, error_message, ..Default::default() }
    }

    fn id(&self) -> Option<&Str> {
        (!self.error_code.is_error()).then_some(&self.group_id)
    }

    fn topics(&self) -> impl Iterator<Item = &Str> {
        let assignments =
            self.members.iter().flat_map(|it| [&it.assignment, &it.target_assignment]);
        assignments.flat_map(|it| &it.topic_partitions).map(|it| &it.topic_name)
    }

    fn complete(&mut self, operations: Option<i32>, _: Details) {
        self.authorized_operations = operations.unwrap_or(self.authorized_operations);
    }

    fn response(groups: Vec<Self>) -> ConsumerGroupDescribeResponse {
        ConsumerGroupDescribeResponse { groups, ..Default::default() }
    }
}

fn is_enabled(exchange: &Exchange<'_>) -> bool {
    let protocols = &exchange.config().simple.group_coordinator_rebalance_protocols;
    protocols.iter().any(|it| it == "consumer")
        && exchange.cx.image.is_none_or(|image| image.feature_level("group.version") >= 1)
}
