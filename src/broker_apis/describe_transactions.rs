//! DescribeTransactions: the coordinator's state of transactional ids (KIP-664).

use acl::Operation::Describe;
use acl::Resource::{Topic, TransactionalId};
use broker_replicas::topics::TRANSACTIONS_TOPIC;
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::fan_out::fan_out;
use network::{RequestError, descriptor};
use protocol::describe_transactions_response::TransactionState;
use protocol::{DescribeTransactionsRequest, DescribeTransactionsResponse, RequestFrame, Str};

use crate::slices::{ENTRIES_PER_SLICE, Slices};
use crate::transactions::{error_reply, route_to};

pub(crate) const API: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        DescribeTransactionsRequest, Coordinator, Query,
        [Describe on TransactionalId, Describe on Topic], error_response
    )
    .with_large_response(),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: DescribeTransactionsRequest = frame.body()?;
    Slices::start(exchange, request.transactional_ids, ENTRIES_PER_SLICE, (), describe_slice);
    Ok(())
}

fn describe_slice(exchange: &mut Exchange<'_>, ids: Vec<Str>, rest: Box<Slices<Str, ()>>) {
    let (allowed, denied): (Vec<_>, Vec<_>) =
        ids.into_iter().partition(|id| exchange.access().allows(Describe, TransactionalId, id));
    let partitions = exchange.cx.partition_count(TRANSACTIONS_TOPIC).max(1);
    let parts: Vec<_> = group::by_partition(&allowed, partitions)
        .into_iter()
        .map(|(index, ids)| ((), route_to(exchange, index, ids)))
        .chain([((), Err(error_reply(denied, TransactionalId.error())))])
        .collect();
    fan_out(exchange, parts, |exchange, outcomes| {
        let (mut response, access) =
            (response(outcomes.map(|((), it)| it)), exchange.access().quiet());
        for state in &mut response.transaction_states {
            state.topics.retain(|it| access.allows(Describe, Topic, &it.topic));
        }
        rest.respond::<DescribeTransactionsRequest>(exchange, response);
    });
}

fn response(
    parts: impl IntoIterator<Item = Vec<TransactionState>>,
) -> DescribeTransactionsResponse {
    let states = parts.into_iter().flatten();
    DescribeTransactionsResponse { transaction_states: states.collect(), ..Default::default() }
}

fn error_response(
    request: DescribeTransactionsRequest,
    error: &RequestError,
) -> DescribeTransactionsResponse {
    response([error_reply(request.transactional_ids, error.code)])
}
