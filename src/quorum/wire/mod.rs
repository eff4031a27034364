//! What replicas of the metadata log say to each other, in Kafka's messages and in those of `raft`.
//!
//! Four ways: [`asked`] reads a request that came in, [`answered`] writes its response;
//! [`question`] writes a request that goes out, [`reply`] reads its response. The messages of the
//! election are in `election`, those of the log in `log`, and those that change who votes in
//! `voters`.

mod election;
mod log;
#[cfg(test)]
mod tests;
mod voters;

use std::sync::Arc;

use base::NodeId;
use bytes::Bytes;
use controller::ApiError;
use network::{PeerRequest, PeerResponse};
use protocol::{
    AddRaftVoterRequest, ApiKey, ApiVersionsRequest, BeginQuorumEpochRequest, EncodeError,
    EndQuorumEpochRequest, ErrorCode, FetchRequest, FetchSnapshotRequest, RemoveRaftVoterRequest,
    Request, RequestFrame, UpdateRaftVoterRequest, VoteRequest, encode_response,
};
use raft::{Known, Refusal, Reply, VoterEndpoint};

/// What a request that came in asks of the replica; else the code that refuses it as a whole, since
/// it is not about the one partition of the metadata log.
pub(crate) type Asked = Result<raft::Request, ErrorCode>;

/// Reads a request; an error is a sentence on why the frame is none. [`APIS`] says of which APIs.
pub(crate) fn asked(frame: &RequestFrame) -> Result<Asked, String> {
    match frame.api_key {
        Some(ApiKey::Vote) => read(frame, election::vote_asked),
        Some(ApiKey::BeginQuorumEpoch) => read(frame, election::begin_asked),
        Some(ApiKey::EndQuorumEpoch) => read(frame, election::end_asked),
        Some(ApiKey::Fetch) => read(frame, log::fetch_asked),
        Some(ApiKey::FetchSnapshot) => read(frame, log::snapshot_asked),
        Some(ApiKey::AddRaftVoter) => read(frame, voters::add_asked),
        Some(ApiKey::RemoveRaftVoter) => read(frame, voters::remove_asked),
        Some(ApiKey::UpdateRaftVoter) => read(frame, voters::update_asked),
        _ => Err(format!("API {} is none of the quorum's", frame.api_code)),
    }
}

/// The APIs by which replicas speak to each other, by number.
pub(crate) const APIS: [ApiKey; 8] = [
    ApiKey::Fetch,
    ApiKey::Vote,
    ApiKey::BeginQuorumEpoch,
    ApiKey::EndQuorumEpoch,
    ApiKey::FetchSnapshot,
    ApiKey::AddRaftVoter,
    ApiKey::RemoveRaftVoter,
    ApiKey::UpdateRaftVoter,
];

fn read<R: Request>(frame: &RequestFrame, asked: fn(&R, i16) -> Asked) -> Result<Asked, String> {
    let request = frame.body().map_err(|error| {
        let (key, version) = (R::API_KEY, frame.version);
        format!("{key} version {version}: {error}")
    });
    Ok(asked(&request?, frame.version))
}

/// The response to a request of [`asked`], its length first: what the replica says, or the code
/// that refuses the whole. `listener` is the one that the request came by, and whose endpoint of
/// the leader is told. What the log or a snapshot holds stands in `reply` already.
///
/// # Errors
/// If the version of the request cannot carry it, which is a fault of this node.
pub(crate) fn answered(
    frame: &RequestFrame,
    listener: &str,
    reply: &Result<Reply, ErrorCode>,
) -> Result<Bytes, EncodeError> {
    match frame.api_key {
        Some(ApiKey::Vote) => write(frame, &election::vote_answered(listener, reply)),
        Some(ApiKey::BeginQuorumEpoch) => write(frame, &election::begin_answered(listener, reply)),
        Some(ApiKey::EndQuorumEpoch) => write(frame, &election::end_answered(listener, reply)),
        Some(ApiKey::Fetch) => write(frame, &log::fetch_answered(listener, reply)),
        Some(ApiKey::FetchSnapshot) => write(frame, &log::snapshot_answered(listener, reply)),
        Some(ApiKey::AddRaftVoter) => write(frame, &voters::add_answered(reply)),
        Some(ApiKey::RemoveRaftVoter) => write(frame, &voters::remove_answered(reply)),
        Some(ApiKey::UpdateRaftVoter) => write(frame, &voters::update_answered(listener, reply)),
        _ => unreachable!("only what was asked is answered"),
    }
}

/// One API's response, so that [`write()`] knows which.
struct Response<R: Request>(R::Response);

