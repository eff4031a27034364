//! What the transaction APIs share: routing to the coordinator and producer id allocation.

use base::{PartitionIndex, ProducerId, ShardId};
use broker::handlers::exchange::Exchange;
use broker::handlers::fan_out::send_one;
use broker::producer_ids::ProducerIds;
use broker_core::topics::TRANSACTIONS_TOPIC;
use intercom::CoordinatorRequest;
use intercom::typed::{
    AllocateProducerIds, ProducerReply, ProducerRequest, ToQuorum, TypedRequest,
};
use protocol::{ErrorCode, Str};
use txn::{Producer, Request};

pub(crate) type TransactionRoute<Q> =
    Result<(ShardId, CoordinatorRequest<Q>), <Q as TypedRequest<Request>>::Reply>;

/// Routes a request to the coordinator of a transactional id.
pub(crate) fn route<Q: TypedRequest<Request>>(
    exchange: &Exchange<'_>,
    id: &str,
    request: Q,
) -> TransactionRoute<Q> {
    let partitions = exchange.cx.partition_count(TRANSACTIONS_TOPIC).max(1);
    route_to(exchange, group::coordinator_partition(id, partitions), request)
}

/// Routes a request to the coordinator of a partition of the transaction log.
pub(crate) fn route_to<Q: TypedRequest<Request>>(
    exchange: &Exchange<'_>,
    index: i32,
    request: Q,
) -> TransactionRoute<Q> {
    match exchange.cx.locate(TRANSACTIONS_TOPIC, PartitionIndex(index)) {
        Ok((key, owner)) => Ok((owner, CoordinatorRequest { key, request })),
        Err(_) => Err(error_reply(request, ErrorCode::NOT_COORDINATOR)),
    }
}

pub(crate) fn error_reply<Q: TypedRequest<Request>>(request: Q, code: ErrorCode) -> Q::Reply {
    Q::unpack(request.pack().error_response(code))
}

/// Sends an InitProducerId or EndTxn. Resends it with a new producer id if the coordinator needs
/// one.
pub(crate) fn request_producer(
    exchange: &mut Exchange<'_>,
    id: Str,
    request: Request,
    respond: fn(&mut Exchange<'_>, Result<Producer, ErrorCode>),
) {
    let route = route(exchange, &id, ProducerRequest(request));
    send_one(exchange, route, move |exchange, reply| match reply {
        ProducerReply::Done(result) => respond(exchange, result),
        ProducerReply::NeedsProducerId(request) => {
            allocate_producer_id(exchange, move |exchange, result| match result {
                Ok(new) => request_producer(exchange, id, request.with_producer_id(new), respond),
                Err(code) => respond(exchange, Err(code)),
            });
        }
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
    let quorum = exchange.cx.setup.quorum;
    exchange.send_and_wait(quorum, ToQuorum(AllocateProducerIds), |exchange, block| {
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
