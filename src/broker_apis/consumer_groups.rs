//! ConsumerGroupHeartbeat and ConsumerGroupDescribe (KIP-848).

use acl::{Operation, Resource};
use broker_shard::handlers::apis::Api;
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use group::GroupRequest;
use network::descriptor;
use protocol::consumer_group_describe_response::DescribedGroup;
use protocol::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    DecodeError, ErrorCode, RequestFrame, Str,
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
    let request = Box::new((request, access.grants()));
    send_to_group(exchange, &group, request, |exchange, response| {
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