fn write<R: Request>(frame: &RequestFrame, response: &Response<R>) -> Result<Bytes, EncodeError> {
    let encoded = encode_response::<R>(frame.correlation_id, frame.version, &response.0)?;
    Ok(encoded.into_bytes())
}

/// A request of the replica, as a node is asked it.
pub(crate) fn question(request: &raft::Request) -> PeerRequest {
    use raft::RequestBody::{
        AddVoter, ApiVersions, BeginQuorumEpoch, EndQuorumEpoch, Fetch, FetchSnapshot, RemoveVoter,
        UpdateVoter, Vote,
    };
    let cluster_id = request.cluster_id.as_deref();
    match &request.body {
        Vote(vote) => PeerRequest::new(election::vote(cluster_id, vote)),
        BeginQuorumEpoch { epoch, leader, endpoints, voter } => {
            PeerRequest::new(election::begin(cluster_id, *epoch, *leader, endpoints, *voter))
        }
        EndQuorumEpoch { epoch, leader, endpoints, successors } => {
            PeerRequest::new(election::end(cluster_id, *epoch, *leader, endpoints, successors))
        }
        Fetch(fetch) => PeerRequest::new(log::fetch(cluster_id, fetch)),
        FetchSnapshot { epoch, replica, id, position, bytes_max } => {
            let part = (*id, *position, *bytes_max);
            PeerRequest::new(log::fetch_snapshot(cluster_id, *epoch, *replica, part))
        }
        AddVoter { voter, endpoints, ack_when_committed } => {
            PeerRequest::new(voters::add(cluster_id, *voter, endpoints, *ack_when_committed))
        }
        RemoveVoter { voter } => PeerRequest::new(voters::remove(cluster_id, *voter)),
        UpdateVoter { epoch, voter } => PeerRequest::new(voters::update(cluster_id, *epoch, voter)),
        ApiVersions => PeerRequest::new(voters::api_versions()),
    }
}

/// What a node has answered to a [`question`]. Endpoints come without the names of their listeners:
/// they are those of `listener`. An error is a sentence on why the answer is none.
pub(crate) fn reply(answer: &PeerResponse, listener: &Arc<str>) -> Result<Reply, String> {
    match answer.api_key {
        ApiKey::Vote => take::<VoteRequest>(answer, |it| election::vote_reply(&it, listener)),
        ApiKey::BeginQuorumEpoch => {
            take::<BeginQuorumEpochRequest>(answer, |it| election::begin_reply(&it, listener))
        }
        ApiKey::EndQuorumEpoch => {
            take::<EndQuorumEpochRequest>(answer, |it| election::end_reply(&it, listener))
        }
        ApiKey::Fetch => take::<FetchRequest>(answer, |it| log::fetch_reply(it, listener)),
        ApiKey::FetchSnapshot => {
            take::<FetchSnapshotRequest>(answer, |it| log::snapshot_reply(it, listener))
        }
        ApiKey::AddRaftVoter => take::<AddRaftVoterRequest>(answer, |it| voters::add_reply(&it)),
        ApiKey::RemoveRaftVoter => {
            take::<RemoveRaftVoterRequest>(answer, |it| voters::remove_reply(&it))
        }
        ApiKey::UpdateRaftVoter => {
            take::<UpdateRaftVoterRequest>(answer, |it| voters::update_reply(&it, listener))
        }
        ApiKey::ApiVersions => {
            take::<ApiVersionsRequest>(answer, |it| voters::api_versions_reply(&it))
        }
        key => Err(format!("no replica was asked {key}")),
    }
}

fn take<R: Request>(
    answer: &PeerResponse,
    reply: impl FnOnce(R::Response) -> Reply,
) -> Result<Reply, String> {
    answer.decode::<R>().map(reply).map_err(|error| error.to_string())
}

/// The codes of refusals, in both directions.
const CODES: [(Refusal, ErrorCode); 14] = [
    (Refusal::InconsistentClusterId, ErrorCode::INCONSISTENT_CLUSTER_ID),
    (Refusal::InvalidRequest, ErrorCode::INVALID_REQUEST),
    (Refusal::FencedLeaderEpoch, ErrorCode::FENCED_LEADER_EPOCH),
    (Refusal::UnknownLeaderEpoch, ErrorCode::UNKNOWN_LEADER_EPOCH),
    (Refusal::NotLeaderOrFollower, ErrorCode::NOT_LEADER_OR_FOLLOWER),
    (Refusal::InvalidVoterKey, ErrorCode::INVALID_VOTER_KEY),
    (Refusal::BrokerNotAvailable, ErrorCode::BROKER_NOT_AVAILABLE),
    (Refusal::SnapshotNotFound, ErrorCode::SNAPSHOT_NOT_FOUND),
    (Refusal::PositionOutOfRange, ErrorCode::POSITION_OUT_OF_RANGE),
    (Refusal::RequestTimedOut, ErrorCode::REQUEST_TIMED_OUT),
    (Refusal::UnsupportedVersion, ErrorCode::UNSUPPORTED_VERSION),
    (Refusal::DuplicateVoter, ErrorCode::DUPLICATE_VOTER),
    (Refusal::VoterNotFound, ErrorCode::VOTER_NOT_FOUND),
    (Refusal::InvalidUpdateVersion, ErrorCode::INVALID_UPDATE_VERSION),
];

