//! Metadata: brokers and topics from the image; missing topics are created in the background.

mod topics;

use std::sync::Arc;

use ::metadata::{Image, Partition};
use acl::Operation::Describe;
use acl::{Access, Resource};
use base::{Duration, NodeId, PartitionIndex, SortedSet, TopicId};
use broker_replicas::topics::{is_internal, is_valid_name};
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::dismissal;
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::exchange::offload::{compute, free};
use broker_shard::handlers::stages::visit_in_slices;
use network::{RequestError, descriptor};
use protocol::metadata_request::MetadataRequestTopic;
use protocol::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use protocol::{DecodeError, ErrorCode, MetadataRequest, MetadataResponse, RequestFrame, Str};

use self::topics::{Entry, Remaining, Topics};
use crate::listing;

/// The first version that lists replicas whose broker is unavailable.
const UNAVAILABLE_REPLICAS_FIRST_VERSION: i16 = 1;
/// The first version whose clients know LISTENER_NOT_FOUND.
const LISTENER_NOT_FOUND_FIRST_VERSION: i16 = 6;
/// Versions 10 and 11 have the field, but their responses cannot omit a topic's name.
const TOPIC_IDS_FIRST_VERSION: i16 = 12;
/// Encoded topics or partitions that take the memory of one request element.
const ROWS_PER_ELEMENT: usize = 4;
/// How long a topic that a policy has refused is not requested again.
const REFUSAL_BACKOFF: Duration = Duration::from_secs(10);

pub(crate) const API: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        MetadataRequest, Local, Query,
        [Describe on Topic, Create on Topic, Create on Cluster], error_response
    ),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request = decoded(frame)?;
    let lacks_name = |it: &MetadataRequestTopic| it.name.is_none() || !it.topic_id.is_zero();
    if frame.version < TOPIC_IDS_FIRST_VERSION && request.topics.iter().flatten().any(lacks_name) {
        return Err(ErrorCode::INVALID_REQUEST.into());
    }
    let view = exchange.cx.view.expect("there is an image before there are connections");
    let Some(withheld) = dismissal::withheld_leaders(exchange) else {
        exchange.close(None);
        return Ok(());
    };
    let mut response = without_topics(exchange, &view.image);
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = exchange.access().cluster_operations();
    }
    let is_alive = |id: &i32| view.image.broker(NodeId(*id)).is_some_and(|broker| !broker.fenced);
    let mut topics = Topics {
        image: Arc::clone(&view.image),
        remaining: Remaining::After("".into()),
        unfinished: None,
        reachable: response.brokers.iter().map(|broker| broker.node_id).filter(is_alive).collect(),
        withheld,
        version: frame.version,
        includes_operations: request.include_topic_authorized_operations,
    };
    let Some(requested) = request.topics else {
        respond(exchange, response, topics.rows(), topics);
        return Ok(());
    };
    let creates =
        request.allow_auto_topic_creation && exchange.config().simple.auto_create_topics_enable;
    let find = move |access: Access<'_>| {
        let mut entries = requested_topics(&topics.image, access, &requested);
        let missing = creates.then(|| creatable(access, &mut entries));
        topics.remaining = Remaining::Requested(entries.into_iter());
        (topics.rows(), topics, missing.unwrap_or_default())
    };
    compute(exchange, frame.decoded_elements(), find, |exchange, (rows, topics, missing)| {
        create_missing(exchange, missing, move |it| respond(it, response, rows, topics));
    });
    Ok(())
}

fn respond(
    exchange: &mut Exchange<'_>,
    mut response: MetadataResponse,
    rows: usize,
    mut topics: Topics,
) {
    if listing::fits_one_turn(exchange, rows) {
        response.topics = topics.describe_all(exchange.access());
        exchange.respond::<MetadataRequest>(response);
    } else {
        // Other requests are admitted while the response grows.
        exchange.count_partitions(rows / ROWS_PER_ELEMENT);
        let fill = move |it: &mut Exchange<'_>, slice: &mut listing::Slice| topics.fill(it, slice);
        listing::respond::<MetadataRequest, _>(exchange, response, |it| &mut it.topics, fill);
    }
}

/// The missing topics that the client may create. Fails the other missing ones.
fn creatable(access: Access<'_>, entries: &mut [Entry]) -> Vec<Str> {
    let mut missing = Vec::new();
    for entry in entries {
        if let Entry::Failed(topic) = entry
            && topic.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            && let Some(name) = &topic.name
        {
            match controller::may_create_topic(access, name) {
                true => missing.push(name.clone()),
                false => topic.error_code = Resource::Topic.error(),
            }
        }
    }
    missing
}

