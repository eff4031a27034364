//! AddPartitionsToTxn: one transaction from a client, or a batch of them from a partition leader.

use std::sync::Arc;

use ::metadata::Image;
use acl::Access;
use acl::CLUSTER_NAME;
use acl::Operation::{ClusterAction, Write};
use acl::Resource::{Cluster, Topic, TransactionalId};
use base::{PartitionIndex, TopicPartition};
use broker_replicas::topics::is_internal;
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::exchange::offload::compute;
use broker_shard::handlers::fan_out::fan_out;
use network::{Class, RequestError, descriptor};
use protocol::add_partitions_to_txn_request::AddPartitionsToTxnTransaction as Transaction;
use protocol::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use protocol::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ErrorCode, RequestFrame};
use txn::{AddPartitions, Producer, TransactionVersion};

use crate::transactions::{fencing_error, route};

const PRODUCER_FENCED_FIRST_VERSION: i16 = 2;
/// From this version on only brokers send the request (KIP-890).
const BATCHED_FIRST_VERSION: i16 = 4;

pub(crate) const API: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        AddPartitionsToTxnRequest, Coordinator, Group,
        [Write on TransactionalId, Write on Topic, ClusterAction on Cluster], error_response
    )
    .with_node_class(Class::Verification),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let version = frame.version;
    let request: AddPartitionsToTxnRequest = frame.body()?;
    let (operation, resource, name) = match version {
        BATCHED_FIRST_VERSION.. => (ClusterAction, Cluster, CLUSTER_NAME),
        _ => (Write, TransactionalId, &*request.v3_and_below_transactional_id),
    };
    exchange.access().check(operation, resource, name)?;
    let transactions = transactions_of(request, version);
    let view = exchange.cx.view.expect("there is an image before there are connections");
    let (image, elements) = (Arc::clone(&view.image), frame.decoded_elements());
    let check = move |access: Access<'_>| {
        let each = transactions.into_iter().map(|it| (checked(&image, access, &it, version), it));
        Vec::from_iter(each)
    };
    compute(exchange, elements, check, move |exchange, transactions| {
        let parts = transactions.into_iter().map(|(add, transaction)| {
            let route = add.and_then(|add| route(exchange, &transaction.transactional_id, add));
            (transaction, route)
        });
        let parts = Vec::from_iter(parts);
        fan_out(exchange, parts, move |exchange, outcomes| {
            // Added partitions have one result, so it also applies to those that were repeated.
            let build = move |_: Access<'_>| {
                let for_version =
                    |code| fencing_error(code, version, PRODUCER_FENCED_FIRST_VERSION);
                response(
                    version,
                    outcomes
                        .map(|(it, codes)| result(it, codes.into_iter().map(for_version).cycle())),
                )
            };
            compute(exchange, elements, build, |it, response| {
                it.respond::<AddPartitionsToTxnRequest>(response)
            });
        });
    });
    Ok(())
}

fn transactions_of(request: AddPartitionsToTxnRequest, version: i16) -> Vec<Transaction> {
    if version >= BATCHED_FIRST_VERSION {
        return request.transactions;
    }
    vec![Transaction {
        transactional_id: request.v3_and_below_transactional_id,
        producer_id: request.v3_and_below_producer_id,
        producer_epoch: request.v3_and_below_producer_epoch,
        topics: request.v3_and_below_topics,
        ..Default::default()
    }]
}

/// The request for a transaction's coordinator. One invalid partition fails all of its partitions.
fn checked(
    image: &Image,
    access: Access<'_>,
    transaction: &Transaction,
    version: i16,
) -> Result<AddPartitions, Vec<ErrorCode>> {
    let (mut partitions, mut errors) = (Vec::new(), Vec::new());
    for requested in &transaction.topics {
        let is_forbidden = version < BATCHED_FIRST_VERSION
            && (is_internal(&requested.name) || !access.allows(Write, Topic, &requested.name));
        let topic = image.topic_by_name(&requested.name);
        for partition in requested.partitions.iter().copied().map(PartitionIndex) {
            errors.push(match topic.filter(|topic| topic.partition(partition).is_some()) {
                _ if is_forbidden => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
                None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                Some(topic) => {
                    partitions.push(TopicPartition { topic: Arc::clone(&topic.name), partition });
                    ErrorCode::OPERATION_NOT_ATTEMPTED
                }
            });
        }
    }
    if partitions.len() < errors.len() {
        return Err(errors);
    }
    if !transaction.verify_only {
        partitions = txn::sorted(partitions).into();
    }
    Ok(AddPartitions {
        transactional_id: transaction.transactional_id.clone(),
        producer: Producer::new(transaction.producer_id, transaction.producer_epoch),
        partitions,
        verify_only: transaction.verify_only,
        client_version: TransactionVersion::of_add_partitions(version),
    })
}

/// `codes` has one entry for each partition of the transaction, in request order.
fn result(
    transaction: Transaction,
    mut codes: impl Iterator<Item = ErrorCode>,
) -> AddPartitionsToTxnResult {
    let topics = transaction.topics.into_iter().map(|topic| {
        let rows = topic.partitions.into_iter().zip(&mut codes);
        let rows = rows.map(|(partition_index, code)| AddPartitionsToTxnPartitionResult {
            partition_index,
            partition_error_code: code,
            ..Default::default()
        });
        AddPartitionsToTxnTopicResult {
            name: topic.name,
            results_by_partition: rows.collect(),
            ..Default::default()
        }
    });
    AddPartitionsToTxnResult {
        transactional_id: transaction.transactional_id,
        topic_results: topics.collect(),
        ..Default::default()
    }
}

fn response(
    version: i16,
    results: impl Iterator<Item = AddPartitionsToTxnResult>,
) -> AddPartitionsToTxnResponse {
    let mut response = AddPartitionsToTxnResponse::default();
    if version >= BATCHED_FIRST_VERSION {
        response.results_by_transaction = results.collect();
    } else {
        response.results_by_topic_v3_and_below = results.flat_map(|it| it.topic_results).collect();
    }
    response
}

fn error_response(
    request: AddPartitionsToTxnRequest,
    error: &RequestError,
) -> AddPartitionsToTxnResponse {
    if error.version >= BATCHED_FIRST_VERSION {
        return AddPartitionsToTxnResponse { error_code: error.code, ..Default::default() };
    }
    let transactions = transactions_of(request, error.version).into_iter();
    let results = transactions.map(|it| result(it, std::iter::repeat(error.code)));
    response(error.version, results)
}
