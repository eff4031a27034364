//! AddRaftVoter, RemoveRaftVoter and UpdateRaftVoter (KIP-853), and the ApiVersions check of a new
//! voter.

use std::sync::Arc;

use base::{LeaderEpoch, NodeId};
use protocol::{
    AddRaftVoterRequest, AddRaftVoterResponse, ApiKey, ApiVersionsRequest, ApiVersionsResponse,
    ErrorCode, RemoveRaftVoterRequest, RemoveRaftVoterResponse, SOFTWARE_NAME, Str,
    UpdateRaftVoterRequest, UpdateRaftVoterResponse, add_raft_voter_request, static_str,
    update_raft_voter_request, update_raft_voter_response,
};
use raft::{LeaderInfo, ReplicaKey, Reply, ReplyBody, RequestBody, Voter, VoterEndpoint};

use super::{Decoded, Response, Status, raft_request, rejection_of};

/// The feature that a new voter must support.
const KRAFT_VERSION: &str = "kraft.version";

pub(super) fn decode_add(request: &AddRaftVoterRequest, version: i16) -> Decoded {
    let voter = ReplicaKey { id: NodeId(request.voter_id), directory: request.voter_directory_id };
    let body = RequestBody::AddVoter {
        voter,
        endpoints: listeners_in!(request.listeners),
        ack_when_committed: version == 0 || request.ack_when_committed,
    };
    raft_request(request.cluster_id.as_deref(), body)
}

pub(super) fn add(
    cluster_id: Option<&str>,
    voter: ReplicaKey,
    endpoints: &[VoterEndpoint],
    ack_when_committed: bool,
) -> AddRaftVoterRequest {
    AddRaftVoterRequest {
        cluster_id: cluster_id.map(Into::into),
        voter_id: voter.id.0,
        voter_directory_id: voter.directory,
        listeners: listeners_of!(add_raft_voter_request::Listener, endpoints),
        ack_when_committed,
        ..AddRaftVoterRequest::default()
    }
}

/// The error code and message of a response without partitions.
fn code_and_message(reply: &Result<Reply, ErrorCode>) -> (ErrorCode, Option<Str>) {
    let status = Status::of(reply, None);
    let code = status.partition.unwrap_or(status.top);
    (code, (code != ErrorCode::NONE).then(|| code.message().into()))
}

pub(super) fn add_response(
    _listener: Option<&str>,
    reply: &Result<Reply, ErrorCode>,
) -> Response<AddRaftVoterRequest> {
    let (error_code, error_message) = code_and_message(reply);
    Response(AddRaftVoterResponse { error_code, error_message, ..Default::default() })
}

/// A reply without leader information.
fn reply_of(code: ErrorCode) -> Reply {
    let leader_info = LeaderInfo { epoch: LeaderEpoch(-1), ..LeaderInfo::default() };
    Reply { leader_info, body: rejection_of(code).map_or(Ok(ReplyBody::VotersChanged), Err) }
}

pub(super) fn add_reply(response: &AddRaftVoterResponse) -> Reply {
    reply_of(response.error_code)
}

pub(super) fn decode_remove(request: &RemoveRaftVoterRequest, _version: i16) -> Decoded {
    let voter = ReplicaKey { id: NodeId(request.voter_id), directory: request.voter_directory_id };
    raft_request(request.cluster_id.as_deref(), RequestBody::RemoveVoter { voter })
}

pub(super) fn remove(cluster_id: Option<&str>, voter: ReplicaKey) -> RemoveRaftVoterRequest {
    RemoveRaftVoterRequest {
        cluster_id: cluster_id.map(Into::into),
        voter_id: voter.id.0,
        voter_directory_id: voter.directory,
        ..RemoveRaftVoterRequest::default()
    }
}

pub(super) fn remove_response(
    _listener: Option<&str>,
    reply: &Result<Reply, ErrorCode>,
) -> Response<RemoveRaftVoterRequest> {
    let (error_code, error_message) = code_and_message(reply);
    Response(RemoveRaftVoterResponse { error_code, error_message, ..Default::default() })
}