/// Starts to create topics. The response does not wait for the controller. A topic that a policy
/// refuses stays unknown, as in Kafka: after any other code, a Java consumer stops asking for it.
fn create_missing(
    exchange: &mut Exchange<'_>,
    names: Vec<Str>,
    then: impl FnOnce(&mut Exchange<'_>) + 'static,
) {
    let select = |exchange: &mut Exchange<'_>, selected: &mut Vec<Str>, name: Str| {
        let refused_at = exchange.caches.topic_creator.refused_at(&exchange.cx, &name);
        if refused_at.is_none_or(|at| at + REFUSAL_BACKOFF <= exchange.cx.now.mono) {
            selected.push(name);
        }
    };
    let selected = Vec::with_capacity(names.len());
    visit_in_slices(exchange, names.into_iter(), selected, select, |exchange, names| {
        if !names.is_empty() {
            let client_id = exchange.request().client.id.clone();
            let topics = names.iter().map(|it| &**it);
            exchange.auto_create(exchange.caller(), client_id.as_deref(), topics);
            free(exchange, names.len(), names);
        }
        then(exchange);
    });
}

fn decoded(frame: &RequestFrame) -> Result<MetadataRequest, DecodeError> {
    let mut request: MetadataRequest = frame.body()?;
    if frame.version == 0 && request.topics.as_ref().is_some_and(Vec::is_empty) {
        // The first version has no null: an empty list means all topics.
        request.topics = None;
    }
    Ok(request)
}

fn without_topics(exchange: &Exchange<'_>, image: &Image) -> MetadataResponse {
    let mut response = MetadataResponse {
        cluster_id: Some(Str::from(&*exchange.cx.setup.cluster_id)),
        ..Default::default()
    };
    let listener = exchange.listener();
    response.controller_id = image.controller_for_clients().0;
    // After an empty list, librdkafka drops all its brokers and may never connect again.
    let are_all_fenced = image.alive_brokers().next().is_none();
    for broker in image.brokers().values().filter(|broker| !broker.fenced || are_all_fenced) {
        let Some(endpoint) = broker.endpoint(listener) else { continue };
        response.brokers.push(MetadataResponseBroker {
            node_id: broker.id.0,
            host: Str::from(&*endpoint.host),
            port: i32::from(endpoint.port),
            rack: broker.rack.as_deref().map(Str::from),
            ..Default::default()
        });
    }
    response
}

/// One entry per topic, however often the request names it, by name or by id.
fn requested_topics(
    image: &Image,
    access: Access<'_>,
    requested: &[MetadataRequestTopic],
) -> Vec<Entry> {
    // One sort is several times faster than a set of many names.
    let names = Vec::from_iter(requested.iter().filter_map(name_of).map(|it| &it.as_bytes()[..]));
    let mut is_first = vec![false; names.len()];
    base::order_of(&names).into_iter().for_each(|(index, first)| is_first[index] = index == first);
    let (mut is_first, mut seen) = (is_first.into_iter(), SortedSet::new());
    let entries = requested.iter().filter_map(|requested| {
        let name = name_of(requested);
        if name.is_some() && !is_first.next()? {
            return None;
        }
        let found = match name {
            Some(name) => image.topic_by_name(name),
            None => image.topic(requested.topic_id),
        };
        let id = requested.topic_id;
        let subject = name.map(|name| &**name).or(found.map(|topic| &*topic.name));
        if let Some(Err(error_code)) =
            subject.map(|name| access.check(Describe, Resource::Topic, name))
        {
            // The entry repeats only what the client sent.
            let denied = || MetadataResponseTopic {
                error_code,
                name: name.cloned(),
                topic_id: id,
                ..Default::default()
            };
            return (name.is_some() || seen.insert(id)).then(denied).map(Entry::Failed);
        }
        match found {
            Some(topic) => seen.insert(topic.id).then(|| Entry::Found(Arc::clone(topic))),
            None => (name.is_some() || seen.insert(id))
                .then(|| Entry::Failed(unknown(name.cloned(), id))),
        }
    });
    entries.collect()
}

/// An id takes precedence over the name: Java's client sends an empty name with it.
fn name_of(requested: &MetadataRequestTopic) -> Option<&Str> {
    requested.name.as_ref().filter(|_| requested.topic_id.is_zero())
}

