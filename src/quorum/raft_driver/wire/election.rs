//! Vote, BeginQuorumEpoch and EndQuorumEpoch, whose messages share a layout (`RaftUtil`).

use std::sync::Arc;

use base::{LeaderEpoch, NodeId, Offset};
use protocol::{
    BeginQuorumEpochRequest, BeginQuorumEpochResponse, EndQuorumEpochRequest,
    EndQuorumEpochResponse, ErrorCode, PrivateEnvelope, VoteRequest, VoteResponse,
    begin_quorum_epoch_request, begin_quorum_epoch_response, end_quorum_epoch_request,
    end_quorum_epoch_response, vote_request, vote_response,
};
use raft::{EpochOffset, ReplicaKey, Reply, ReplyBody, RequestBody, VoterEndpoint};

use super::{Decoded, Response, Status, raft_request};

/// The only partition of the request, if that is the one of the metadata log.
macro_rules! partition_of {
    ($request:expr) => {
        match &$request.topics[..] {
            [topic] if &*topic.topic_name == controller::METADATA_TOPIC => {
                match &topic.partitions[..] {
                    [partition] if partition.partition_index == 0 => Some(partition),
                    _ => None,
                }
            }
            _ => None,
        }
    };
}

/// The topics of a request or a response about the one partition of the metadata log.
macro_rules! topics_of {
    ($module:ident, $partition:expr) => {
        vec![$module::TopicData {
            topic_name: controller::METADATA_TOPIC.into(),
            partitions: vec![$partition],
            ..$module::TopicData::default()
        }]
    };
}

/// Builds a response from the shared fields, and any further fields of its partition.
macro_rules! response_of {
    ($response:ident, $module:ident, $status:expr $(, $field:ident: $value:expr)*) => {{
        let status: Status = $status;
        let partition = |error_code| $module::PartitionData {
            partition_index: 0,
            error_code,
            leader_id: status.leader,
            leader_epoch: status.epoch,
            $($field: $value,)*
            ..$module::PartitionData::default()
        };
        let endpoint = status.host_port.iter().map(|(host, port)| $module::NodeEndpoint {
            node_id: status.leader,
            host: (&**host).into(),
            port: *port,
            ..$module::NodeEndpoint::default()
        });
        $response {
            error_code: status.top,
            topics: status.partition.map_or_else(Vec::new, |it| topics_of!($module, partition(it))),
            node_endpoints: endpoint.collect(),
            ..$response::default()
        }
    }};
}

/// Extracts the shared fields of a response.
macro_rules! status_in {
    ($response:expr) => {{
        let partition = partition_of!($response);
        let leader = partition.map(|it| (it.error_code, it.leader_id, it.leader_epoch));
        let endpoint = $response.node_endpoints.first();
        let host_port = endpoint.map(|endpoint| (Arc::from(&*endpoint.host), endpoint.port));
        Status::read($response.error_code, leader, host_port)
    }};
}

/// The addressed replica, if the version has one.
fn recipient(id: i32, directory: base::Uuid) -> Option<ReplicaKey> {
    (id >= 0).then_some(ReplicaKey { id: NodeId(id), directory })
}

pub(super) fn decode_vote(request: &VoteRequest, _version: i16) -> Decoded {
    let partition = partition_of!(request).ok_or(ErrorCode::INVALID_REQUEST)?;
    if PrivateEnvelope::find_in(&request.unknown_tags).is_some_and(|it| it.has_other_history) {
        let body = RequestBody::Conflict { voter: NodeId(partition.replica_id) };
        return raft_request(request.cluster_id.as_deref(), body);
    }
    let vote = raft::VoteRequest {
        epoch: LeaderEpoch(partition.replica_epoch),
        candidate: ReplicaKey {
            id: NodeId(partition.replica_id),
            directory: partition.replica_directory_id,
        },
        voter: recipient(request.voter_id, partition.voter_directory_id),
        log_end: EpochOffset {
            epoch: LeaderEpoch(partition.last_offset_epoch),
            offset: Offset(partition.last_offset),
        },
        pre_vote: partition.pre_vote,
    };
    raft_request(request.cluster_id.as_deref(), RequestBody::Vote(vote))
}

pub(super) fn vote(cluster_id: Option<&str>, vote: &raft::VoteRequest) -> VoteRequest {
    let voter = vote.voter;
    let partition = vote_request::PartitionData {
        partition_index: 0,
        replica_epoch: vote.epoch.0,
        replica_id: vote.candidate.id.0,
        replica_directory_id: vote.candidate.directory,
        voter_directory_id: voter.map_or(base::Uuid::ZERO, |voter| voter.directory),
        last_offset_epoch: vote.log_end.epoch.0,
        last_offset: vote.log_end.offset.0,
        pre_vote: vote.pre_vote,
        ..vote_request::PartitionData::default()
    };
    VoteRequest {
        cluster_id: cluster_id.map(Into::into),
        voter_id: voter.map_or(NodeId::NONE.0, |voter| voter.id.0),
        topics: topics_of!(vote_request, partition),
        ..VoteRequest::default()
    }
}

/// To a node that ignores the private field, this is a PreVote in an epoch that is over.
pub(super) fn conflict(cluster_id: Option<&str>, sender: NodeId) -> VoteRequest {
    let pre_vote = raft::VoteRequest {
        epoch: LeaderEpoch(0),
        candidate: ReplicaKey { id: sender, directory: base::Uuid::ZERO },
        voter: None,
        log_end: EpochOffset::default(),
        pre_vote: true,
    };
    let mut request = vote(cluster_id, &pre_vote);
    PrivateEnvelope::update(&mut request.unknown_tags, |it| it.has_other_history = true);
    request
}

