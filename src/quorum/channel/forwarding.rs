//! Converts the data shards' requests to controller requests, and the responses back.
//!
//! A request is retried after a connection failure or NOT_CONTROLLER until the queue expires it.

use acl::Caller;
use base::{Instant, NodeId, ProducerId, Token, Uuid};
use network::{PeerError, PeerRequest, PeerResponse, ResponseError};
use protocol::assign_replicas_to_dirs_request::{DirectoryData, PartitionData, TopicData};
use protocol::{
    AllocateProducerIdsRequest, AlterPartitionRequest, AlterPartitionResponse,
    AssignReplicasToDirsRequest, CreateTopicsRequest, EnvelopeRequest, ErrorCode, Message as _,
    RequestFrame,
};
use shard_messages::{PartitionKey, ProducerIdBlock, QuorumReply, QuorumRequest};

use super::queue::RequestQueue;
use super::translation;
use crate::request::{ControllerRequest, PendingRequest, Requester, Traffic, encode};
use crate::{envelope, handlers};

/// Marks a request that was just popped from `queue` as in flight, and returns what to send.
pub(crate) fn start(
    queue: &mut RequestQueue,
    request: PendingRequest,
    broker: NodeId,
    broker_epoch: Option<i64>,
) -> ControllerRequest {
    let body = QuorumRequest::clone(&request.body);
    let purpose = queue.forward(request);
    let (broker_id, broker_epoch) = (broker.0, broker_epoch.unwrap_or(-1));
    match body {
        QuorumRequest::Api(frame, caller) => {
            let envelope = PeerRequest::negotiated(move |controller| {
                Ok(envelope::wrap_request(&translation::request(&frame, controller)?, &caller))
            });
            ControllerRequest::remote(purpose, envelope)
        }
        QuorumRequest::CreateOwnTopics(request) => ControllerRequest::new(purpose, request),
        QuorumRequest::AllocateProducerIds => ControllerRequest::new(
            purpose,
            AllocateProducerIdsRequest { broker_id, broker_epoch, ..Default::default() },
        ),
        QuorumRequest::AlterPartition(request) => ControllerRequest::new(
            purpose,
            AlterPartitionRequest { broker_id, broker_epoch, ..request },
        ),
        QuorumRequest::AssignDirectories(assignments) => {
            let request = AssignReplicasToDirsRequest {
                broker_id,
                broker_epoch,
                directories: assignments.iter().map(assignment).collect(),
                ..AssignReplicasToDirsRequest::default()
            };
            ControllerRequest::new(purpose, request)
        }
        other => base::unexpected(&other),
    }
}

/// Returns the reply for the data shard, unless the request has expired or will be retried.
pub(crate) fn finish(
    queue: &mut RequestQueue,
    now: Instant,
    traffic: Traffic,
    slot: Token,
    response: Result<PeerResponse, PeerError>,
) -> Option<(Requester, QuorumReply)> {
    let request = queue.complete(traffic, slot)?;
    if let (QuorumRequest::CreateOwnTopics(creation), Ok(response)) = (&*request.body, &response)
        && has_topic_error(response, ErrorCode::TOPIC_AUTHORIZATION_FAILED)
    {
        // The broker's principal lacks Create. A Corelane controller also accepts ClusterAction, as
        // the permission to send an Envelope for the node itself.
        let body = Box::new(QuorumRequest::Api(creation_frame(creation), Caller::node()));
        queue.push(PendingRequest { body, ..request });
        return None;
    }
    if let (Err(PeerError::Unsupported | PeerError::NotCarried), QuorumRequest::Api(frame, _)) =
        (&response, &*request.body)
    {
        let message = "The active controller runs an older release, which lacks this operation.";
        let response = handlers::error_response(frame, ErrorCode::UNSUPPORTED_VERSION, message);
        return Some((request.from, QuorumReply::Api(response)));
    }
    let reply = match response.map_or(Ok(None), |response| to_reply(&request.body, &response)) {
        Ok(Some(reply)) => reply,
        // The ISR may have changed by the time of a retry, so the partition's leader decides.
        Ok(None) if matches!(*request.body, QuorumRequest::AlterPartition(_)) => {
            timeout_reply(&request.body)
        }
        Ok(None) => {
            queue.retry(now, request);
            return None;
        }
        Err(error) => {
            tracing::warn!(%error, "invalid response from the active controller");
            timeout_reply(&request.body)
        }
    };
    Some((request.from, reply))
}

