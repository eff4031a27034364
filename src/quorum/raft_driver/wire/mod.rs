//! Converts between Kafka's raft RPCs and the messages of the `raft` crate.
//!
//! A [`Codec`] serves inbound requests; [`encode_request`] and [`decode_response`] serve outbound
//! ones.

/// Converts endpoints to a request's listeners.
macro_rules! listeners_of {
    ($module:ident::$type:ident, $endpoints:expr) => {
        $endpoints
            .iter()
            .map(|endpoint| $module::$type {
                name: (&*endpoint.listener).into(),
                host: (&*endpoint.host).into(),
                port: endpoint.port,
                ..$module::$type::default()
            })
            .collect()
    };
}

/// Converts a request's listeners to endpoints.
macro_rules! listeners_in {
    ($listeners:expr) => {
        $listeners
            .iter()
            .map(|listener| VoterEndpoint {
                listener: (&*listener.name).into(),
                host: (&*listener.host).into(),
                port: listener.port,
            })
            .collect()
    };
}

mod election;
mod log;
#[cfg(test)]
mod tests;
mod voters;

use std::sync::Arc;

use base::NodeId;
use controller::ApiError;
use network::{PeerRequest, PeerResponse};
use protocol::clocks::{ClockReport, ClockVerdict};
use protocol::{
    AddRaftVoterRequest, AddRaftVoterResponse, ApiKey, ApiVersionsRequest, BeginQuorumEpochRequest,
    EndQuorumEpochRequest, ErrorCode, FetchRequest, FetchSnapshotRequest, RemoveRaftVoterRequest,
    RemoveRaftVoterResponse, Request, RequestFrame, UpdateRaftVoterRequest, VoteRequest,
};
use raft::{LeaderInfo, Rejection, Reply, VoterEndpoint};

use crate::request::{ResponseFrame, decode, encode};

/// A request for raft, or the top-level error if it is not about the metadata partition.
pub(crate) type Decoded = Result<raft::Request, ErrorCode>;

/// Converts the inbound requests of one API, and their responses.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Codec {
    /// Fails if the frame is malformed.
    pub(crate) decode_request: fn(&RequestFrame) -> Result<Decoded, String>,
    pub(crate) encode_response: EncodeResponse,
}

/// Takes the request, the listener for the leader's endpoint, the reply with its payload, and the
/// verdict on the sender's clock.
type EncodeResponse =
    fn(&RequestFrame, &str, &Result<Reply, ErrorCode>, Option<ClockVerdict>) -> ResponseFrame;

/// `$first` is the first version whose response has the leader's endpoint.
macro_rules! codec {
    ($decode:path, $encode:path, $first:literal) => {
        Codec {
            decode_request: |frame| Ok($decode(&decode(frame)?, frame.version)),
            encode_response: |frame, listener, reply, clock| {
                let mut response = $encode((frame.version >= $first).then_some(listener), reply);
                if let Some(verdict) = clock {
                    verdict.write(&mut response.0.unknown_tags);
                }
                response.encode(frame)
            },
        }
    };
}

pub(crate) const VOTE: Codec = codec!(election::decode_vote, election::vote_response, 1);
pub(crate) const BEGIN_EPOCH: Codec = codec!(election::decode_begin, election::begin_response, 1);
pub(crate) const END_EPOCH: Codec = codec!(election::decode_end, election::end_response, 1);
pub(crate) const FETCH: Codec = codec!(log::decode_fetch, log::fetch_response, 16);
pub(crate) const FETCH_SNAPSHOT: Codec = codec!(log::decode_snapshot, log::snapshot_response, 1);
pub(crate) const ADD_VOTER: Codec = codec!(voters::decode_add, voters::add_response, 0);
pub(crate) const REMOVE_VOTER: Codec = codec!(voters::decode_remove, voters::remove_response, 0);
pub(crate) const UPDATE_VOTER: Codec = codec!(voters::decode_update, voters::update_response, 0);

/// A response, tagged with its API.
struct Response<R: Request>(R::Response);

impl<R: Request> Response<R> {
    fn encode(&self, request: &RequestFrame) -> ResponseFrame {
        encode::<R>(request, &self.0)
    }
}