/// Accounts for brokers that the response does not list: they are fenced or lack the listener.
fn mark_unreachable(
    partition: &mut MetadataResponsePartition,
    reachable: &SortedSet<i32>,
    version: i16,
) {
    let is_reachable = |node: &i32| reachable.contains(node);
    if partition.replica_nodes.iter().all(is_reachable) {
        return;
    }
    let is_offline = |node: &i32| !is_reachable(node) || partition.offline_replicas.contains(node);
    partition.offline_replicas =
        partition.replica_nodes.iter().copied().filter(is_offline).collect();
    if partition.error_code == ErrorCode::NONE && !is_reachable(&partition.leader_id) {
        partition.leader_id = NodeId::NONE.0;
        partition.error_code = match version {
            LISTENER_NOT_FOUND_FIRST_VERSION.. => ErrorCode::LISTENER_NOT_FOUND,
            _ => ErrorCode::LEADER_NOT_AVAILABLE,
        };
    }
    if version < UNAVAILABLE_REPLICAS_FIRST_VERSION {
        partition.replica_nodes.retain(is_reachable);
        partition.isr_nodes.retain(is_reachable);
        if partition.error_code == ErrorCode::NONE {
            partition.error_code = ErrorCode::REPLICA_NOT_AVAILABLE;
        }
    }
}

fn unknown(name: Option<Str>, topic_id: TopicId) -> MetadataResponseTopic {
    let error_code = match &name {
        Some(name) if !is_valid_name(name) => ErrorCode::INVALID_TOPIC_EXCEPTION,
        Some(_) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        None => ErrorCode::UNKNOWN_TOPIC_ID,
    };
    let is_internal = name.as_ref().is_some_and(|name| is_internal(name));
    MetadataResponseTopic { error_code, name, topic_id, is_internal, ..Default::default() }
}

/// The response's entry for a partition.
pub(crate) fn row(
    image: &Image,
    index: PartitionIndex,
    partition: &Partition,
) -> MetadataResponsePartition {
    let is_alive = |node: &NodeId| image.broker(*node).is_some_and(|broker| !broker.fenced);
    let led = is_alive(&partition.leader);
    let has_directory = |node: &NodeId| {
        let directory = partition.directory_of(*node).unwrap_or_default();
        image.broker(*node).is_some_and(|broker| broker.has_online_directory(directory))
    };
    let is_online = |node: &NodeId| is_alive(node) && has_directory(node);
    let offline = partition.replicas.iter().filter(|replica| !is_online(replica));
    let ids = ::metadata::ids_of;
    MetadataResponsePartition {
        error_code: if led { ErrorCode::NONE } else { ErrorCode::LEADER_NOT_AVAILABLE },
        partition_index: index.0,
        leader_id: if led { partition.leader.0 } else { -1 },
        leader_epoch: partition.leader_epoch.0,
        replica_nodes: ids(&partition.replicas),
        isr_nodes: ids(&partition.isr),
        offline_replicas: offline.map(|replica| replica.0).collect(),
        ..Default::default()
    }
}

fn error_response(request: MetadataRequest, error: &RequestError) -> MetadataResponse {
    let topics = request.topics.into_iter().flatten().map(|topic| MetadataResponseTopic {
        error_code: error.code,
        name: Some(topic.name.unwrap_or_default()),
        topic_id: topic.topic_id,
        ..Default::default()
    });
    MetadataResponse { error_code: error.code, topics: topics.collect(), ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreachable_brokers_are_reported_as_the_version_requires() {
        for (version, reachable, error, leader, replicas, offline) in [
            (0, vec![1, 2], ErrorCode::NONE, 1, vec![1, 2], vec![]),
            (0, vec![1], ErrorCode::REPLICA_NOT_AVAILABLE, 1, vec![1], vec![2]),
            (1, vec![1], ErrorCode::NONE, 1, vec![1, 2], vec![2]),
            (0, vec![2], ErrorCode::LEADER_NOT_AVAILABLE, -1, vec![2], vec![1]),
            (5, vec![2], ErrorCode::LEADER_NOT_AVAILABLE, -1, vec![1, 2], vec![1]),
            (6, vec![2], ErrorCode::LISTENER_NOT_FOUND, -1, vec![1, 2], vec![1]),
        ] {
            let mut partition = MetadataResponsePartition {
                leader_id: 1,
                replica_nodes: vec![1, 2],
                isr_nodes: vec![1, 2],
                ..Default::default()
            };
            mark_unreachable(&mut partition, &reachable.into_iter().collect(), version);
            assert_eq!((partition.error_code, partition.leader_id), (error, leader));
            assert_eq!((&partition.replica_nodes, &partition.isr_nodes), (&replicas, &replicas));
            assert_eq!(partition.offline_replicas, offline);
        }
    }
}
