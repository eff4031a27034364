//! Fetch and FetchSnapshot.

use std::sync::Arc;

use base::{LeaderEpoch, NodeId, Offset, Uuid};
use bytes::Bytes;
use protocol::{
    ErrorCode, FetchRequest, FetchResponse, FetchSnapshotRequest, FetchSnapshotResponse, Records,
    fetch_request, fetch_response, fetch_snapshot_request, fetch_snapshot_response,
};
use raft::snapshot::SnapshotId;
use raft::{
    EpochOffset, FetchContent, Rejection, ReplicaKey, Reply, ReplyBody, RequestBody,
    SnapshotContent,
};

use super::{Decoded, Response, Status, raft_request};

/// The first version of Fetch with the epochs that raft needs.
const FETCH_FIRST_VERSION: i16 = 12;
/// The first version of Fetch that names topics by their id.
const FETCH_BY_ID_FIRST_VERSION: i16 = 13;
/// The first version of Fetch with the replica's high watermark (KIP-1166).
const FETCH_HIGH_WATERMARK_FIRST_VERSION: i16 = 18;
/// The high watermark of a Fetch that does not report one.
const HIGH_WATERMARK_ABSENT: i64 = i64::MAX;

pub(super) fn decode_fetch(request: &FetchRequest, version: i16) -> Decoded {
    if version < FETCH_FIRST_VERSION {
        return Err(ErrorCode::UNSUPPORTED_VERSION);
    }
    let is_metadata_topic = |topic: &fetch_request::FetchTopic| match version {
        FETCH_BY_ID_FIRST_VERSION.. => topic.topic_id == Uuid::METADATA_TOPIC,
        _ => &*topic.topic == controller::METADATA_TOPIC,
    };
    let partition = match &request.topics[..] {
        [topic] if is_metadata_topic(topic) => match &topic.partitions[..] {
            [partition] if partition.partition == 0 => partition,
            _ => return Err(ErrorCode::INVALID_REQUEST),
        },
        _ => return Err(ErrorCode::INVALID_REQUEST),
    };
    // Older versions have one of the two fields, newer ones the other.
    let replica = request.replica_id.max(request.replica_state.replica_id);
    let committed = partition.high_watermark;
    let high_watermark = match version {
        FETCH_HIGH_WATERMARK_FIRST_VERSION.. if committed != HIGH_WATERMARK_ABSENT => {
            Some((committed >= 0).then_some(Offset(committed)))
        }
        _ => None,
    };
    let fetch = raft::FetchRequest {
        epoch: LeaderEpoch(partition.current_leader_epoch),
        replica: ReplicaKey { id: NodeId(replica), directory: partition.replica_directory_id },
        log_end: EpochOffset {
            epoch: LeaderEpoch(partition.last_fetched_epoch),
            offset: Offset(partition.fetch_offset),
        },
        max_wait_ms: request.max_wait_ms,
        bytes_max: u32::try_from(request.max_bytes).unwrap_or(0),
        high_watermark,
    };
    raft_request(request.cluster_id.as_deref(), RequestBody::Fetch(fetch))
}

pub(super) fn fetch(cluster_id: Option<&str>, fetch: &raft::FetchRequest) -> FetchRequest {
    let committed = |known: Option<Offset>| known.map_or(-1, |offset| offset.0);
    let partition = fetch_request::FetchPartition {
        partition: 0,
        current_leader_epoch: fetch.epoch.0,
        fetch_offset: fetch.log_end.offset.0,
        last_fetched_epoch: fetch.log_end.epoch.0,
        // The size is limited by the whole request.
        partition_max_bytes: 0,
        replica_directory_id: fetch.replica.directory,
        high_watermark: fetch.high_watermark.map_or(HIGH_WATERMARK_ABSENT, committed),
        ..fetch_request::FetchPartition::default()
    };
    let topic = fetch_request::FetchTopic {
        topic: controller::METADATA_TOPIC.into(),
        topic_id: Uuid::METADATA_TOPIC,
        partitions: vec![partition],
        ..fetch_request::FetchTopic::default()
    };
    let replica_state = fetch_request::ReplicaState {
        replica_id: fetch.replica.id.0,
        ..fetch_request::ReplicaState::default()
    };
    FetchRequest {
        cluster_id: cluster_id.map(Into::into),
        replica_state,
        max_wait_ms: fetch.max_wait_ms,
        max_bytes: i32::try_from(fetch.bytes_max).unwrap_or(i32::MAX),
        topics: vec![topic],
        ..FetchRequest::default()
    }
}

