//! DescribeQuorum (`KafkaRaftClient.handleDescribeQuorumRequest`), and DescribeCluster of
//! controllers (`ControllerApis.handleDescribeCluster`).

use base::{Now, Uuid};
use metadata::Controller;
use protocol::describe_cluster_response::DescribeClusterBroker;
use protocol::describe_quorum_response::{Listener, Node, PartitionData, ReplicaState, TopicData};
use protocol::extensions::RECORDING_TAG;
use protocol::{
    ApiKey, DescribeClusterRequest, DescribeClusterResponse, DescribeQuorumRequest,
    DescribeQuorumResponse, ErrorCode, RequestFrame, Str,
};
use raft::Progress;

use super::context::LocalContext;
use crate::params::controller_listener;

/// `endpoint_type` of brokers and of controllers (KIP-919).
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;
/// The first version of DescribeQuorum with directory ids and nodes (KIP-853).
const DIRECTORIES_FIRST_VERSION: i16 = 2;

/// The registered controllers and their endpoints.
pub(super) fn cluster(
    cx: &LocalContext<'_>,
    request: &DescribeClusterRequest,
    version: i16,
) -> DescribeClusterResponse {
    let (recorder, data_shards) = cx.recorder;
    let recording = network::describe_recording(request, cx.access, |query| {
        query.run(recorder, cx.params.node.0, *data_shards, cx.now.wall_ms)
    });
    if let Some(response) = recording {
        return response;
    }
    if request.endpoint_type != CONTROLLERS {
        let error_code = match request.endpoint_type {
            // Version 0 always requests brokers, and predates the specific error code.
            BROKERS if version == 0 => ErrorCode::INVALID_REQUEST,
            BROKERS => ErrorCode::MISMATCHED_ENDPOINT_TYPE,
            _ => ErrorCode::UNSUPPORTED_ENDPOINT_TYPE,
        };
        let error_message = Some("A controller listener describes only controllers.".into());
        return DescribeClusterResponse { error_code, error_message, ..Default::default() };
    }
    let listener = controller_listener(&cx.params.config);
    let described = |controller: &Controller| {
        let mut endpoints = controller.endpoints.iter();
        let endpoint = endpoints.find(|endpoint| &*endpoint.name == listener)?;
        Some(DescribeClusterBroker {
            broker_id: controller.id.0,
            host: (&*endpoint.host).into(),
            port: i32::from(endpoint.port),
            ..DescribeClusterBroker::default()
        })
    };
    let controllers = cx.image.controllers().values();
    DescribeClusterResponse {
        cluster_id: cx.params.cluster_id.as_str().into(),
        endpoint_type: CONTROLLERS,
        cluster_authorized_operations: match request.include_cluster_authorized_operations {
            true => cx.access.cluster_operations(),
            false => i32::MIN,
        },
        controller_id: cx.raft.election().leader.0,
        brokers: controllers.filter_map(|controller| described(controller)).collect(),
        ..DescribeClusterResponse::default()
    }
}

/// A recording is needed most when nothing commits, so such a request must not wait for that.
pub(super) fn is_for_recording(frame: &RequestFrame) -> bool {
    let has_tag = |it: DescribeClusterRequest| it.unknown_tags.get(RECORDING_TAG).is_some();
    frame.api_key == Some(ApiKey::DescribeCluster) && frame.body().is_ok_and(has_tag)
}

/// The state of the quorum as its leader sees it.
pub(super) fn quorum(
    cx: &LocalContext<'_>,
    request: &DescribeQuorumRequest,
    version: i16,
) -> DescribeQuorumResponse {
    let mut names_metadata_log = false;
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            if &*topic.topic_name == controller::METADATA_TOPIC && partition.partition_index == 0 {
                names_metadata_log = true;
                return metadata_partition(cx, version);
            }
            PartitionData {
                partition_index: partition.partition_index,
                error_code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                error_message: Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.message().into()),
                ..PartitionData::default()
            }
        });
        TopicData {
            topic_name: topic.topic_name.clone(),
            partitions: partitions.collect(),
            ..TopicData::default()
        }
    });
    let topics = topics.collect();
    let has_nodes = names_metadata_log && version >= DIRECTORIES_FIRST_VERSION;
    let nodes = if has_nodes { voter_nodes(cx) } else { Vec::new() };
    DescribeQuorumResponse {
        error_message: Some(Str::new()),
        topics,
        nodes,
        ..DescribeQuorumResponse::default()
    }
}

/// Only the leader knows the replicas' progress.
fn metadata_partition(cx: &LocalContext<'_>, version: i16) -> PartitionData {
    let election = cx.raft.election();
    let (leader_id, leader_epoch) = (election.leader.0, election.epoch.0);
    let Some((voters, observers)) = cx.raft.progress(cx.now) else {
        return PartitionData {
            error_code: ErrorCode::NOT_LEADER_OR_FOLLOWER,
            error_message: Some(ErrorCode::NOT_LEADER_OR_FOLLOWER.message().into()),
            leader_id,
            leader_epoch,
            ..PartitionData::default()
        };
    };
    let states = |replicas: Vec<&Progress>, is_voter| {
        replicas.into_iter().map(|replica| replica_state(cx, version, replica, is_voter)).collect()
    };
    PartitionData {
        partition_index: 0,
        error_message: Some(Str::new()),
        leader_id,
        leader_epoch,
        high_watermark: cx.raft.high_watermark().map_or(-1, |offset| offset.0),
        current_voters: states(voters, true),
        observers: states(observers, false),
        ..PartitionData::default()
    }
}

fn replica_state(
    cx: &LocalContext<'_>,
    version: i16,
    replica: &Progress,
    is_voter: bool,
) -> ReplicaState {
    let is_self = replica.key.id == cx.params.node;
    let wall_ms = |at: Option<Now>| match at {
        _ if is_self => cx.now.wall_ms,
        Some(at) => at.wall_ms,
        None => -1,
    };
    let end_offset = if is_self { Some(cx.raft.end_offset()) } else { replica.end_offset };
    // A static voter set has no directory ids; observers report theirs in any case.
    let has_directories =
        version >= DIRECTORIES_FIRST_VERSION && (cx.raft.kraft_version() > 0 || !is_voter);
    ReplicaState {
        replica_id: replica.key.id.0,
        replica_directory_id: if has_directories { replica.key.directory } else { Uuid::ZERO },
        log_end_offset: end_offset.map_or(-1, |offset| offset.0),
        last_fetch_timestamp: wall_ms(replica.last_fetch),
        last_caught_up_timestamp: wall_ms(replica.last_caught_up),
        ..ReplicaState::default()
    }
}

fn voter_nodes(cx: &LocalContext<'_>) -> Vec<Node> {
    let voters = cx.raft.voters().iter().map(|voter| {
        let listeners = voter.endpoints.iter().map(|endpoint| Listener {
            name: (&*endpoint.listener).into(),
            host: (&*endpoint.host).into(),
            port: endpoint.port,
            ..Listener::default()
        });
        Node { node_id: voter.key.id.0, listeners: listeners.collect(), ..Node::default() }
    });
    voters.collect()
}
