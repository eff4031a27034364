//! Raft requests from other nodes and from admin clients, between arrival and response.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Slab, Token};
use bytes::Bytes;
use config::BrokerConfig;
use controller::ApiError;
use io_api::Effects;
use protocol::clocks::ClockVerdict;
use protocol::{ErrorCode, RequestFrame};
use raft::{FetchContent, Rejection, Reply, ReplyBody, RequestId, SnapshotContent};
use shard_messages::Message;

use super::wire::{self, Codec};
use crate::envelope;
use crate::metadata_log::store::{Store, StoreReadError};
use crate::params::controller_listener;
use crate::request::{Requester, ResponseFrame};

/// The limit on requests in progress. Further ones get BROKER_NOT_AVAILABLE.
const IN_PROGRESS_MAX: usize = 1 << 12;
/// The most that a response carries, whatever was requested, unless one batch is larger. It is read
/// into memory, and must stay below [`network::RESPONSE_BYTES_MAX`].
const PAYLOAD_BYTES_MAX: u32 = 64 << 20;

/// An encoded request for raft.
#[derive(Debug)]
pub(crate) struct RaftRequest {
    pub(crate) codec: Codec,
    pub(crate) frame: RequestFrame,
    /// The Envelope around it, if a broker forwarded it.
    pub(crate) envelope: Option<Box<RequestFrame>>,
    /// The listener on which it arrived. The response names the leader's endpoint for it.
    pub(crate) listener: Option<Arc<str>>,
    /// For the response to a Fetch that reports its sender's clock.
    pub(crate) clock: Option<ClockVerdict>,
}

impl RaftRequest {
    pub(crate) fn new(codec: Codec, frame: RequestFrame) -> Self {
        Self { codec, frame, envelope: None, listener: None, clock: None }
    }
}

#[derive(Debug)]
struct Entry {
    from: Requester,
    request: RaftRequest,
    /// Raft's reply, while the store reads its payload.
    reply: Option<Reply>,
}

#[derive(Debug)]
pub(super) struct InboundRequests {
    listener: Arc<str>,
    in_progress: Slab<Entry>,
    /// Drained in the step that fills it.
    responses: VecDeque<(Requester, ResponseFrame)>,
}

impl InboundRequests {
    pub(super) fn new(config: &BrokerConfig) -> Self {
        Self {
            listener: controller_listener(config).into(),
            in_progress: Slab::new(IN_PROGRESS_MAX),
            responses: VecDeque::new(),
        }
    }

    /// Decodes a request for raft, or queues its error response.
    pub(super) fn admit(
        &mut self,
        from: Requester,
        request: RaftRequest,
        is_running: bool,
    ) -> Option<(RequestId, raft::Request)> {
        let decoded = (request.codec.decode_request)(&request.frame);
        let entry = Entry { from, request, reply: None };
        let unavailable = Err(ErrorCode::BROKER_NOT_AVAILABLE);
        match decoded {
            Err(message) => self.responses.push_back((from, Err(message))),
            Ok(Err(code)) => self.respond(entry, &Err(code)),
            Ok(Ok(_)) if !is_running => self.respond(entry, &unavailable),
            Ok(Ok(request)) => match self.in_progress.insert(entry) {
                Ok(token) => return Some((RequestId(token.to_bits()), request)),
                Err(entry) => self.respond(entry, &unavailable),
            },
        }
        None
    }

    /// Responds to an admitted request that raft has not seen.
    pub(super) fn refuse_voter_change(&mut self, id: RequestId, error: &ApiError) {
        let Some(entry) = self.in_progress.remove(Token::from_bits(id.0)) else { return };
        let response = wire::refuse_voter_change(&entry.request.frame, error);
        self.queue(entry, response);
    }

    /// Queues the response, or first reads its payload from the store.
    pub(super) fn on_reply(
        &mut self,
        id: RequestId,
        reply: Reply,
        store: &mut Store,
        effects: &mut Effects<Message>,
    ) {
        let token = Token::from_bits(id.0);
        let Some(entry) = self.in_progress.get_mut(token) else { return };
        match &reply.body {
            Ok(ReplyBody::Fetch {
                content: FetchContent::Range { from, up_to, bytes_max },
                ..
            }) => {
                let bytes_max = PAYLOAD_BYTES_MAX.min(*bytes_max);
                store.read_range(token, (*from, *up_to), bytes_max, effects);
                entry.reply = Some(reply);
            }
            Ok(ReplyBody::FetchSnapshot { id, position, content, .. }) => {
                let SnapshotContent::UpTo(requested) = content else {
                    unreachable!("raft does not read snapshots")
                };
                let bytes_max = PAYLOAD_BYTES_MAX.min(*requested);
                store.read_snapshot_chunk(token, (*id, *position), bytes_max, effects);
                entry.reply = Some(reply);
            }
            _ => {
                let entry = self.in_progress.remove(token).expect("found above");
                self.respond(entry, &Ok(reply));
            }
        }
    }

