//! InitProducerId: a new id for an idempotent producer, or a new session of a transactional id.

use acl::Operation::{IdempotentWrite, Write};
use acl::Resource::{Cluster, Topic, TransactionalId};
use acl::{Access, CLUSTER_NAME};
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::{self, Audit};
use broker_shard::handlers::exchange::Exchange;
use network::{Counter, descriptor};
use protocol::{ErrorCode, InitProducerIdRequest, InitProducerIdResponse, RequestFrame};
use txn::{InitProducerId, Producer, Request};

use crate::transactions::{allocate_producer_id, fencing_error, request_producer};

const PRODUCER_FENCED_FIRST_VERSION: i16 = 4;

pub(crate) const API: Api = Api {
    audit: Audit::Logged,
    descriptor: descriptor!(
        InitProducerIdRequest, Coordinator, Group,
        [IdempotentWrite on Cluster, Write on Topic, Write on TransactionalId],
        |_, error| response(error.version, Err(error.code))
    ),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: InitProducerIdRequest = frame.body()?;
    if let Err(code) = authorize(exchange.access(), request.transactional_id.as_deref()) {
        respond(exchange, Err(code));
        return Ok(());
    }
    match request.transactional_id {
        // An idempotent producer always gets a new id, whichever it had before.
        None => allocate_producer_id(exchange, |exchange, id| {
            respond(exchange, id.map(|id| Producer::new(id.0, 0)));
        }),
        Some(id) if id.is_empty() => respond(exchange, Err(ErrorCode::INVALID_REQUEST)),
        // Two-phase commit (KIP-939) exists only in a version that is not advertised.
        Some(_) if request.enable2_pc || request.keep_prepared_txn => {
            respond(exchange, Err(ErrorCode::UNSUPPORTED_VERSION));
        }
        Some(id) => {
            let init = InitProducerId {
                transactional_id: id.clone(),
                timeout_ms: request.transaction_timeout_ms,
                producer: Producer::new(request.producer_id, request.producer_epoch),
                unused_producer_id: None,
            };
            let is_new = request.producer_id < 0;
            request_producer(
                exchange,
                id.clone(),
                Request::InitProducerId(init),
                move |exchange, result| {
                    if is_new && has_fenced(result) && audit::is_notable(exchange, &*id) {
                        audit::log_possible(exchange, [format!("fence the producer of {id}")]);
                    }
                    respond(exchange, result);
                },
            );
        }
    }
    Ok(())
}

/// Whether the id had a producer before. Some applications use a new id for each transaction.
fn has_fenced(result: Result<Producer, ErrorCode>) -> bool {
    result.map_or_else(|code| code == ErrorCode::CONCURRENT_TRANSACTIONS, |it| it.epoch.0 > 0)
}

fn authorize(access: Access<'_>, transactional_id: Option<&str>) -> Result<(), ErrorCode> {
    match transactional_id {
        Some(id) => access.check(Write, TransactionalId, id),
        None if access.allows_any(Write, Topic) => Ok(()),
        None => access.check(IdempotentWrite, Cluster, CLUSTER_NAME),
    }
}

fn respond(exchange: &mut Exchange<'_>, result: Result<Producer, ErrorCode>) {
    // A known transactional id keeps its producer id, with a higher epoch.
    if result.is_ok_and(|it| it.epoch.0 == 0)
        && let Some(counts) = exchange.client_counts()
    {
        counts[Counter::ProducerIds] += 1;
    }
    exchange.respond::<InitProducerIdRequest>(response(exchange.request().version, result));
}

fn response(version: i16, result: Result<Producer, ErrorCode>) -> InitProducerIdResponse {
    let (producer, code) = (result.unwrap_or(Producer::NONE), result.err().unwrap_or_default());
    InitProducerIdResponse {
        error_code: fencing_error(code, version, PRODUCER_FENCED_FIRST_VERSION),
        producer_id: producer.id.0,
        producer_epoch: producer.epoch.0,
        ..Default::default()
    }
}