/// Why `kraft.version` does not become `level`.
pub(crate) fn not_raised(level: i16, refusal: Refusal) -> ApiError {
    if refusal != Refusal::InvalidUpdateVersion {
        return ApiError::plain(code_of(refusal));
    }
    let message = format!(
        "Invalid upgrade of kraft.version to KRAFT_VERSION_{level} because not all of the voters \
         support it"
    );
    ApiError::new(ErrorCode::INVALID_UPDATE_VERSION, message)
}

fn code_of(refusal: Refusal) -> ErrorCode {
    let known = CODES.iter().find(|(known, _)| *known == refusal);
    known.expect("every refusal has a code").1
}

/// The refusal that a code means; one that no replica gives means that it cannot answer.
fn refusal_of(code: ErrorCode) -> Option<Refusal> {
    if code == ErrorCode::NONE {
        return None;
    }
    let known = CODES.iter().find(|(_, known)| *known == code);
    Some(known.map_or(Refusal::BrokerNotAvailable, |(refusal, _)| *refusal))
}

/// What is common to most responses: the code of the whole, that of the partition, who leads, and
/// where that is.
#[derive(Clone, Debug)]
struct Said {
    top: ErrorCode,
    partition: Option<ErrorCode>,
    leader: i32,
    epoch: i32,
    host_port: Option<(Arc<str>, u16)>,
}

impl Said {
    /// As it is answered: only a foreign cluster is refused as a whole.
    fn of(reply: &Result<Reply, ErrorCode>, listener: &str) -> Self {
        let nobody = NodeId::NONE.0;
        let whole = |top| Self { top, partition: None, leader: nobody, epoch: -1, host_port: None };
        let Reply { known, body } = match reply {
            Ok(reply) => reply,
            Err(code) => return whole(*code),
        };
        let code = body.as_ref().map_or_else(|refusal| code_of(*refusal), |_| ErrorCode::NONE);
        if code == ErrorCode::INCONSISTENT_CLUSTER_ID {
            return whole(code);
        }
        let named = |endpoint: &&VoterEndpoint| *endpoint.listener == *listener;
        let endpoint = known.endpoints.iter().find(named);
        Self {
            top: ErrorCode::NONE,
            partition: Some(code),
            leader: known.leader.map_or(nobody, |leader| leader.0),
            epoch: known.epoch.0,
            host_port: endpoint.map(|endpoint| (Arc::clone(&endpoint.host), endpoint.port)),
        }
    }

    /// As it is read: the code of the whole, of the partition its code with the leader and the
    /// epoch, where there is one, and where the leader is.
    fn read(
        top: ErrorCode,
        partition: Option<(ErrorCode, i32, i32)>,
        host_port: Option<(Arc<str>, u16)>,
    ) -> Self {
        let (leader, epoch) =
            partition.map_or((NodeId::NONE.0, -1), |(_, leader, epoch)| (leader, epoch));
        Self { top, partition: partition.map(|(code, ..)| code), leader, epoch, host_port }
    }

    /// As a replica takes it; `body` is what the response holds where nothing is refused.
    fn into_reply(
        self,
        listener: &Arc<str>,
        body: impl FnOnce() -> Result<raft::ReplyBody, Refusal>,
    ) -> Reply {
        let endpoint = self.host_port.map(|(host, port)| VoterEndpoint {
            listener: Arc::clone(listener),
            host,
            port,
        });
        let leader = NodeId(self.leader);
        let known = Known {
            epoch: base::LeaderEpoch(self.epoch),
            leader: (leader != NodeId::NONE).then_some(leader),
            endpoints: endpoint.into_iter().collect(),
        };
        let code = if self.top == ErrorCode::NONE { self.partition } else { Some(self.top) };
        let refusal = refusal_of(code.unwrap_or(ErrorCode::INVALID_REQUEST));
        Reply { known, body: refusal.map_or_else(body, Err) }
    }
}
