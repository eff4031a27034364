//! Builds the replica fetcher's requests and reads their responses.

use base::{LeaderEpoch, NodeId, Offset, PartitionIndex};
use broker_codecs::{ReplicaFetch, SessionUpdate};
use network::PeerResponse;
use protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::{ErrorCode, ListOffsetsRequest};

use crate::setup::Setup;

/// The ListOffsets timestamp that gives a follower the log end offset.
pub(super) const LATEST_TIMESTAMP: i64 = -1;
/// The ListOffsets timestamp of the log start offset, which may be in remote storage.
pub(super) const EARLIEST_TIMESTAMP: i64 = -2;

pub(super) fn fetch_request<'a>(
    setup: &Setup,
    replica_epoch: i64,
    session: &'a SessionUpdate,
) -> ReplicaFetch<'a> {
    let settings = &setup.config.simple;
    ReplicaFetch {
        replica: setup.node,
        replica_epoch,
        max_wait_ms: settings.replica_fetch_wait_max_ms,
        min_bytes: settings.replica_fetch_min_bytes,
        max_bytes: settings.replica_fetch_response_max_bytes,
        partition_max_bytes: settings.replica_fetch_max_bytes,
        session,
        received: None,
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

/// Asks for offsets as `replica` or, with [`NodeId::NONE`], as a consumer. Each partition comes
/// with its current leader epoch and a timestamp. The partitions of a topic must be adjacent.
pub fn list_offsets_request<'a>(
    replica: NodeId,
    partitions: impl IntoIterator<Item = (&'a str, PartitionIndex, LeaderEpoch, i64)>,
) -> ListOffsetsRequest {
    let mut topics: Vec<ListOffsetsTopic> = Vec::new();
    for (name, index, leader_epoch, timestamp) in partitions {
        let partition = ListOffsetsPartition {
            partition_index: index.0,
            current_leader_epoch: leader_epoch.0,
            timestamp,
            ..ListOffsetsPartition::default()
        };
        match topics.last_mut().filter(|topic| &*topic.name == name) {
            Some(topic) => topic.partitions.push(partition),
            None => topics.push(ListOffsetsTopic {
                name: name.into(),
                partitions: vec![partition],
                ..ListOffsetsTopic::default()
            }),
        }
    }
    ListOffsetsRequest { replica_id: replica.0, topics, ..ListOffsetsRequest::default() }
}

/// The only offset of a ListOffsets response; none on any error.
pub fn listed_offset(response: &PeerResponse) -> Option<Offset> {
    let response = response.decode::<ListOffsetsRequest>().ok()?;
    let partition = response.topics.first()?.partitions.first()?;
    (!partition.error_code.is_error()).then_some(Offset(partition.offset))
}