/// The reply to a request whose outcome is unknown.
pub(crate) fn timeout_reply(request: &QuorumRequest) -> QuorumReply {
    let error_code = ErrorCode::REQUEST_TIMED_OUT;
    match request {
        QuorumRequest::AllocateProducerIds => {
            QuorumReply::AllocateProducerIds(Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS))
        }
        QuorumRequest::AssignDirectories(_) => QuorumReply::AssignDirectories(false),
        QuorumRequest::AlterPartition(_) => {
            QuorumReply::AlterPartition(AlterPartitionResponse { error_code, ..Default::default() })
        }
        QuorumRequest::Api(frame, _) => {
            QuorumReply::Api(handlers::error_response(frame, error_code, error_code.message()))
        }
        QuorumRequest::CreateOwnTopics(_) => QuorumReply::Api(Err(error_code.message().to_owned())),
        other => base::unexpected(&other),
    }
}

fn creation_frame(request: &CreateTopicsRequest) -> RequestFrame {
    let frame = RequestFrame::of(0, None, *CreateTopicsRequest::VERSIONS.end(), request);
    frame.expect("the latest version has every field")
}

fn has_topic_error(response: &PeerResponse, code: ErrorCode) -> bool {
    let response = response.decode::<CreateTopicsRequest>();
    response.is_ok_and(|response| response.topics.iter().any(|topic| topic.error_code == code))
}

fn assignment((key, directory): &(PartitionKey, Uuid)) -> DirectoryData {
    let PartitionKey { topic: topic_id, partition } = *key;
    let partition = PartitionData { partition_index: partition.0, ..PartitionData::default() };
    let topic = TopicData { topic_id, partitions: vec![partition], ..TopicData::default() };
    DirectoryData { id: *directory, topics: vec![topic], ..DirectoryData::default() }
}

/// Returns `None` for NOT_CONTROLLER.
fn to_reply(
    request: &QuorumRequest,
    response: &PeerResponse,
) -> Result<Option<QuorumReply>, ResponseError> {
    let (code, reply) = match request {
        QuorumRequest::Api(frame, _) => {
            let controller = &response.peer_versions;
            let response = response.decode::<EnvelopeRequest>()?;
            let code = response.error_code;
            let reply = match response.response_data {
                Some(data) => {
                    let response = envelope::unwrap_response(&data);
                    QuorumReply::Api(translation::response(frame, controller, response))
                }
                None if code == ErrorCode::REQUEST_TIMED_OUT => timeout_reply(request),
                None => QuorumReply::Api(Err(format!("the controller rejected it: {code}"))),
            };
            (code, reply)
        }
        QuorumRequest::CreateOwnTopics(creation) => {
            let is_standby = has_topic_error(response, ErrorCode::NOT_CONTROLLER);
            let response = response.decode::<CreateTopicsRequest>()?;
            let encoded = encode::<CreateTopicsRequest>(&creation_frame(creation), &response);
            return Ok((!is_standby).then_some(QuorumReply::Api(encoded)));
        }
        QuorumRequest::AllocateProducerIds => {
            let response = response.decode::<AllocateProducerIdsRequest>()?;
            let (code, length) = (response.error_code, response.producer_id_len);
            let first = ProducerId(response.producer_id_start);
            let block = match code {
                ErrorCode::NONE => Ok(ProducerIdBlock { first, length }),
                code => Err(code),
            };
            (code, QuorumReply::AllocateProducerIds(block))
        }
        QuorumRequest::AlterPartition(_) => {
            let response = response.decode::<AlterPartitionRequest>()?;
            (response.error_code, QuorumReply::AlterPartition(response))
        }
        _ => {
            let code = response.decode::<AssignReplicasToDirsRequest>()?.error_code;
            (code, QuorumReply::AssignDirectories(code == ErrorCode::NONE))
        }
    };
    Ok((code != ErrorCode::NOT_CONTROLLER).then_some(reply))
}