pub(super) fn fetch_response(
    listener: Option<&str>,
    reply: &Result<Reply, ErrorCode>,
) -> Response<FetchRequest> {
    let status = Status::of(reply, listener);
    let Some(error_code) = status.partition else {
        return Response(FetchResponse { error_code: status.top, ..FetchResponse::default() });
    };
    let mut partition = fetch_response::PartitionData {
        partition_index: 0,
        error_code,
        high_watermark: -1,
        current_leader: fetch_response::LeaderIdAndEpoch {
            leader_id: status.leader,
            leader_epoch: status.epoch,
            ..fetch_response::LeaderIdAndEpoch::default()
        },
        records: Some(Records::Bytes(Bytes::new())),
        ..fetch_response::PartitionData::default()
    };
    let body = reply.as_ref().ok().and_then(|reply| reply.body.as_ref().ok());
    if let Some(ReplyBody::Fetch { high_watermark, log_start, content }) = body {
        partition.high_watermark = high_watermark.map_or(-1, |offset| offset.0);
        partition.log_start_offset = log_start.0;
        match content {
            FetchContent::Records(bytes) => partition.records = Some(Records::Bytes(bytes.clone())),
            FetchContent::Diverging(EpochOffset { epoch, offset }) => {
                partition.diverging_epoch.epoch = epoch.0;
                partition.diverging_epoch.end_offset = offset.0;
            }
            FetchContent::Snapshot(id) => {
                partition.snapshot_id.epoch = id.epoch.0;
                partition.snapshot_id.end_offset = id.end_offset.0;
            }
            FetchContent::Range { .. } => panic!("the log is read before it is sent"),
        }
    }
    let endpoint = status.host_port.iter().map(|(host, port)| fetch_response::NodeEndpoint {
        node_id: status.leader,
        host: (&**host).into(),
        port: i32::from(*port),
        ..fetch_response::NodeEndpoint::default()
    });
    let topic = fetch_response::FetchableTopicResponse {
        topic: controller::METADATA_TOPIC.into(),
        topic_id: Uuid::METADATA_TOPIC,
        partitions: vec![partition],
        ..fetch_response::FetchableTopicResponse::default()
    };
    Response(FetchResponse {
        responses: vec![topic],
        node_endpoints: endpoint.collect(),
        ..FetchResponse::default()
    })
}

pub(super) fn fetch_reply(response: FetchResponse, listener: &Arc<str>) -> Reply {
    let endpoint = response.node_endpoints.first();
    let host_port =
        endpoint.and_then(|it| Some((Arc::from(&*it.host), u16::try_from(it.port).ok()?)));
    let partition =
        response.responses.into_iter().next().and_then(|topic| topic.partitions.into_iter().next());
    let leader = partition.as_ref().map(|partition| {
        let leader = &partition.current_leader;
        (partition.error_code, leader.leader_id, leader.leader_epoch)
    });
    let status = Status::read(response.error_code, leader, host_port);
    status.into_reply(listener, || {
        let partition = partition.expect("a successful response has a partition");
        let (diverging, snapshot) = (&partition.diverging_epoch, &partition.snapshot_id);
        let content = if snapshot.end_offset >= 0 || snapshot.epoch >= 0 {
            FetchContent::Snapshot(snapshot_id(snapshot.end_offset, snapshot.epoch)?)
        } else if diverging.end_offset >= 0 || diverging.epoch >= 0 {
            let epoch = LeaderEpoch(diverging.epoch);
            FetchContent::Diverging(EpochOffset { epoch, offset: Offset(diverging.end_offset) })
        } else {
            FetchContent::Records(bytes_of(partition.records))
        };
        let committed = partition.high_watermark;
        Ok(ReplyBody::Fetch {
            high_watermark: (committed >= 0).then_some(Offset(committed)),
            log_start: Offset(partition.log_start_offset),
            content,
        })
    })
}

/// Validates a snapshot id from the leader.
fn snapshot_id(end_offset: i64, epoch: i32) -> Result<SnapshotId, Rejection> {
    let is_valid = end_offset >= 0 && epoch >= 0;
    let id = SnapshotId { end_offset: Offset(end_offset), epoch: LeaderEpoch(epoch) };
    is_valid.then_some(id).ok_or(Rejection::InvalidRequest)
}

fn bytes_of(records: Option<Records>) -> Bytes {
    match records {
        Some(Records::Bytes(bytes)) => bytes,
        _ => Bytes::new(),
    }
}

pub(super) fn decode_snapshot(request: &FetchSnapshotRequest, _version: i16) -> Decoded {
    let partition = match &request.topics[..] {
        [topic] if &*topic.name == controller::METADATA_TOPIC => {
            topic.partitions.iter().find(|partition| partition.partition == 0)
        }
        _ => None,
    };
    let partition = partition.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    let body = RequestBody::FetchSnapshot {
        epoch: LeaderEpoch(partition.current_leader_epoch),
        replica: ReplicaKey {
            id: NodeId(request.replica_id),
            directory: partition.replica_directory_id,
        },
        id: SnapshotId {
            end_offset: Offset(partition.snapshot_id.end_offset),
            epoch: LeaderEpoch(partition.snapshot_id.epoch),
        },
        position: partition.position,
        bytes_max: request.max_bytes,
    };
    raft_request(request.cluster_id.as_deref(), body)
}

