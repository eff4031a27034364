//! Metadata: brokers and topics from the image; missing topics are created in the background.

use ::metadata::{Image, Partition, Topic};
use acl::Operation::Describe;
use acl::{Access, Resource};
use base::{NodeId, PartitionIndex, SortedSet, TopicId};
use broker::handlers::apis::Api;
use broker::handlers::exchange::Exchange;
use broker_core::topics;
use network::{RequestError, descriptor};
use protocol::metadata_request::MetadataRequestTopic;
use protocol::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use protocol::{DecodeError, ErrorCode, MetadataRequest, MetadataResponse, RequestFrame, Str};

/// The first version that lists replicas whose broker is unavailable.
const UNAVAILABLE_REPLICAS_FIRST_VERSION: i16 = 1;
/// The first version whose clients know LISTENER_NOT_FOUND.
const LISTENER_NOT_FOUND_FIRST_VERSION: i16 = 6;
/// Versions 10 and 11 have the field, but their responses cannot omit a topic's name.
const TOPIC_IDS_FIRST_VERSION: i16 = 12;

pub(crate) const API: Api = Api {
    descriptor: descriptor!(
        MetadataRequest, Local, Query,
        [Describe on Topic, Create on Topic, Create on Cluster], error_response
    ),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let request = decoded(frame)?;
    let lacks_name = |it: &MetadataRequestTopic| it.name.is_none() || !it.topic_id.is_zero();
    if frame.version < TOPIC_IDS_FIRST_VERSION && request.topics.iter().flatten().any(lacks_name) {
        exchange.fail(frame, ErrorCode::INVALID_REQUEST, None);
        return Ok(());
    }
    let mut response = response(exchange, &request);
    if request.allow_auto_topic_creation && exchange.config().simple.auto_create_topics_enable {
        deny_creations(exchange.access(), &mut response);
        let missing = response
            .topics
            .iter()
            .filter(|topic| topic.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
            .filter_map(|topic| topic.name.as_deref());
        exchange.auto_create(exchange.caller(), frame.client_id.as_deref(), missing);
    }
    add_authorized_operations(exchange.access(), &request, &mut response);
    exchange.respond::<MetadataRequest>(&response);
    Ok(())
}

/// Fails the missing topics that the client may not create.
fn deny_creations(access: Access<'_>, response: &mut MetadataResponse) {
    for topic in &mut response.topics {
        if topic.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            && let Some(name) = &topic.name
            && !controller::may_create_topic(access, name)
        {
            topic.error_code = Resource::Topic.error();
        }
    }
}

fn add_authorized_operations(
    access: Access<'_>,
    request: &MetadataRequest,
    response: &mut MetadataResponse,
) {
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = access.cluster_operations();
    }
    if request.include_topic_authorized_operations {
        for topic in &mut response.topics {
            if topic.error_code != Resource::Topic.error()
                && let Some(name) = &topic.name
            {
                topic.topic_authorized_operations = access.operations(Resource::Topic, name);
            }
        }
    }
}

fn decoded(frame: &RequestFrame) -> Result<MetadataRequest, DecodeError> {
    let mut request: MetadataRequest = frame.body()?;
    if frame.version == 0 && request.topics.as_ref().is_some_and(Vec::is_empty) {
        // The first version has no null: an empty list means all topics.
        request.topics = None;
    }
    Ok(request)
}

fn response(exchange: &Exchange<'_>, request: &MetadataRequest) -> MetadataResponse {
    let mut response = MetadataResponse {
        cluster_id: Some(Str::from(&*exchange.cx.setup.cluster_id)),
        ..Default::default()
    };
    let Some(view) = exchange.cx.view else { return response };
    let image = &view.image;
    let listener = exchange.listener();
    response.controller_id = image.controller_for_clients().0;
    for broker in image.alive_brokers() {
        let Some(endpoint) = broker.endpoint(listener) else { continue };
        response.brokers.push(MetadataResponseBroker {
            node_id: broker.id.0,
            host: Str::from(&*endpoint.host),
            port: i32::from(endpoint.port),
            rack: broker.rack.as_deref().map(Str::from),
            ..Default::default()
        });
    }
    response.topics = match &request.topics {
        None => {
            let ids = image.topic_ids().values();
            let access = exchange.access().quiet();
            ids.filter_map(|id| image.topic(*id))
                .filter(|topic| access.allows(Describe, Resource::Topic, &topic.name))
                .map(|topic| described(image, topic))
                .collect()
        }
        Some(topics) => requested_topics(image, exchange.access(), topics),
    };
    let version = exchange.request().version;
    let reachable: SortedSet<i32> = response.brokers.iter().map(|broker| broker.node_id).collect();
    for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        mark_unreachable(partition, &reachable, version);
    }
    response
}

/// One entry per topic, however often the request names it, by name or by id.
fn requested_topics(
    image: &Image,
    access: Access<'_>,
    requested: &[MetadataRequestTopic],
) -> Vec<MetadataResponseTopic> {
    let mut seen = SortedSet::new();
    let entries = requested.iter().filter_map(|requested| {
        // An id takes precedence over the name: Java's client sends an empty name with it.
        let name = requested.name.as_ref().filter(|_| requested.topic_id.is_zero());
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
            return seen.insert((name, id)).then(denied);
        }
        match found {
            Some(topic) => seen.insert((None, topic.id)).then(|| described(image, topic)),
            None => seen.insert((name, id)).then(|| unknown(name.cloned(), id)),
        }
    });
    entries.collect()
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
        Some(name) if !topics::is_valid_name(name) => ErrorCode::INVALID_TOPIC_EXCEPTION,
        Some(_) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        None => ErrorCode::UNKNOWN_TOPIC_ID,
    };
    let is_internal = name.as_ref().is_some_and(|name| topics::is_internal(name));
    MetadataResponseTopic { error_code, name, topic_id, is_internal, ..Default::default() }
}

fn described(image: &Image, topic: &Topic) -> MetadataResponseTopic {
    let partitions = topic.partitions.iter();
    MetadataResponseTopic {
        name: Some(Str::from(&*topic.name)),
        topic_id: topic.id,
        is_internal: topics::is_internal(&topic.name),
        partitions: partitions.map(|(index, one)| row(image, *index, one)).collect(),
        ..Default::default()
    }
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
