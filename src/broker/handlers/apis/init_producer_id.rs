//! InitProducerId: a new id for an idempotent producer, from the shard's block of ids.

use base::ProducerId;
use intercom::{QuorumReply, QuorumRequest};
use network::{RequestError, descriptor};
use protocol::{
    DecodeError, ErrorCode, InitProducerIdRequest, InitProducerIdResponse, RequestFrame,
};

use super::Api;
use crate::handlers::exchange::Exchange;
use crate::producer_ids::ProducerIds;

pub(super) const API: Api = Api {
    descriptor: descriptor!(
        InitProducerIdRequest, Local, Group,
        [IdempotentWrite on Cluster, Write on TransactionalId], error_response
    ),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let request: InitProducerIdRequest = frame.body()?;
    if request.transactional_id.as_ref().is_some_and(|id| id.is_empty()) {
        refuse(exchange, ErrorCode::INVALID_REQUEST);
        return Ok(());
    }
    if request.transactional_id.is_some() {
        // There is no transaction coordinator yet; the code is one that no client tries again.
        exchange.warn("a client asks for transactions: there are none yet");
        refuse(exchange, ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
        return Ok(());
    }
    // Without a transactional id a new id is given whatever the producer was before
    // (`TransactionCoordinator.handleInitProducerId`).
    match exchange.caches.producer_ids.take() {
        Some(id) => respond(exchange, id),
        None => exchange.send_to_quorum(QuorumRequest::AllocateProducerIds, allocated),
    }
    Ok(())
}

/// A new block has come. Several calls may have asked for one: each takes of its own, and the last
/// block is kept.
fn allocated(exchange: &mut Exchange<'_>, reply: QuorumReply) {
    let QuorumReply::AllocateProducerIds(block) = reply else {
        unreachable!("a request for producer ids was unexpected {reply:?}")
    };
    let Ok(block) = block else {
        return refuse(exchange, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
    };
    let next = block.first.0;
    let mut ids = ProducerIds::of_block(next, block.length);
    let id = ids.take().expect("a block has ids");
    exchange.caches.producer_ids = ids;
    respond(exchange, id);
}

fn respond(exchange: &mut Exchange<'_>, id: ProducerId) {
    let response =
        InitProducerIdResponse { producer_id: id.0, producer_epoch: 0, ..Default::default() };
    exchange.respond::<InitProducerIdRequest>(&response);
}

fn refuse(exchange: &mut Exchange<'_>, error_code: ErrorCode) {
    let response = InitProducerIdResponse {
        error_code,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    exchange.respond::<InitProducerIdRequest>(&response);
}

fn error_response(_: InitProducerIdRequest, error: &RequestError) -> InitProducerIdResponse {
    InitProducerIdResponse {
        error_code: error.code,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    }
}
