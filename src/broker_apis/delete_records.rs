//! DeleteRecords: each partition's owner moves its log start offset.

use ::metadata::Image;
use acl::Access;
use acl::Operation::Delete;
use acl::Resource::Topic;
use base::{NodeId, Offset, PartitionIndex};
use broker_replicas::topics::is_internal;
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::{self, Audit, ChangeLog};
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::exchange::offload::compute;
use broker_shard::handlers::fan_out::fan_out_topics;
use broker_shard::handlers::stages::map_in_slices;
use config::policy::Action;
use network::{RequestError, descriptor};
use protocol::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use protocol::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use protocol::{DeleteRecordsRequest, DeleteRecordsResponse, ErrorCode, RequestFrame, Str};
use shard_messages::DeleteRecords;

pub(crate) const API: Api = Api {
    audit: Audit::Logged,
    descriptor: descriptor!(
        DeleteRecordsRequest, Partitions, Controller, [Delete on Topic], error_response
    ),
    handle,
};

/// What the audit log says about a topic, unless the request is refused for it.
#[derive(Clone, Copy, PartialEq)]
enum Trim {
    Administrative,
    /// Kafka Streams trims its repartition topics twice a minute.
    Routine {
        is_notable: bool,
    },
}

type Checked = ((Str, Result<Trim, ErrorCode>), Vec<DeleteRecordsPartition>);

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let DeleteRecordsRequest { topics, timeout_ms, .. } = frame.body()?;
    let elements = frame.decoded_elements();
    let check = |exchange: &mut Exchange<'_>, topic: DeleteRecordsTopic| {
        let verdict = check(exchange, &topic.name).map(|()| classify(exchange, &topic.name));
        ((topic.name, verdict), topic.partitions)
    };
    map_in_slices(exchange, topics, check, move |exchange, topics| {
        let (image, node) = (exchange.shared_image(), exchange.cx.setup.node);
        let notable = Trim::Routine { is_notable: true };
        audit::log_possible(exchange, changes(&image, node, &topics, notable));
        let log = ChangeLog::new(exchange);
        let log = move |_: Access<'_>| {
            log.log(changes(&image, node, &topics, Trim::Administrative));
            topics
        };
        compute(exchange, elements, log, move |exchange, topics| {
            exchange.set_timeout(timeout_ms, true);
            delete(exchange, topics);
        });
    });
    Ok(())
}

fn classify(exchange: &mut Exchange<'_>, topic: &str) -> Trim {
    if !topic.ends_with("-repartition") || audit::is_from_tool(exchange) {
        return Trim::Administrative;
    }
    Trim::Routine { is_notable: audit::is_notable(exchange, topic) }
}

fn delete(exchange: &mut Exchange<'_>, topics: Vec<Checked>) {
    fan_out_topics(
        exchange,
        topics,
        |locate, (topic, verdict), partition| {
            let index = PartitionIndex(partition.partition_index);
            let route = verdict.and_then(|_| locate(topic, index));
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

/// The changes to local replicas in the topics of this kind.
fn changes(
    image: &Image,
    node: NodeId,
    topics: &[Checked],
    kind: Trim,
) -> impl Iterator<Item = String> {
    let topics = topics.iter().filter(move |((_, verdict), _)| *verdict == Ok(kind));
    topics.flat_map(move |((name, _), partitions)| {
        let found = image.topic_by_name(name);
        partitions.iter().filter_map(move |it| {
            let partition = found?.partition(PartitionIndex(it.partition_index));
            partition.filter(|it| it.has_replica(node))?;
            Some(format!("trim {name}-{} to offset {}", it.partition_index, it.offset))
        })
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
