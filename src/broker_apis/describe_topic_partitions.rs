//! DescribeTopicPartitions: paginated topic metadata with eligible leader replicas (KIP-966).

use ::metadata::{Image, Partition, Topic};
use acl::Operation::Describe;
use acl::{Access, Resource};
use base::{CompactSort, PartitionIndex};
use broker_replicas::topics;
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use network::{RequestError, descriptor};
use protocol::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use protocol::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, ErrorCode, RequestFrame, Str,
};

use crate::image_queries::query;
use crate::metadata;

/// The page size, at most `max.request.partition.size.limit`.
fn limit(exchange: &Exchange<'_>, requested: i32) -> usize {
    let most = exchange.config().simple.max_request_partition_size_limit;
    usize::try_from(requested.min(most)).unwrap_or(1).max(1)
}

pub(crate) const API: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        DescribeTopicPartitionsRequest, Local, Query, [Describe on Topic], error_response
    ),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: DescribeTopicPartitionsRequest = frame.body()?;
    let left = limit(exchange, request.response_partition_limit);
    query(
        exchange,
        frame,
        request,
        |_| 0,
        move |image, access, request| {
            let mut response = DescribeTopicPartitionsResponse::default();
            fill(&mut response, image, access, request, left);
            for topic in
                response.topics.iter_mut().filter(|it| it.error_code != Resource::Topic.error())
            {
                let name = topic.name.as_deref().unwrap_or_default();
                topic.topic_authorized_operations = access.operations(Resource::Topic, name);
            }
            response
        },
    );
    Ok(())
}

fn fill(
    response: &mut DescribeTopicPartitionsResponse,
    image: &Image,
    access: Access<'_>,
    request: &DescribeTopicPartitionsRequest,
    mut left: usize,
) {
    let (from_topic, from_partition) = match &request.cursor {
        Some(cursor) => (&*cursor.topic_name, cursor.partition_index.max(0)),
        None => ("", 0),
    };
    let lists_all = request.topics.is_empty();
    let access = if lists_all { access.quiet() } else { access };
    for name in names(image, request, from_topic) {
        if !access.allows(Describe, Resource::Topic, &name) {
            if !lists_all {
                response.topics.push(DescribeTopicPartitionsResponseTopic {
                    error_code: Resource::Topic.error(),
                    name: Some(name),
                    ..Default::default()
                });
            }
            continue;
        }
        let first = if &*name == from_topic { from_partition } else { 0 };
        let Some(topic) = image.topic_by_name(&name) else {
            response.topics.push(unknown(name));
            continue;
        };
        let next = push_topic(response, image, topic, first, &mut left);
        if let Some(partition_index) = next {
            let topic_name = name;
            response.next_cursor =
                Some(Cursor { topic_name, partition_index, ..Default::default() });
            return;
        }
    }
}

/// The requested topics in name order, starting at `first`; all if the request names none.
fn names<'a>(
    image: &'a Image,
    request: &DescribeTopicPartitionsRequest,
    first: &'a str,
) -> Box<dyn Iterator<Item = Str> + 'a> {
    if request.topics.is_empty() {
        return Box::new(image.topic_ids().range_from(first).map(|(name, _)| Str::from(&**name)));
    }
    let names = request.topics.iter().filter(|topic| &*topic.name >= first);
    let mut names: Vec<Str> = names.map(|topic| topic.name.clone()).collect();
    names.compact_sort();
    names.dedup();
    Box::new(names.into_iter())
}

/// Adds the partitions that fit into the page, and returns the first that does not.
fn push_topic(
    response: &mut DescribeTopicPartitionsResponse,
    image: &Image,
    topic: &Topic,
    first: i32,
    left: &mut usize,
) -> Option<i32> {
    if *left == 0 {
        return Some(first);
    }
    let mut described = DescribeTopicPartitionsResponseTopic {
        name: Some(Str::from(&*topic.name)),
        topic_id: topic.id,
        is_internal: topics::is_internal(&topic.name),
        ..Default::default()
    };
    let mut next = None;
    for (index, one) in topic.partitions.range_from(&PartitionIndex(first)) {
        if *left == 0 {
            next = Some(index.0);
            break;
        }
        *left -= 1;
        described.partitions.push(partition(image, *index, one));
    }
    response.topics.push(described);
    next
}

fn partition(
    image: &Image,
    index: PartitionIndex,
    partition: &Partition,
) -> DescribeTopicPartitionsResponsePartition {
    let known = metadata::row(image, index, partition);
    let ids = ::metadata::ids_of;
    DescribeTopicPartitionsResponsePartition {
        error_code: known.error_code,
        partition_index: known.partition_index,
        leader_id: known.leader_id,
        leader_epoch: known.leader_epoch,
        replica_nodes: known.replica_nodes,
        isr_nodes: known.isr_nodes,
        eligible_leader_replicas: Some(ids(&partition.elr)),
        last_known_elr: Some(ids(&partition.last_known_elr)),
        offline_replicas: known.offline_replicas,
        ..Default::default()
    }
}

fn unknown(name: Str) -> DescribeTopicPartitionsResponseTopic {
    let error_code = if topics::is_valid_name(&name) {
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    } else {
        ErrorCode::INVALID_TOPIC_EXCEPTION
    };
    let is_internal = topics::is_internal(&name);
    DescribeTopicPartitionsResponseTopic {
        error_code,
        name: Some(name),
        is_internal,
        ..Default::default()
    }
}

fn error_response(
    request: DescribeTopicPartitionsRequest,
    error: &RequestError,
) -> DescribeTopicPartitionsResponse {
    let topics = request.topics.into_iter().map(|topic| DescribeTopicPartitionsResponseTopic {
        error_code: error.code,
        ..unknown(topic.name)
    });
    DescribeTopicPartitionsResponse { topics: topics.collect(), ..Default::default() }
}
