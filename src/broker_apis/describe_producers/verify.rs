//! Checks of logs, which a tagged field requests instead of their producers (decision 0083).

use acl::Operation::{Alter, ClusterAction};
use base::PartitionIndex;
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::fan_out::fan_out_topics;
use protocol::describe_producers_request::TopicRequest;
use protocol::describe_producers_response::TopicResponse;
use protocol::repair::LogCheck;
use protocol::{DescribeProducersRequest, DescribeProducersResponse, ErrorCode};
use shard_messages::VerifyLog;

/// The check that a topic asks for, if any.
pub(super) fn requested(topic: &TopicRequest) -> Option<VerifyLog> {
    LogCheck::read(&topic.unknown_tags).map(|LogCheck(offset)| VerifyLog { offset })
}

pub(super) fn handle(exchange: &mut Exchange<'_>, request: DescribeProducersRequest) {
    let topics = Vec::from_iter(request.topics.into_iter().map(|topic| {
        let check = requested(&topic).ok_or(ErrorCode::INVALID_REQUEST).and_then(|check| {
            let operation = if check.offset.is_some() { ClusterAction } else { Alter };
            let is_allowed = exchange.access().allows_cluster(operation);
            is_allowed.then_some(check).ok_or(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
        });
        ((topic.name, check), topic.partition_indexes)
    }));
    fan_out_topics(
        exchange,
        topics,
        |locate, (name, check), &index| {
            (index, check.and_then(|check| Ok((locate(name, PartitionIndex(index))?, check))))
        },
        |exchange, outcomes| {
            outcomes.respond::<DescribeProducersRequest>(exchange, |outcomes| {
                let topics = outcomes.into_topics(
                    |index, result| super::row(index, result.map(|()| Vec::new())),
                    |(name, _), partitions| TopicResponse {
                        name,
                        partitions,
                        ..Default::default()
                    },
                );
                let unknown_tags = LogCheck(None).tags();
                DescribeProducersResponse { topics, unknown_tags, ..Default::default() }
            });
        },
    );
}