pub(super) fn fetch_snapshot(
    cluster_id: Option<&str>,
    epoch: LeaderEpoch,
    replica: ReplicaKey,
    (id, position, bytes_max): (SnapshotId, i64, i32),
) -> FetchSnapshotRequest {
    let partition = fetch_snapshot_request::PartitionSnapshot {
        partition: 0,
        current_leader_epoch: epoch.0,
        snapshot_id: fetch_snapshot_request::SnapshotId {
            end_offset: id.end_offset.0,
            epoch: id.epoch.0,
            ..fetch_snapshot_request::SnapshotId::default()
        },
        position,
        replica_directory_id: replica.directory,
        ..fetch_snapshot_request::PartitionSnapshot::default()
    };
    let topic = fetch_snapshot_request::TopicSnapshot {
        name: controller::METADATA_TOPIC.into(),
        partitions: vec![partition],
        ..fetch_snapshot_request::TopicSnapshot::default()
    };
    FetchSnapshotRequest {
        cluster_id: cluster_id.map(Into::into),
        replica_id: replica.id.0,
        max_bytes: bytes_max,
        topics: vec![topic],
        ..FetchSnapshotRequest::default()
    }
}

pub(super) fn snapshot_response(
    listener: Option<&str>,
    reply: &Result<Reply, ErrorCode>,
) -> Response<FetchSnapshotRequest> {
    let status = Status::of(reply, listener);
    let Some(error_code) = status.partition else {
        let (error_code, topics) = (status.top, Vec::new());
        return Response(FetchSnapshotResponse { error_code, topics, ..Default::default() });
    };
    let mut partition = fetch_snapshot_response::PartitionSnapshot {
        index: 0,
        error_code,
        current_leader: fetch_snapshot_response::LeaderIdAndEpoch {
            leader_id: status.leader,
            leader_epoch: status.epoch,
            ..fetch_snapshot_response::LeaderIdAndEpoch::default()
        },
        unaligned_records: Records::Bytes(Bytes::new()),
        ..fetch_snapshot_response::PartitionSnapshot::default()
    };
    let body = reply.as_ref().ok().and_then(|reply| reply.body.as_ref().ok());
    if let Some(ReplyBody::FetchSnapshot { id, size, position, content }) = body {
        let SnapshotContent::Bytes(bytes) = content else {
            panic!("the snapshot is read before it is sent")
        };
        partition.snapshot_id.end_offset = id.end_offset.0;
        partition.snapshot_id.epoch = id.epoch.0;
        partition.size = i64::try_from(*size).unwrap_or(i64::MAX);
        partition.position = i64::try_from(*position).unwrap_or(i64::MAX);
        partition.unaligned_records = Records::Bytes(bytes.clone());
    }
    let endpoint =
        status.host_port.iter().map(|(host, port)| fetch_snapshot_response::NodeEndpoint {
            node_id: status.leader,
            host: (&**host).into(),
            port: *port,
            ..fetch_snapshot_response::NodeEndpoint::default()
        });
    let topic = fetch_snapshot_response::TopicSnapshot {
        name: controller::METADATA_TOPIC.into(),
        partitions: vec![partition],
        ..fetch_snapshot_response::TopicSnapshot::default()
    };
    Response(FetchSnapshotResponse {
        topics: vec![topic],
        node_endpoints: endpoint.collect(),
        ..FetchSnapshotResponse::default()
    })
}

pub(super) fn snapshot_reply(response: FetchSnapshotResponse, listener: &Arc<str>) -> Reply {
    let endpoint = response.node_endpoints.first();
    let host_port = endpoint.map(|endpoint| (Arc::from(&*endpoint.host), endpoint.port));
    let partition =
        response.topics.into_iter().next().and_then(|topic| topic.partitions.into_iter().next());
    let leader = partition.as_ref().map(|partition| {
        let leader = &partition.current_leader;
        (partition.error_code, leader.leader_id, leader.leader_epoch)
    });
    let status = Status::read(response.error_code, leader, host_port);
    status.into_reply(listener, || {
        let partition = partition.expect("a successful response has a partition");
        let unsigned = |value: i64| u64::try_from(value).map_err(|_| Rejection::InvalidRequest);
        Ok(ReplyBody::FetchSnapshot {
            id: snapshot_id(partition.snapshot_id.end_offset, partition.snapshot_id.epoch)?,
            size: unsigned(partition.size)?,
            position: unsigned(partition.position)?,
            content: SnapshotContent::Bytes(bytes_of(Some(partition.unaligned_records))),
        })
    })
}
