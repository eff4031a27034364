//! Builds the replica fetcher's requests and reads their responses.

use base::{LeaderEpoch, NodeId, Offset, PartitionIndex};
use bytes::Bytes;
use network::PeerResponse;
use protocol::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic, ReplicaState};
use protocol::fetch_response::PartitionData;
use protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::{ErrorCode, FetchRequest, ListOffsetsRequest, Records};

use super::fetch_session::SessionUpdate;
use crate::replicas::LeaderData;
use crate::setup::Setup;

/// The ListOffsets timestamp that gives a follower the log end offset.
pub(super) const LATEST_TIMESTAMP: i64 = -1;
/// The ListOffsets timestamp of the local log start offset.
pub(super) const EARLIEST_LOCAL_TIMESTAMP: i64 = -4;

pub(super) fn fetch_request(
    setup: &Setup,
    replica_epoch: i64,
    session: SessionUpdate,
) -> FetchRequest {
    let settings = &setup.config.simple;
    let mut topics: Vec<FetchTopic> = Vec::new();
    for (key, position) in session.changed {
        let partition = FetchPartition {
            partition: key.partition.0,
            current_leader_epoch: position.leader_epoch.0,
            fetch_offset: position.offset.0,
            last_fetched_epoch: position.last_epoch.0,
            log_start_offset: position.log_start.0,
            partition_max_bytes: settings.replica_fetch_max_bytes,
            high_watermark: position.high_watermark.0,
            ..FetchPartition::default()
        };
        match topics.last_mut().filter(|topic| topic.topic_id == key.topic) {
            Some(topic) => topic.partitions.push(partition),
            None => topics.push(FetchTopic {
                topic_id: key.topic,
                partitions: vec![partition],
                ..FetchTopic::default()
            }),
        }
    }
    let forgotten = session.forgotten.into_iter().map(|key| ForgottenTopic {
        topic_id: key.topic,
        partitions: vec![key.partition.0],
        ..ForgottenTopic::default()
    });
    let replica_id = setup.node.0;
    FetchRequest {
        replica_state: ReplicaState { replica_id, replica_epoch, ..ReplicaState::default() },
        max_wait_ms: settings.replica_fetch_wait_max_ms,
        min_bytes: settings.replica_fetch_min_bytes,
        max_bytes: settings.replica_fetch_response_max_bytes,
        session_id: session.id,
        session_epoch: session.epoch,
        topics,
        forgotten_topics_data: forgotten.collect(),
        ..FetchRequest::default()
    }
}

/// Whether the error is resolved by starting a new fetch session.
pub(super) fn is_session_error(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::FETCH_SESSION_ID_NOT_FOUND
            | ErrorCode::INVALID_FETCH_SESSION_EPOCH
            | ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR
    )
}

/// Whether a partition's error means that one of the two brokers has older metadata.
pub(super) fn is_metadata_error(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::NOT_LEADER_OR_FOLLOWER
            | ErrorCode::UNKNOWN_LEADER_EPOCH
            | ErrorCode::FENCED_LEADER_EPOCH
            | ErrorCode::INCONSISTENT_TOPIC_ID
            | ErrorCode::UNKNOWN_TOPIC_ID
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    )
}

pub(super) fn leader_data(data: PartitionData) -> LeaderData {
    let diverging = data.diverging_epoch;
    LeaderData {
        records: match data.records {
            Some(Records::Bytes(records)) => records,
            _ => Bytes::new(),
        },
        high_watermark: Offset(data.high_watermark),
        log_start: Offset(data.log_start_offset),
        diverging: (diverging.end_offset >= 0)
            .then_some((LeaderEpoch(diverging.epoch), Offset(diverging.end_offset))),
    }
}

pub(super) fn list_offsets_request(
    replica: NodeId,
    (topic, partition): (&str, PartitionIndex),
    leader_epoch: LeaderEpoch,
    timestamp: i64,
) -> ListOffsetsRequest {
    let partitions = vec![ListOffsetsPartition {
        partition_index: partition.0,
        current_leader_epoch: leader_epoch.0,
        timestamp,
        ..ListOffsetsPartition::default()
    }];
    let topics = vec![ListOffsetsTopic { name: topic.into(), partitions, ..Default::default() }];
    ListOffsetsRequest { replica_id: replica.0, topics, ..ListOffsetsRequest::default() }
}

/// The only offset of a ListOffsets response; none on any error.
pub(super) fn listed_offset(response: &PeerResponse) -> Option<Offset> {
    let response = response.decode::<ListOffsetsRequest>().ok()?;
    let partition = response.topics.first()?.partitions.first()?;
    (!partition.error_code.is_error()).then_some(Offset(partition.offset))
}
