//! What the transaction APIs share: routing to the coordinator and producer id allocation.

use base::{PartitionIndex, ProducerId};
use broker::handlers::exchange::Exchange;
use broker::handlers::fan_out::{Route, fan_out};
use broker::producer_ids::ProducerIds;
use broker_core::topics::TRANSACTIONS_TOPIC;
use intercom::{CoordinatorRequest, QuorumReply, QuorumRequest};
use protocol::{ErrorCode, Str};
use txn::{Producer, Request, Response};

pub(crate) type TransactionRoute = Route<CoordinatorRequest<Request>>;

/// Routes a request to the coordinator of a transactional id.
pub(crate) fn route(exchange: &Exchange<'_>, id: &str, request: Request) -> TransactionRoute {
    let partitions = exchange.cx.partition_count(TRANSACTIONS_TOPIC).max(1);
    route_to(exchange, group::coordinator_partition(id, partitions), request)
}

/// Routes a request to the coordinator of a partition of the transaction log.
pub(crate) fn route_to(exchange: &Exchange<'_>, index: i32, request: Request) -> TransactionRoute {
    match exchange.cx.locate(TRANSACTIONS_TOPIC, PartitionIndex(index)) {
        Ok((key, owner)) => Ok((owner, CoordinatorRequest { key, request })),
        Err(_) => Err(request.error_response(ErrorCode::NOT_COORDINATOR)),
    }
}

/// Sends an InitProducerId or EndTxn. Resends it with a new producer id if the coordinator needs
/// one.
pub(crate) fn request_producer(
    exchange: &mut Exchange<'_>,
    id: Str,
    request: Request,
    respond: fn(&mut Exchange<'_>, Result<Producer, ErrorCode>),
) {
    let route = route(exchange, &id, request);
    fan_out(exchange, [(id, route)], move |exchange, mut outcomes| match outcomes.next() {
        Some((_, Response::Producer(result))) => respond(exchange, result),
        Some((id, Response::NeedsProducerId(request))) => {
            allocate_producer_id(exchange, move |exchange, result| match result {
                Ok(new) => request_producer(exchange, id, request.with_producer_id(new), respond),
                Err(code) => respond(exchange, Err(code)),
            });
        }
        other => base::unexpected(&other),
    });
}

/// Takes an id from the shard's block. Requests that find it empty each get a new block from the
/// controller, and the shard keeps the last one.
pub(crate) fn allocate_producer_id(
    exchange: &mut Exchange<'_>,
    then: impl FnOnce(&mut Exchange<'_>, Result<ProducerId, ErrorCode>) + 'static,
) {
    if let Some(id) = exchange.caches.producer_ids.take() {
        return then(exchange, Ok(id));
    }
    exchange.send_to_quorum(QuorumRequest::AllocateProducerIds, |exchange, reply| {
        let QuorumReply::AllocateProducerIds(block) = reply else { base::unexpected(&reply) };
        if let Ok(block) = block {
            exchange.caches.producer_ids = ProducerIds::of_block(block.first.0, block.length);
        }
        let id = exchange.caches.producer_ids.take();
        then(exchange, id.ok_or(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS));
    });
}

/// Clients before `first_version` of an API do not know PRODUCER_FENCED (KIP-588).
pub(crate) fn fencing_error(code: ErrorCode, version: i16, first_version: i16) -> ErrorCode {
    match code {
        ErrorCode::PRODUCER_FENCED if version < first_version => ErrorCode::INVALID_PRODUCER_EPOCH,
        code => code,
    }
}
