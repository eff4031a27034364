//! DeleteRecords: each partition's owner moves its log start offset.

use acl::Operation::Delete;
use acl::Resource::Topic;
use base::{Offset, PartitionIndex};
use broker_replicas::topics::is_internal;
use broker_shard::handlers::apis::Api;
use broker_shard::handlers::audit::{self, Audit};
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::fan_out::fan_out_topics;
use config::policy::Action;
use network::{RequestError, descriptor};
use protocol::delete_records_request::DeleteRecordsTopic;
use protocol::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use protocol::{DecodeError, DeleteRecordsRequest, DeleteRecordsResponse, ErrorCode, RequestFrame};
use shard_messages::DeleteRecords;

pub(crate) const API: Api = Api {
    audit: Audit::Logged,
    descriptor: descriptor!(
        DeleteRecordsRequest, Partitions, Controller, [Delete on Topic], error_response
    ),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let request: DeleteRecordsRequest = frame.body()?;
    exchange.set_timeout(request.timeout_ms, true);
    let topics = request.topics.into_iter().map(|topic| (check(exchange, &topic.name), topic));
    let topics = Vec::from_iter(topics);
    // Kafka Streams trims its repartition topics twice a minute.
    let allowed = topics.iter().filter(|(verdict, _)| verdict.is_ok()).map(|(_, topic)| topic);
    let (mut routine, others): (Vec<_>, Vec<_>) =
        allowed.partition(|it| it.name.ends_with("-repartition"));
    routine.retain(|it| audit::is_notable(exchange, &*it.name));
    audit::log_possible(exchange, routine.into_iter().flat_map(|it| changes(exchange, it)));
    audit::log(exchange, others.into_iter().flat_map(|it| changes(exchange, it)));
    fan_out_topics(
        exchange,
        topics.into_iter().map(|(verdict, topic)| ((topic.name, verdict), topic.partitions)),
        |exchange, (topic, verdict), partition| {
            let index = PartitionIndex(partition.partition_index);
            let route = verdict.and_then(|()| exchange.cx.locate(topic, index));
            let before = Offset(partition.offset);
            let part = route.map(|(key, owner)| (owner, (key, DeleteRecords { before })));
            (partition.partition_index, part.map_err(Err))
        },
        |exchange, outcomes| {
            outcomes.respond::<DeleteRecordsRequest>(exchange, |outcomes| {
                let topics = outcomes.into_topics(row, |(name, _), partitions| {
                    DeleteRecordsTopicResult { name, partitions, ..Default::default() }
                });
                DeleteRecordsResponse { topics, ..Default::default() }
            });
        },
    );
    Ok(())
}

fn check(exchange: &Exchange<'_>, topic: &str) -> Result<(), ErrorCode> {
    exchange.access().check(Delete, Topic, topic)?;
    let exists = exchange.cx.image.is_some_and(|image| image.topic_id(topic).is_some());
    if exists && let Some(it) = exchange.node.config.policies().denials(topic, Action::Trim).next()
    {
        audit::log_refusal(exchange, &it.to_string());
        return Err(ErrorCode::POLICY_VIOLATION);
    }
    // Only coordinators delete records of internal topics.
    if is_internal(topic) { Err(ErrorCode::INVALID_TOPIC_EXCEPTION) } else { Ok(()) }
}

fn changes(exchange: &Exchange<'_>, topic: &DeleteRecordsTopic) -> impl Iterator<Item = String> {
    topic.partitions.iter().filter_map(move |it| {
        exchange.cx.locate(&topic.name, PartitionIndex(it.partition_index)).ok()?;
        Some(format!("trim {}-{} to offset {}", topic.name, it.partition_index, it.offset))
    })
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
