//! AddOffsetsToTxn: adds a group's partition of the offsets topic to a transaction.

use acl::Operation::{Read, Write};
use acl::Resource::{Group, TransactionalId};
use base::{PartitionIndex, TopicPartition};
use broker_replicas::topics::OFFSETS_TOPIC;
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::fan_out::send_one;
use network::descriptor;
use protocol::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, RequestFrame};
use txn::{AddPartitions, Producer, TransactionVersion};

use crate::transactions::{fencing_error, route};

const PRODUCER_FENCED_FIRST_VERSION: i16 = 2;

pub(crate) const API: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        AddOffsetsToTxnRequest, Coordinator, Group, [Write on TransactionalId, Read on Group]
    ),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: AddOffsetsToTxnRequest = frame.body()?;
    exchange.access().check(Write, TransactionalId, &request.transactional_id)?;
    exchange.access().check(Read, Group, &request.group_id)?;
    let partitions = match exchange.cx.partition_count(OFFSETS_TOPIC) {
        // The client's next FindCoordinator creates the topic.
        0 => exchange.config().simple.offsets_topic_num_partitions,
        count => count,
    };
    let partition = PartitionIndex(group::coordinator_partition(&request.group_id, partitions));
    let add = AddPartitions {
        transactional_id: request.transactional_id.clone(),
        producer: Producer::new(request.producer_id, request.producer_epoch),
        partitions: vec![TopicPartition { topic: OFFSETS_TOPIC.into(), partition }],
        verify_only: false,
        client_version: TransactionVersion::V0,
    };
    let route = route(exchange, &request.transactional_id, add);
    send_one(exchange, route, |exchange, codes| {
        let version = exchange.request().version;
        let error_code = fencing_error(codes[0], version, PRODUCER_FENCED_FIRST_VERSION);
        let response = AddOffsetsToTxnResponse { error_code, ..Default::default() };
        exchange.respond::<AddOffsetsToTxnRequest>(response);
    });
    Ok(())
}