/// Converts an outbound request. A Fetch carries `clock`.
pub(crate) fn encode_request(request: &raft::Request, clock: ClockReport) -> PeerRequest {
    use raft::RequestBody::{
        AddVoter, ApiVersions, BeginQuorumEpoch, Conflict, EndQuorumEpoch, Fetch, FetchSnapshot,
        RemoveVoter, UpdateVoter, Vote,
    };
    let cluster_id = request.cluster_id.as_deref();
    match &request.body {
        Vote(vote) => PeerRequest::new(election::vote(cluster_id, vote)),
        Conflict { voter } => PeerRequest::new(election::conflict(cluster_id, *voter)),
        BeginQuorumEpoch { epoch, leader, endpoints, voter } => {
            PeerRequest::new(election::begin(cluster_id, *epoch, *leader, endpoints, *voter))
        }
        EndQuorumEpoch { epoch, leader, endpoints, successors } => {
            PeerRequest::new(election::end(cluster_id, *epoch, *leader, endpoints, successors))
        }
        Fetch(fetch) => {
            let mut request = log::fetch(cluster_id, fetch);
            clock.write(&mut request.unknown_tags);
            PeerRequest::new(request)
        }
        FetchSnapshot { epoch, replica, id, position, bytes_max } => {
            let part = (*id, *position, *bytes_max);
            PeerRequest::new(log::fetch_snapshot(cluster_id, *epoch, *replica, part))
        }
        AddVoter { voter, endpoints, ack_when_committed } => {
            let mut request = voters::add(cluster_id, *voter, endpoints, *ack_when_committed);
            PeerRequest::negotiated(|leader| {
                // Version 0 always waits for the commit. If that needs this replica's next Fetch,
                // the request times out first, and the change commits afterwards.
                request.ack_when_committed |=
                    leader.highest_common(ApiKey::AddRaftVoter) == Some(0);
                Ok(request)
            })
        }
        RemoveVoter { voter } => PeerRequest::new(voters::remove(cluster_id, *voter)),
        UpdateVoter { epoch, voter } => PeerRequest::new(voters::update(cluster_id, *epoch, voter)),
        ApiVersions { voter } => PeerRequest::new(voters::api_versions(cluster_id, *voter)),
    }
}

/// Converts the response to an outbound request. Its endpoints belong to `listener`.
pub(crate) fn decode_response(
    response: &PeerResponse,
    listener: &Arc<str>,
) -> Result<Reply, String> {
    match response.api_key {
        ApiKey::Vote => convert::<VoteRequest>(response, |it| election::vote_reply(&it, listener)),
        ApiKey::BeginQuorumEpoch => {
            convert::<BeginQuorumEpochRequest>(response, |it| election::begin_reply(&it, listener))
        }
        ApiKey::EndQuorumEpoch => {
            convert::<EndQuorumEpochRequest>(response, |it| election::end_reply(&it, listener))
        }
        ApiKey::Fetch => convert::<FetchRequest>(response, |it| log::fetch_reply(it, listener)),
        ApiKey::FetchSnapshot => {
            convert::<FetchSnapshotRequest>(response, |it| log::snapshot_reply(it, listener))
        }
        ApiKey::AddRaftVoter => {
            convert::<AddRaftVoterRequest>(response, |it| voters::add_reply(&it))
        }
        ApiKey::RemoveRaftVoter => {
            convert::<RemoveRaftVoterRequest>(response, |it| voters::remove_reply(&it))
        }
        ApiKey::UpdateRaftVoter => {
            convert::<UpdateRaftVoterRequest>(response, |it| voters::update_reply(&it, listener))
        }
        ApiKey::ApiVersions => {
            convert::<ApiVersionsRequest>(response, |it| voters::api_versions_reply(&it))
        }
        key => Err(format!("{key} is not a raft API")),
    }
}

/// The verdict on the clocks, if this is a successful Fetch, which only the leader can serve.
pub(crate) fn decode_clock(response: &PeerResponse, reply: &Reply) -> Option<ClockVerdict> {
    let Ok(raft::ReplyBody::Fetch { .. }) = reply.body else { return None };
    Some(ClockVerdict::read(&response.decode::<FetchRequest>().ok()?.unknown_tags))
}

fn raft_request(cluster_id: Option<&str>, body: raft::RequestBody) -> Decoded {
    Ok(raft::Request { cluster_id: cluster_id.map(Into::into), body })
}

fn convert<R: Request>(
    response: &PeerResponse,
    reply: impl FnOnce(R::Response) -> Reply,
) -> Result<Reply, String> {
    response.decode::<R>().map(reply).map_err(|error| error.to_string())
}

/// Raft's errors and their error codes.
const CODES: [(Rejection, ErrorCode); 14] = [
    (Rejection::InconsistentClusterId, ErrorCode::INCONSISTENT_CLUSTER_ID),
    (Rejection::InvalidRequest, ErrorCode::INVALID_REQUEST),
    (Rejection::FencedLeaderEpoch, ErrorCode::FENCED_LEADER_EPOCH),
    (Rejection::UnknownLeaderEpoch, ErrorCode::UNKNOWN_LEADER_EPOCH),
    (Rejection::NotLeaderOrFollower, ErrorCode::NOT_LEADER_OR_FOLLOWER),
    (Rejection::InvalidVoterKey, ErrorCode::INVALID_VOTER_KEY),
    (Rejection::BrokerNotAvailable, ErrorCode::BROKER_NOT_AVAILABLE),
    (Rejection::SnapshotNotFound, ErrorCode::SNAPSHOT_NOT_FOUND),
    (Rejection::PositionOutOfRange, ErrorCode::POSITION_OUT_OF_RANGE),
    (Rejection::RequestTimedOut, ErrorCode::REQUEST_TIMED_OUT),
    (Rejection::UnsupportedVersion, ErrorCode::UNSUPPORTED_VERSION),
    (Rejection::DuplicateVoter, ErrorCode::DUPLICATE_VOTER),
    (Rejection::VoterNotFound, ErrorCode::VOTER_NOT_FOUND),
    (Rejection::InvalidUpdateVersion, ErrorCode::INVALID_UPDATE_VERSION),
];

