//! DescribeProducers: the producer state of partitions (KIP-664).

mod verify;

use acl::Access;
use acl::Operation::Read;
use acl::Resource::Topic;
use base::{PartitionIndex, SortedMap, SortedSet};
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::exchange::offload::compute;
use broker_shard::handlers::fan_out::fan_out_topics;
use broker_shard::handlers::stages::map_in_slices;
use network::{RequestError, descriptor};
use protocol::describe_producers_request::TopicRequest;
use protocol::describe_producers_response::{PartitionResponse, ProducerState, TopicResponse};
use protocol::{DescribeProducersRequest, DescribeProducersResponse, ErrorCode, RequestFrame, Str};
use shard_messages::{ActiveProducer, DescribeProducers};

pub(crate) const API: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        DescribeProducersRequest, Partitions, Query, [Read on Topic], error_response
    )
    .with_large_response(),
    handle,
};

/// The code and the message for all partitions of a topic.
type TopicError = Option<(ErrorCode, String)>;

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: DescribeProducersRequest = frame.body()?;
    if request.topics.first().and_then(verify::requested).is_some() {
        verify::handle(exchange, request);
        return Ok(());
    }
    // A partition is described once: each repeat would list all of its producers again.
    let remove_repeats = move |_: Access<'_>| {
        let (mut topics, mut seen) = (request.topics, SortedMap::<Str, SortedSet<i32>>::new());
        for topic in &mut topics {
            let seen = seen.entry(topic.name.clone()).or_default();
            topic.partition_indexes.retain(|index| seen.insert(*index));
        }
        topics
    };
    let check = |exchange: &mut Exchange<'_>, topic: TopicRequest| {
        let error = topic_error(exchange, &topic.name);
        ((topic.name, error), topic.partition_indexes)
    };
    compute(exchange, frame.decoded_elements(), remove_repeats, move |exchange, topics| {
        map_in_slices(exchange, topics, check, describe);
    });
    Ok(())
}

fn describe(exchange: &mut Exchange<'_>, topics: Vec<((Str, TopicError), Vec<i32>)>) {
    fan_out_topics(
        exchange,
        topics,
        |locate, (name, error), &index| {
            let route = error
                .as_ref()
                .map_or_else(|| locate(name, PartitionIndex(index)), |(code, _)| Err(*code));
            (index, route.map(|at| (at, DescribeProducers)))
        },
        |exchange, outcomes| {
            outcomes.respond::<DescribeProducersRequest>(exchange, |outcomes| {
                let topics = outcomes.into_topics(row, |(name, error), mut partitions| {
                    let message = error.map(|(_, message)| Str::from(message));
                    for partition in &mut partitions {
                        partition.error_message = message.clone();
                    }
                    TopicResponse { name, partitions, ..Default::default() }
                });
                DescribeProducersResponse { topics, ..Default::default() }
            });
        },
    );
}

/// The error of all partitions of an invalid, unauthorized or unknown topic.
fn topic_error(exchange: &Exchange<'_>, name: &str) -> TopicError {
    if let Some(message) = metadata::topic_name_error(name) {
        return Some((ErrorCode::INVALID_TOPIC_EXCEPTION, message));
    }
    if let Err(code) = exchange.access().check(Read, Topic, name) {
        return Some((code, code.message().to_owned()));
    }
    let image = exchange.cx.image;
    let is_known = image.is_some_and(|image| image.topic_id(name).is_some());
    let code = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
    (!is_known).then(|| (code, code.message().to_owned()))
}

fn row(partition_index: i32, result: Result<Vec<ActiveProducer>, ErrorCode>) -> PartitionResponse {
    PartitionResponse {
        partition_index,
        active_producers: result.iter().flatten().map(state).collect(),
        error_code: result.err().unwrap_or(ErrorCode::NONE),
        ..Default::default()
    }
}

fn state(producer: &ActiveProducer) -> ProducerState {
    ProducerState {
        producer_id: producer.producer_id.0,
        producer_epoch: i32::from(producer.producer_epoch.0),
        last_sequence: producer.last_sequence,
        last_timestamp: producer.last_timestamp,
        coordinator_epoch: producer.coordinator_epoch,
        current_txn_start_offset: producer.transaction_start.map_or(-1, |offset| offset.0),
        ..Default::default()
    }
}

fn error_response(
    request: DescribeProducersRequest,
    error: &RequestError,
) -> DescribeProducersResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let rows = topic.partition_indexes.iter().map(|it| row(*it, Err(error.code)));
        TopicResponse { name: topic.name, partitions: rows.collect(), ..Default::default() }
    });
    DescribeProducersResponse { topics: topics.collect(), ..Default::default() }
}