#[cfg(test)]
mod tests {
    use protocol::create_topics_response::CreatableTopicResult;
    use protocol::{CreateTopicsResponse, EnvelopeResponse, UnregisterControllerRequest};

    use super::*;
    use crate::request::Purpose;
    use crate::testing::{api, at_ms, peer_response, pending, response_body};

    /// The reply after one attempt, or `None` if the request is queued again.
    fn attempt(
        body: QuorumRequest,
        response: Result<PeerResponse, PeerError>,
    ) -> Option<QuorumReply> {
        let mut queue = RequestQueue::new(io_api::Tuning::DEFAULT);
        let (purpose, _) = start(&mut queue, pending(body), NodeId(1), Some(7)).into_remote();
        let Purpose::Forwarded(traffic, slot) = purpose else { panic!("{purpose:?}") };
        let done = finish(&mut queue, at_ms(0), traffic, slot, response);
        assert_ne!(done.is_some(), queue.pop(at_ms(1_000)).is_some());
        done.map(|(_, reply)| reply)
    }

    #[test]
    fn a_request_that_the_controller_lacks_fails_at_once() {
        let request = api(&UnregisterControllerRequest::default());
        let reply = attempt(request, Err(PeerError::Unsupported));
        let Some(QuorumReply::Api(response)) = reply else { panic!("{reply:?}") };
        let response = response_body::<UnregisterControllerRequest>(response);
        assert_eq!(response.error_code, ErrorCode::UNSUPPORTED_VERSION);
    }

    #[test]
    fn client_requests_are_retried_after_a_failover_but_isr_changes_are_not() {
        let create = || api(&CreateTopicsRequest::default());
        let error = |error_code| {
            peer_response::<EnvelopeRequest>(&EnvelopeResponse { error_code, ..Default::default() })
        };
        assert!(attempt(create(), Err(PeerError::Disconnected)).is_none());
        assert!(attempt(create(), error(ErrorCode::NOT_CONTROLLER)).is_none());
        let invalid = attempt(create(), error(ErrorCode::INVALID_REQUEST));
        assert!(matches!(invalid, Some(QuorumReply::Api(Err(_)))), "{invalid:?}");
        let change = QuorumRequest::AlterPartition(Default::default());
        let reply = attempt(change, Err(PeerError::Disconnected));
        let Some(QuorumReply::AlterPartition(response)) = reply else { panic!("{reply:?}") };
        assert_eq!(response.error_code, ErrorCode::REQUEST_TIMED_OUT);
    }

    #[test]
    fn a_broker_creates_its_own_topics_directly_and_uses_an_envelope_only_if_denied() {
        let result = |error_code| {
            let topics = vec![CreatableTopicResult { error_code, ..Default::default() }];
            peer_response::<CreateTopicsRequest>(&CreateTopicsResponse {
                topics,
                ..Default::default()
            })
        };
        let own = || QuorumRequest::CreateOwnTopics(CreateTopicsRequest::default());
        assert!(matches!(attempt(own(), result(ErrorCode::NONE)), Some(QuorumReply::Api(Ok(_)))));
        assert!(attempt(own(), result(ErrorCode::NOT_CONTROLLER)).is_none());

        let mut queue = RequestQueue::new(io_api::Tuning::DEFAULT);
        let (purpose, sent) = start(&mut queue, pending(own()), NodeId(1), Some(7)).into_remote();
        assert_eq!(format!("{sent:?}"), "PeerRequest(CreateTopics)");
        let Purpose::Forwarded(traffic, slot) = purpose else { panic!("{purpose:?}") };
        let denied = result(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
        assert!(finish(&mut queue, at_ms(0), traffic, slot, denied).is_none());
        let second = queue.pop(at_ms(0)).expect("the request is requeued").body;
        assert!(matches!(*second, QuorumRequest::Api(_, caller) if caller == Caller::node()));
    }
}