pub(super) fn remove_reply(response: &RemoveRaftVoterResponse) -> Reply {
    reply_of(response.error_code)
}

pub(super) fn decode_update(request: &UpdateRaftVoterRequest, _version: i16) -> Decoded {
    let versions = &request.k_raft_version_feature;
    let voter = Voter {
        key: ReplicaKey { id: NodeId(request.voter_id), directory: request.voter_directory_id },
        endpoints: listeners_in!(request.listeners),
        kraft_versions: (versions.min_supported_version, versions.max_supported_version),
    };
    let epoch = LeaderEpoch(request.current_leader_epoch);
    raft_request(request.cluster_id.as_deref(), RequestBody::UpdateVoter { epoch, voter })
}

pub(super) fn update(
    cluster_id: Option<&str>,
    epoch: LeaderEpoch,
    voter: &Voter,
) -> UpdateRaftVoterRequest {
    let (min_supported_version, max_supported_version) = voter.kraft_versions;
    UpdateRaftVoterRequest {
        cluster_id: cluster_id.map(Into::into),
        current_leader_epoch: epoch.0,
        voter_id: voter.key.id.0,
        voter_directory_id: voter.key.directory,
        listeners: listeners_of!(update_raft_voter_request::Listener, voter.endpoints),
        k_raft_version_feature: update_raft_voter_request::KRaftVersionFeature {
            min_supported_version,
            max_supported_version,
            ..update_raft_voter_request::KRaftVersionFeature::default()
        },
        ..UpdateRaftVoterRequest::default()
    }
}

pub(super) fn update_response(
    listener: Option<&str>,
    reply: &Result<Reply, ErrorCode>,
) -> Response<UpdateRaftVoterRequest> {
    let status = Status::of(reply, listener);
    let mut current_leader = update_raft_voter_response::CurrentLeader {
        leader_id: status.leader,
        leader_epoch: status.epoch,
        ..update_raft_voter_response::CurrentLeader::default()
    };
    if let Some((host, port)) = &status.host_port {
        current_leader.host = (&**host).into();
        current_leader.port = i32::from(*port);
    }
    let error_code = status.partition.unwrap_or(status.top);
    Response(UpdateRaftVoterResponse { error_code, current_leader, ..Default::default() })
}

pub(super) fn update_reply(response: &UpdateRaftVoterResponse, listener: &Arc<str>) -> Reply {
    let leader = &response.current_leader;
    let port = u16::try_from(leader.port).ok().filter(|port| *port > 0);
    let status = Status {
        top: ErrorCode::NONE,
        partition: Some(response.error_code),
        leader: leader.leader_id,
        epoch: leader.leader_epoch,
        host_port: port.map(|port| (Arc::from(&*leader.host), port)),
    };
    status.into_reply(listener, || Ok(ReplyBody::VotersChanged))
}

/// Another node at the voter's endpoint responds with an error and no features (KIP-1242).
pub(super) fn api_versions(cluster_id: Option<&str>, voter: NodeId) -> ApiVersionsRequest {
    ApiVersionsRequest {
        cluster_id: cluster_id.map(Into::into),
        node_id: voter.0,
        client_software_name: static_str(SOFTWARE_NAME),
        client_software_version: static_str(env!("CARGO_PKG_VERSION")),
        ..ApiVersionsRequest::default()
    }
}

pub(super) fn api_versions_reply(response: &ApiVersionsResponse) -> Reply {
    let mut features = response.supported_features.iter();
    let feature = features.find(|feature| &*feature.name == KRAFT_VERSION);
    // The endpoint may be a listener of the node's broker.
    let takes_votes = response.api_keys.iter().any(|it| it.api_key == ApiKey::Vote.code());
    let kraft_versions =
        feature.filter(|_| takes_votes).map(|feature| (feature.min_version, feature.max_version));
    Reply { body: Ok(ReplyBody::ApiVersions { kraft_versions }), ..reply_of(response.error_code) }
}
