//! DeleteRecords: each partition's owner moves its log start offset.

use std::sync::Arc;

use ::metadata::Image;
use acl::Access;
use acl::Operation::Delete;
use acl::Resource::Topic;
use base::{NodeId, Offset, PartitionIndex};
use broker_replicas::topics::is_internal;
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::{self, Audit};
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::exchange::offload::compute;
use broker_shard::handlers::fan_out::fan_out_topics;
use config::policy::Action;
use network::{RequestError, descriptor};
use protocol::delete_records_request::DeleteRecordsTopic;
use protocol::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use protocol::{ApiKey, DeleteRecordsRequest, DeleteRecordsResponse, ErrorCode, RequestFrame};
use shard_messages::DeleteRecords;

pub(crate) const API: Api = Api {
    audit: Audit::Logged,
    descriptor: descriptor!(
        DeleteRecordsRequest, Partitions, Controller, [Delete on Topic], error_response
    ),
    handle,
};

type Checked = (Result<(), ErrorCode>, DeleteRecordsTopic);

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: DeleteRecordsRequest = frame.body()?;
    let topics = request.topics.into_iter().map(|topic| (check(exchange, &topic.name), topic));
    let topics = Vec::from_iter(topics);
    let view = exchange.cx.view.expect("there is an image before there are connections");
    let (image, node) = (Arc::clone(&view.image), exchange.cx.setup.node);
    let mut routine = Vec::from_iter(allowed(&topics).filter(|it| is_routine(it)));
    routine.retain(|it| audit::is_notable(exchange, &*it.name));
    audit::log_possible(exchange, routine.into_iter().flat_map(|it| changes(&image, node, it)));
    let caller = exchange.caller();
    let log = move |_: Access<'_>| {
        let others = allowed(&topics).filter(|it| !is_routine(it));
        acl::log_changes(
            &caller,
            ApiKey::DeleteRecords,
            &mut others.flat_map(|it| changes(&image, node, it)),
        );
        topics
    };
    compute(exchange, frame.decoded_elements(), log, move |exchange, topics| {
        exchange.set_timeout(request.timeout_ms, true);
        delete(exchange, topics);
    });
    Ok(())
}

fn allowed(topics: &[Checked]) -> impl Iterator<Item = &DeleteRecordsTopic> {
    topics.iter().filter(|(verdict, _)| verdict.is_ok()).map(|(_, topic)| topic)
}

/// Kafka Streams trims its repartition topics twice a minute.
fn is_routine(topic: &DeleteRecordsTopic) -> bool {
    topic.name.ends_with("-repartition")
}

fn delete(exchange: &mut Exchange<'_>, topics: Vec<Checked>) {
    fan_out_topics(
        exchange,
        topics.into_iter().map(|(verdict, topic)| ((topic.name, verdict), topic.partitions)),
        |locate, (topic, verdict), partition| {
            let index = PartitionIndex(partition.partition_index);
            let route = verdict.and_then(|()| locate(topic, index));
            let before = Offset(partition.offset);
            (partition.partition_index, route.map(|at| (at, DeleteRecords { before })))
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

fn changes(
    image: &Image,
    node: NodeId,
    topic: &DeleteRecordsTopic,
) -> impl Iterator<Item = String> {
    let found = image.topic_by_name(&topic.name);
    topic.partitions.iter().filter_map(move |it| {
        found?.partition(PartitionIndex(it.partition_index)).filter(|it| it.has_replica(node))?;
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
