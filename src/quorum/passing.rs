//! What the data shards want of the active controller, wherever that is.
//!
//! Each question becomes the request that Kafka has for it. Where this node is the active
//! controller it is decided here; else it is sent there, and again until there is an answer or
//! [`REQUEST_TIMEOUT`] is over. What clients sent goes as it came, in an Envelope (KIP-590).

use std::net::{IpAddr, Ipv4Addr};

use api::Effects;
use base::{Now, ProducerId, Token, Uuid};
use bytes::{BufMut, Bytes, BytesMut};
use controller::{ApiError, Route};
use intercom::{Message, PartitionKey, ProducerIdBlock, QuorumReply, QuorumRequest};
use network::{PeerError, PeerResponse, ResponseError};
use protocol::assign_replicas_to_dirs_request::{DirectoryData, PartitionData, TopicData};
use protocol::{
    AllocateProducerIdsRequest, AlterPartitionRequest, AssignReplicasToDirsRequest,
    EnvelopeRequest, ErrorCode, Request, RequestFrame,
};

use crate::apis;
use crate::peers::{Errand, Line};
use crate::principal::anonymous;
use crate::queue::REQUEST_TIMEOUT;
use crate::refusals::refusal;
use crate::shard::{Asker, Quorum, Stage, Waiting};

/// What becomes of a question.
enum Outcome {
    Answered(QuorumReply),
    /// Whoever was asked is not the active controller, or not there.
    Again,
}

impl Quorum {
    /// Whether there is an active controller to ask.
    pub(crate) fn can_ask_active(&self) -> bool {
        match self.stage {
            Stage::Leading { .. } => self.leads() && !self.store.is_full(),
            Stage::Loading(_) | Stage::Closing | Stage::Over => false,
            _ => self.other_controller().is_some(),
        }
    }

    /// Asks the active controller, this node or another. What it says comes to `errands.rs`.
    pub(crate) fn ask_active<R: Request + std::fmt::Debug + 'static>(
        &mut self,
        now: Now,
        (errand, request): (Errand, R),
        effects: &mut Effects<Message>,
    ) {
        if !self.leads() {
            return self.ask_controller(now, (errand, request), REQUEST_TIMEOUT, effects);
        }
        let version = *R::VERSIONS.end();
        let frame = RequestFrame::of(0, None, version, &request);
        let frame = frame.expect("the newest version carries everything");
        let decided = apis::decide(self, now, Route::Direct, &frame);
        let from = Asker::Own { errand, api_key: R::API_KEY, version };
        let request = Box::new(QuorumRequest::Api(frame, Ipv4Addr::LOCALHOST.into()));
        self.accept(now, Waiting { since: now.mono, from, request }, decided);
    }

    /// Passes a question of a data shard on.
    pub(crate) fn pass_on(&mut self, now: Now, waiting: Waiting, effects: &mut Effects<Message>) {
        let request = waiting.request.clone();
        let question = self.queue.forward(waiting);
        let (broker_id, broker_epoch) = (self.node().0, self.broker.epoch.unwrap_or(-1));
        match *request {
            QuorumRequest::Api(frame, client) => {
                let request = EnvelopeRequest {
                    request_data: frame.to_bytes(),
                    request_principal: Some(anonymous()),
                    client_host_address: match client {
                        IpAddr::V4(address) => Bytes::copy_from_slice(&address.octets()),
                        IpAddr::V6(address) => Bytes::copy_from_slice(&address.octets()),
                    },
                    ..EnvelopeRequest::default()
                };
                self.ask_active(now, (question, request), effects);
            }
            QuorumRequest::AllocateProducerIds => {
                let request =
                    AllocateProducerIdsRequest { broker_id, broker_epoch, ..Default::default() };
                self.ask_active(now, (question, request), effects);
            }
            QuorumRequest::AlterPartition(request) => {
                let request = AlterPartitionRequest { broker_id, broker_epoch, ..request };
                self.ask_active(now, (question, request), effects);
            }
            QuorumRequest::AssignDirectories(assigned) => {
                let request = AssignReplicasToDirsRequest {
                    broker_id,
                    broker_epoch,
                    directories: assigned.iter().map(assignment).collect(),
                    ..AssignReplicasToDirsRequest::default()
                };
                self.ask_active(now, (question, request), effects);
            }
            other => unreachable!("{other:?} is about the broker's life"),
        }
    }

    /// The active controller has answered what a data shard wants to know, or will not.
    pub(crate) fn passed_on(
        &mut self,
        now: Now,
        line: Line,
        token: Token,
        answer: Result<PeerResponse, PeerError>,
        effects: &mut Effects<Message>,
    ) {
        let Some(waiting) = self.queue.complete(line, token) else { return };
        match answer.map_or(Outcome::Again, |answer| outcome(&waiting.request, &answer)) {
            Outcome::Answered(reply) => self.reply(now, waiting.from, reply, effects),
            // The in-sync replicas may be others by then.
            Outcome::Again if matches!(*waiting.request, QuorumRequest::AlterPartition(_)) => {
                self.reply(now, waiting.from, unanswered(&waiting.request), effects);
            }
            Outcome::Again => self.queue.retry(now.mono, waiting),
        }
    }

    /// Answers the requests that have timed out or were cancelled with REQUEST_TIMED_OUT.
    pub(crate) fn expire_requests(&mut self, now: Now, effects: &mut Effects<Message>) {
        let Some((sweep, mut ended)) = self.queue.sweep(now.mono) else { return };
        for pending in std::mem::take(&mut self.pending) {
            // The node's own requests end with the commit or with the leadership.
            if sweep.ends(&pending.waiting) && !matches!(pending.waiting.from, Asker::Own { .. }) {
                ended.push(pending.waiting);
            } else {
                self.pending.push_back(pending);
            }
        }
        for waiting in ended {
            self.reply(now, waiting.from, unanswered(&waiting.request), effects);
        }
    }
}

