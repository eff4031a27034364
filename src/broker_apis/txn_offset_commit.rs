//! TxnOffsetCommit. The group coordinator handles it as an offset commit with a transaction.

use acl::Access;
use acl::Operation::{Read, Write};
use acl::Resource::{Group, TransactionalId};
use base::{ProducerEpoch, ProducerId};
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::exchange::offload::{compute, free, is_large};
use group::OffsetTransaction;
use network::descriptor;
use protocol::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use protocol::{
    ErrorCode, OffsetCommitRequest, OffsetCommitResponse, RequestFrame, TxnOffsetCommitRequest,
    TxnOffsetCommitResponse,
};

use crate::group_routing::{error_reply, send_to_group};
use crate::offset_access::authorize_commit;

pub(crate) const API: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        TxnOffsetCommitRequest, Coordinator, Group,
        [Write on TransactionalId, Read on Group, Read on Topic],
        |request, error| {
            let (commit, _) = split(request);
            response(error.version, &error_reply(commit, error))
        }
    ),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: TxnOffsetCommitRequest = frame.body()?;
    exchange.access().check(Write, TransactionalId, &request.transactional_id)?;
    exchange.access().check(Read, Group, &request.group_id)?;
    let elements = frame.decoded_elements();
    compute(
        exchange,
        elements,
        |_| split(request),
        move |exchange, (commit, transaction)| {
            let group = commit.group_id.clone();
            authorize_commit(exchange, commit, elements, false, move |exchange, commit| {
                let finish = move |it: &mut Exchange<'_>, reply| respond(it, elements, reply);
                send_to_group(exchange, &group, (commit, transaction), finish);
            });
        },
    );
    Ok(())
}

fn respond(exchange: &mut Exchange<'_>, elements: usize, reply: OffsetCommitResponse) {
    let version = exchange.request().version;
    let build = move |_: Access<'_>| (response(version, &reply), reply);
    compute(exchange, elements, build, move |exchange, (response, reply)| {
        match is_large(exchange, elements) {
            true => free(exchange, elements, reply),
            false => exchange.cx.mail.spares.groups.commits.recycle(reply),
        }
        exchange.respond::<TxnOffsetCommitRequest>(response);
    });
}

fn split(request: TxnOffsetCommitRequest) -> (OffsetCommitRequest, Box<OffsetTransaction>) {
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|it| OffsetCommitRequestPartition {
            partition_index: it.partition_index,
            committed_offset: it.committed_offset,
            committed_leader_epoch: it.committed_leader_epoch,
            committed_metadata: it.committed_metadata,
            ..Default::default()
        });
        let (name, topic_id, partitions) = (topic.name, topic.topic_id, partitions.collect());
        OffsetCommitRequestTopic { name, topic_id, partitions, ..Default::default() }
    });
    let commit = OffsetCommitRequest {
        group_id: request.group_id,
        generation_id_or_member_epoch: request.generation_id_or_member_epoch,
        member_id: request.member_id,
        group_instance_id: request.group_instance_id,
        topics: topics.collect(),
        ..Default::default()
    };
    let transaction = OffsetTransaction {
        transactional_id: request.transactional_id,
        producer_id: ProducerId(request.producer_id),
        producer_epoch: ProducerEpoch(request.producer_epoch),
        // The coordinator's shard replaces this with the result of the verification.
        verification: Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
    };
    (commit, Box::new(transaction))
}

fn response(version: i16, commit: &OffsetCommitResponse) -> TxnOffsetCommitResponse {
    let topics = commit.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|it| TxnOffsetCommitResponsePartition {
            partition_index: it.partition_index,
            error_code: error_for_version(it.error_code, version),
            ..Default::default()
        });
        let (name, topic_id) = (topic.name.clone(), topic.topic_id);
        let partitions = partitions.collect();
        TxnOffsetCommitResponseTopic { name, topic_id, partitions, ..Default::default() }
    });
    TxnOffsetCommitResponse { topics: topics.collect(), ..Default::default() }
}

/// Replaces the codes that clients of this version do not expect.
fn error_for_version(error: ErrorCode, version: i16) -> ErrorCode {
    match (error, version) {
        (ErrorCode::PRODUCER_FENCED, _) => ErrorCode::INVALID_PRODUCER_EPOCH,
        (ErrorCode::TRANSACTION_ABORTABLE, ..4) => ErrorCode::INVALID_TXN_STATE,
        (ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, ..2) => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        _ => error,
    }
}