    /// Completes a response with its payload. An error means that the data no longer exists.
    pub(super) fn on_read(&mut self, token: Token, bytes: Result<Bytes, StoreReadError>) {
        let Some(mut entry) = self.in_progress.remove(token) else { return };
        let mut reply = entry.reply.take().expect("the reply started the read");
        match &mut reply.body {
            // After an empty response the follower fetches again.
            Ok(ReplyBody::Fetch { content, .. }) => {
                *content = FetchContent::Records(bytes.unwrap_or_default());
            }
            Ok(ReplyBody::FetchSnapshot { content, .. }) => match bytes {
                Ok(bytes) => *content = SnapshotContent::Bytes(bytes),
                Err(_) => reply.body = Err(Rejection::SnapshotNotFound),
            },
            other => base::unexpected(&other),
        }
        self.respond(entry, &Ok(reply));
    }

    /// Drops the requests of `from` and returns their ids.
    pub(super) fn cancel(&mut self, from: Requester) -> Vec<RequestId> {
        let matching = self.in_progress.iter().filter(|(_, entry)| entry.from == from);
        let ids: Vec<_> = matching.map(|(token, _)| RequestId(token.to_bits())).collect();
        for id in &ids {
            self.in_progress.remove(Token::from_bits(id.0));
        }
        ids
    }

    pub(super) fn next_response(&mut self) -> Option<(Requester, ResponseFrame)> {
        self.responses.pop_front()
    }

    fn respond(&mut self, entry: Entry, reply: &Result<Reply, ErrorCode>) {
        let RaftRequest { codec, frame, listener, clock, .. } = &entry.request;
        let listener = listener.as_ref().unwrap_or(&self.listener);
        let response = (codec.encode_response)(frame, listener, reply, *clock);
        self.queue(entry, response);
    }

    fn queue(&mut self, entry: Entry, mut response: ResponseFrame) {
        if let Some(envelope) = entry.request.envelope {
            response = response.and_then(|inner| envelope::wrap_response(&envelope, &inner));
        }
        self.responses.push_back((entry.from, response));
    }
}

#[cfg(test)]
mod tests {
    use base::NodeId;
    use protocol::{FetchRequest, RemoveRaftVoterRequest};
    use raft::{LeaderInfo, VoterEndpoint};

    use super::*;
    use crate::testing::{SHARD, config, frame, response_body};

    /// The error code if the request is not admitted.
    fn admit(inbound: &mut InboundRequests, is_running: bool) -> Option<ErrorCode> {
        let frame = frame(&RemoveRaftVoterRequest::default());
        let request = RaftRequest::new(wire::REMOVE_VOTER, frame);
        let admitted = inbound.admit(SHARD, request, is_running);
        let response = inbound.next_response();
        assert_ne!(admitted.is_some(), response.is_some());
        response.map(|(_, frame)| response_body::<RemoveRaftVoterRequest>(frame).error_code)
    }

    #[test]
    fn a_response_names_the_leaders_endpoint_for_the_listener_of_the_request() {
        let mut inbound = InboundRequests::new(&config());
        let endpoints = [(Arc::clone(&inbound.listener), 1), ("SECOND".into(), 2)]
            .map(|(listener, port)| VoterEndpoint { listener, host: "leader".into(), port });
        let leader_info = LeaderInfo {
            leader: Some(NodeId(2)),
            endpoints: endpoints.into(),
            ..LeaderInfo::default()
        };
        let reply = Ok(Reply { leader_info, body: Err(Rejection::NotLeaderOrFollower) });
        for (listener, port) in [(None, 1), (Some("SECOND".into()), 2)] {
            let frame = frame(&FetchRequest::default());
            let request = RaftRequest { listener, ..RaftRequest::new(wire::FETCH, frame) };
            inbound.respond(Entry { from: SHARD, request, reply: None }, &reply);
            let (_, response) = inbound.next_response().unwrap();
            assert_eq!(response_body::<FetchRequest>(response).node_endpoints[0].port, port);
        }
    }

    #[test]
    fn requests_are_rejected_while_loading_and_above_the_limit() {
        let mut inbound = InboundRequests::new(&config());
        assert_eq!(admit(&mut inbound, false), Some(ErrorCode::BROKER_NOT_AVAILABLE));
        (0..IN_PROGRESS_MAX).for_each(|_| assert_eq!(admit(&mut inbound, true), None));
        assert_eq!(admit(&mut inbound, true), Some(ErrorCode::BROKER_NOT_AVAILABLE));
        assert_eq!(inbound.cancel(SHARD).len(), IN_PROGRESS_MAX);
        assert_eq!(admit(&mut inbound, true), None);
    }
}
