//! What the transaction APIs share: routing to the coordinator and producer id allocation.

use base::{Duration, Instant, PartitionIndex, ProducerId, ShardId};
use broker_replicas::producer_ids::Allocation;
use broker_replicas::topics::TRANSACTIONS_TOPIC;
use broker_shard::handlers::exchange::{Continuation, Exchange};
use broker_shard::handlers::fan_out::send_one;
use protocol::{ErrorCode, Str};
use shard_messages::CoordinatorRequest;
use shard_messages::typed::{
    AllocateProducerIds, NoRequest, ProducerReply, ProducerRequest, ToQuorum, TypedRequest,
};
use txn::{Producer, Request};

/// How often a request looks for the block of producer ids that another has requested.
const BLOCK_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// After this time it requests a block itself.
const BLOCK_WAIT_MAX: Duration = Duration::from_secs(1);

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
    respond: impl FnOnce(&mut Exchange<'_>, Result<Producer, ErrorCode>) + 'static,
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

/// Takes an id from the node's block. Of the requests that find it empty, one gets a new block from
/// the controller.
pub(crate) fn allocate_producer_id(
    exchange: &mut Exchange<'_>,
    then: impl FnOnce(&mut Exchange<'_>, Result<ProducerId, ErrorCode>) + 'static,
) {
    let until = exchange.cx.now.mono + BLOCK_WAIT_MAX;
    Box::new(AwaitingId { then: Box::new(then), until }).on_timeout(exchange);
}

type TakeId = dyn FnOnce(&mut Exchange<'_>, Result<ProducerId, ErrorCode>);

struct AwaitingId {
    then: Box<TakeId>,
    until: Instant,
}

impl Continuation for AwaitingId {
    type Request = NoRequest;

    fn on_timeout(self: Box<Self>, exchange: &mut Exchange<'_>) {
        let (now, quorum) = (exchange.cx.now.mono, exchange.cx.setup.quorum);
        match exchange.cx.setup.shared.producer_ids.take(now) {
            Allocation::Id(id) => (self.then)(exchange, Ok(id)),
            Allocation::Wait if now < self.until => {
                exchange.set_timer(now + BLOCK_POLL_INTERVAL);
                exchange.wait(self);
            }
            Allocation::Wait | Allocation::Request => {
                exchange.send_and_wait(quorum, ToQuorum(AllocateProducerIds), |exchange, block| {
                    let ids = &exchange.cx.setup.shared.producer_ids;
                    let id = block.ok().and_then(|block| ids.refill(block.first, block.length));
                    (self.then)(exchange, id.ok_or(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS));
                });
            }
        }
    }
}

/// Clients before `first_version` of an API do not know PRODUCER_FENCED (KIP-588).
pub(crate) fn fencing_error(code: ErrorCode, version: i16, first_version: i16) -> ErrorCode {
    match code {
        ErrorCode::PRODUCER_FENCED if version < first_version => ErrorCode::INVALID_PRODUCER_EPOCH,
        code => code,
    }
}