/// The error for a rejected upgrade of `kraft.version` to `level`.
pub(crate) fn upgrade_error(level: i16, rejection: Rejection) -> ApiError {
    if rejection != Rejection::InvalidUpdateVersion {
        return ApiError::plain(code_of(rejection));
    }
    let message = format!("kraft.version {level} needs support from every voter.");
    ApiError::new(ErrorCode::INVALID_UPDATE_VERSION, message)
}

/// The response to an AddRaftVoter or a RemoveRaftVoter that the controller has refused.
pub(super) fn refuse_voter_change(frame: &RequestFrame, error: &ApiError) -> ResponseFrame {
    let (error_code, error_message) = (error.code, error.message.as_deref().map(Into::into));
    if frame.api_key == Some(ApiKey::AddRaftVoter) {
        let response = AddRaftVoterResponse { error_code, error_message, ..Default::default() };
        return encode::<AddRaftVoterRequest>(frame, &response);
    }
    let response = RemoveRaftVoterResponse { error_code, error_message, ..Default::default() };
    encode::<RemoveRaftVoterRequest>(frame, &response)
}

fn code_of(rejection: Rejection) -> ErrorCode {
    let entry = CODES.iter().find(|(it, _)| *it == rejection);
    entry.expect("every rejection has a code").1
}

/// Maps an error code to raft's error. An unexpected code means that the peer is unavailable.
fn rejection_of(code: ErrorCode) -> Option<Rejection> {
    if code == ErrorCode::NONE {
        return None;
    }
    let entry = CODES.iter().find(|(_, it)| *it == code);
    Some(entry.map_or(Rejection::BrokerNotAvailable, |(rejection, _)| *rejection))
}

/// The fields that most responses share: error codes, and the leader with its endpoint.
#[derive(Clone, Debug)]
struct Status {
    top: ErrorCode,
    partition: Option<ErrorCode>,
    leader: i32,
    epoch: i32,
    host_port: Option<(Arc<str>, u16)>,
}

impl Status {
    /// For an outbound response. Of raft's errors, only a wrong cluster id is top-level.
    fn of(reply: &Result<Reply, ErrorCode>, listener: Option<&str>) -> Self {
        let no_leader = NodeId::NONE.0;
        let top_level =
            |top| Self { top, partition: None, leader: no_leader, epoch: -1, host_port: None };
        let Reply { leader_info, body } = match reply {
            Ok(reply) => reply,
            Err(code) => return top_level(*code),
        };
        let code = body.as_ref().map_or_else(|rejection| code_of(*rejection), |_| ErrorCode::NONE);
        if code == ErrorCode::INCONSISTENT_CLUSTER_ID {
            return top_level(code);
        }
        let named = |endpoint: &&VoterEndpoint| Some(&*endpoint.listener) == listener;
        let endpoint = leader_info.endpoints.iter().find(named);
        Self {
            top: ErrorCode::NONE,
            partition: Some(code),
            leader: leader_info.leader.map_or(no_leader, |leader| leader.0),
            epoch: leader_info.epoch.0,
            host_port: endpoint.map(|endpoint| (Arc::clone(&endpoint.host), endpoint.port)),
        }
    }

    /// From an inbound response. `partition` is its error code, leader and epoch.
    fn read(
        top: ErrorCode,
        partition: Option<(ErrorCode, i32, i32)>,
        host_port: Option<(Arc<str>, u16)>,
    ) -> Self {
        let (leader, epoch) =
            partition.map_or((NodeId::NONE.0, -1), |(_, leader, epoch)| (leader, epoch));
        Self { top, partition: partition.map(|(code, ..)| code), leader, epoch, host_port }
    }

    /// Builds raft's reply. `body` is called only if there is no error.
    fn into_reply(
        self,
        listener: &Arc<str>,
        body: impl FnOnce() -> Result<raft::ReplyBody, Rejection>,
    ) -> Reply {
        let endpoint = self.host_port.map(|(host, port)| VoterEndpoint {
            listener: Arc::clone(listener),
            host,
            port,
        });
        let leader = NodeId(self.leader);
        let leader_info = LeaderInfo {
            epoch: base::LeaderEpoch(self.epoch),
            leader: (leader != NodeId::NONE).then_some(leader),
            endpoints: endpoint.into_iter().collect(),
        };
        let code = if self.top == ErrorCode::NONE { self.partition } else { Some(self.top) };
        let rejection = rejection_of(code.unwrap_or(ErrorCode::INVALID_REQUEST));
        Reply { leader_info, body: rejection.map_or_else(body, Err) }
    }
}
