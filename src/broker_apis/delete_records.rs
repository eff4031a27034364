//! DeleteRecords: each partition's owner moves its log start offset.

use acl::Operation::Delete;
use acl::Resource::Topic;
use base::{Offset, PartitionIndex};
use broker_replicas::topics::is_internal;
use broker_shard::handlers::apis::Api;
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::fan_out::fan_out_topics;
use network::{RequestError, descriptor};
use protocol::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use protocol::{DecodeError, DeleteRecordsRequest, DeleteRecordsResponse, ErrorCode, RequestFrame};
use shard_messages::DeleteRecords;

pub(crate) const API: Api = Api {
    descriptor: descriptor!(
        DeleteRecordsRequest, Partitions, Controller, [Delete on Topic], error_response
    ),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let request: DeleteRecordsRequest = frame.body()?;
    exchange.set_timeout(request.timeout_ms, true);
    let topics = request.topics.into_iter().map(|topic| (topic.name, topic.partitions));
    fan_out_topics(
        exchange,
        topics,
        |exchange, topic, partition| {
            let route = match is_internal(topic) {
                _ if !exchange.access().allows(Delete, Topic, topic) => Err(Topic.error()),
                // Only coordinators delete records of internal topics.
                true => Err(ErrorCode::INVALID_TOPIC_EXCEPTION),
                false => exchange.cx.locate(topic, PartitionIndex(partition.partition_index)),
            };
            let before = Offset(partition.offset);
            let part = route.map(|(key, owner)| (owner, (key, DeleteRecords { before })));
            (partition.partition_index, part.map_err(Err))
        },
        |exchange, outcomes| {
            let topics = outcomes.into_topics(row, |name, partitions| DeleteRecordsTopicResult {
                name,
                partitions,
                ..Default::default()
            });
            let response = DeleteRecordsResponse { topics, ..Default::default() };
            exchange.respond::<DeleteRecordsRequest>(&response);
        },
    );
    Ok(())
}

fn row(partition_index: i32, result: Result<Offset, ErrorCode>) -> DeleteRecordsPartitionResult {
    DeleteRecordsPartitionResult {
        partition_index,
        error_code: result.err().unwrap_or(ErrorCode::NONE),
        low_watermark: result.map_or(-1, |offset| offset.0),
        ..Default::default()
    }
}

fn error_response(request: DeleteRecordsRequest, error: &RequestError) -> DeleteRecordsResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let rows = topic.partitions.iter().map(|it| row(it.partition_index, Err(error.code)));
        DeleteRecordsTopicResult {
            name: topic.name,
            partitions: rows.collect(),
            ..Default::default()
        }
    });
    DeleteRecordsResponse { topics: topics.collect(), ..Default::default() }
}
