//! EndTxn: commits or aborts a transaction. The response does not wait for the markers.

use acl::Operation::Write;
use acl::Resource::TransactionalId;
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use network::descriptor;
use protocol::{EndTxnRequest, EndTxnResponse, ErrorCode, RequestFrame};
use txn::{EndTxn, Producer, Request, TransactionVersion};

use crate::transactions::{fencing_error, request_producer};

const PRODUCER_FENCED_FIRST_VERSION: i16 = 2;

pub(crate) const API: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(EndTxnRequest, Coordinator, Group, [Write on TransactionalId]),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: EndTxnRequest = frame.body()?;
    exchange.access().check(Write, TransactionalId, &request.transactional_id)?;
    let end = EndTxn {
        transactional_id: request.transactional_id.clone(),
        producer: Producer::new(request.producer_id, request.producer_epoch),
        commit: request.committed,
        client_version: TransactionVersion::of_end_txn(frame.version),
        unused_producer_id: None,
    };
    request_producer(exchange, request.transactional_id, Request::EndTxn(end), respond);
    Ok(())
}

fn respond(exchange: &mut Exchange<'_>, result: Result<Producer, ErrorCode>) {
    let (producer, code) = (result.unwrap_or(Producer::NONE), result.err().unwrap_or_default());
    exchange.respond::<EndTxnRequest>(EndTxnResponse {
        error_code: fencing_error(code, exchange.request().version, PRODUCER_FENCED_FIRST_VERSION),
        producer_id: producer.id.0,
        producer_epoch: producer.epoch.0,
        ..Default::default()
    });
}