fn assignment((key, directory): &(PartitionKey, Uuid)) -> DirectoryData {
    let PartitionKey { topic: topic_id, partition } = *key;
    let partition = PartitionData { partition_index: partition.0, ..PartitionData::default() };
    let topic = TopicData { topic_id, partitions: vec![partition], ..TopicData::default() };
    DirectoryData { id: *directory, topics: vec![topic], ..DirectoryData::default() }
}

/// What a data shard is told that has waited for too long.
fn unanswered(request: &QuorumRequest) -> QuorumReply {
    let error = ApiError::plain(ErrorCode::REQUEST_TIMED_OUT);
    match request {
        QuorumRequest::AllocateProducerIds => {
            QuorumReply::AllocateProducerIds(Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS))
        }
        QuorumRequest::AssignDirectories(_) => QuorumReply::AssignDirectories(false),
        QuorumRequest::AlterPartition(_) => {
            QuorumReply::AlterPartition(protocol::AlterPartitionResponse {
                error_code: error.code,
                ..Default::default()
            })
        }
        QuorumRequest::Api(frame, _) => QuorumReply::Api(refusal(frame, &error)),
        other => unreachable!("{other:?} is about the broker's life"),
    }
}

/// What an answer means for the data shard.
fn outcome(request: &QuorumRequest, answer: &PeerResponse) -> Outcome {
    read(request, answer).unwrap_or_else(|error| {
        tracing::warn!("the active controller is not understood: {error}");
        Outcome::Answered(unanswered(request))
    })
}

fn read(request: &QuorumRequest, answer: &PeerResponse) -> Result<Outcome, ResponseError> {
    let (code, reply) = match request {
        QuorumRequest::Api(..) => {
            let response = answer.decode::<EnvelopeRequest>()?;
            let reply = match response.response_data {
                Some(data) => Ok(with_length(&data)),
                None if response.error_code == ErrorCode::REQUEST_TIMED_OUT => {
                    return Ok(Outcome::Answered(unanswered(request)));
                }
                None => Err(format!("the controller says: {}", response.error_code.message())),
            };
            (response.error_code, QuorumReply::Api(reply))
        }
        QuorumRequest::AllocateProducerIds => {
            let response = answer.decode::<AllocateProducerIdsRequest>()?;
            let (code, length) = (response.error_code, response.producer_id_len);
            let first = ProducerId(response.producer_id_start);
            let block = match code {
                ErrorCode::NONE => Ok(ProducerIdBlock { first, length }),
                code => Err(code),
            };
            (code, QuorumReply::AllocateProducerIds(block))
        }
        QuorumRequest::AlterPartition(_) => {
            let response = answer.decode::<AlterPartitionRequest>()?;
            (response.error_code, QuorumReply::AlterPartition(response))
        }
        _ => {
            let code = answer.decode::<AssignReplicasToDirsRequest>()?.error_code;
            (code, QuorumReply::AssignDirectories(code == ErrorCode::NONE))
        }
    };
    Ok(if code == ErrorCode::NOT_CONTROLLER { Outcome::Again } else { Outcome::Answered(reply) })
}

/// The response of an Envelope as it goes to the client.
fn with_length(response: &Bytes) -> Bytes {
    let mut frame = BytesMut::with_capacity(4 + response.len());
    frame.put_u32(u32::try_from(response.len()).expect("it came in a frame"));
    frame.put_slice(response);
    frame.freeze()
}