pub(super) fn vote_response(
    listener: Option<&str>,
    reply: &Result<Reply, ErrorCode>,
) -> Response<VoteRequest> {
    let body = reply.as_ref().ok().and_then(|reply| reply.body.as_ref().ok());
    let vote_granted = matches!(body, Some(ReplyBody::Vote { granted: true }));
    let status = Status::of(reply, listener);
    Response(response_of!(VoteResponse, vote_response, status, vote_granted: vote_granted))
}

pub(super) fn vote_reply(response: &VoteResponse, listener: &Arc<str>) -> Reply {
    let granted = partition_of!(response).is_some_and(|partition| partition.vote_granted);
    status_in!(response).into_reply(listener, || Ok(ReplyBody::Vote { granted }))
}

pub(super) fn decode_begin(request: &BeginQuorumEpochRequest, _version: i16) -> Decoded {
    let partition = partition_of!(request).ok_or(ErrorCode::INVALID_REQUEST)?;
    let body = RequestBody::BeginQuorumEpoch {
        epoch: LeaderEpoch(partition.leader_epoch),
        leader: NodeId(partition.leader_id),
        endpoints: listeners_in!(request.leader_endpoints),
        voter: recipient(request.voter_id, partition.voter_directory_id),
    };
    raft_request(request.cluster_id.as_deref(), body)
}

pub(super) fn begin(
    cluster_id: Option<&str>,
    epoch: LeaderEpoch,
    leader: NodeId,
    endpoints: &[VoterEndpoint],
    voter: Option<ReplicaKey>,
) -> BeginQuorumEpochRequest {
    let partition = begin_quorum_epoch_request::PartitionData {
        partition_index: 0,
        voter_directory_id: voter.map_or(base::Uuid::ZERO, |voter| voter.directory),
        leader_id: leader.0,
        leader_epoch: epoch.0,
        ..begin_quorum_epoch_request::PartitionData::default()
    };
    BeginQuorumEpochRequest {
        cluster_id: cluster_id.map(Into::into),
        voter_id: voter.map_or(NodeId::NONE.0, |voter| voter.id.0),
        topics: topics_of!(begin_quorum_epoch_request, partition),
        leader_endpoints: listeners_of!(begin_quorum_epoch_request::LeaderEndpoint, endpoints),
        ..BeginQuorumEpochRequest::default()
    }
}

pub(super) fn begin_response(
    listener: Option<&str>,
    reply: &Result<Reply, ErrorCode>,
) -> Response<BeginQuorumEpochRequest> {
    let status = Status::of(reply, listener);
    Response(response_of!(BeginQuorumEpochResponse, begin_quorum_epoch_response, status))
}

pub(super) fn begin_reply(response: &BeginQuorumEpochResponse, listener: &Arc<str>) -> Reply {
    status_in!(response).into_reply(listener, || Ok(ReplyBody::BeginQuorumEpoch))
}

pub(super) fn decode_end(request: &EndQuorumEpochRequest, version: i16) -> Decoded {
    let partition = partition_of!(request).ok_or(ErrorCode::INVALID_REQUEST)?;
    let replica = |id, directory| ReplicaKey { id: NodeId(id), directory };
    let successors = match version {
        0 => {
            let ids = partition.preferred_successors.iter();
            ids.map(|id| replica(*id, base::Uuid::ZERO)).collect()
        }
        _ => {
            let candidates = partition.preferred_candidates.iter();
            candidates.map(|it| replica(it.candidate_id, it.candidate_directory_id)).collect()
        }
    };
    let body = RequestBody::EndQuorumEpoch {
        epoch: LeaderEpoch(partition.leader_epoch),
        leader: NodeId(partition.leader_id),
        endpoints: listeners_in!(request.leader_endpoints),
        successors,
    };
    raft_request(request.cluster_id.as_deref(), body)
}

pub(super) fn end(
    cluster_id: Option<&str>,
    epoch: LeaderEpoch,
    leader: NodeId,
    endpoints: &[VoterEndpoint],
    successors: &[ReplicaKey],
) -> EndQuorumEpochRequest {
    let candidates = successors.iter().map(|one| end_quorum_epoch_request::ReplicaInfo {
        candidate_id: one.id.0,
        candidate_directory_id: one.directory,
        ..end_quorum_epoch_request::ReplicaInfo::default()
    });
    let partition = end_quorum_epoch_request::PartitionData {
        partition_index: 0,
        leader_id: leader.0,
        leader_epoch: epoch.0,
        // Each version carries one of the two.
        preferred_successors: successors.iter().map(|one| one.id.0).collect(),
        preferred_candidates: candidates.collect(),
        ..end_quorum_epoch_request::PartitionData::default()
    };
    EndQuorumEpochRequest {
        cluster_id: cluster_id.map(Into::into),
        topics: topics_of!(end_quorum_epoch_request, partition),
        leader_endpoints: listeners_of!(end_quorum_epoch_request::LeaderEndpoint, endpoints),
        ..EndQuorumEpochRequest::default()
    }
}

pub(super) fn end_response(
    listener: Option<&str>,
    reply: &Result<Reply, ErrorCode>,
) -> Response<EndQuorumEpochRequest> {
    let status = Status::of(reply, listener);
    Response(response_of!(EndQuorumEpochResponse, end_quorum_epoch_response, status))
}

pub(super) fn end_reply(response: &EndQuorumEpochResponse, listener: &Arc<str>) -> Reply {
    status_in!(response).into_reply(listener, || Ok(ReplyBody::EndQuorumEpoch))
}
