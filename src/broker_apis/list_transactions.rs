//! ListTransactions: the transactional ids that this broker coordinates (KIP-664).

use acl::Operation::Describe;
use acl::Resource::TransactionalId;
use broker_replicas::topics::TRANSACTIONS_TOPIC;
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::fan_out::fan_out;
use network::descriptor;
use protocol::{ErrorCode, ListTransactionsRequest, ListTransactionsResponse, RequestFrame};
use txn::ListFilter;

use crate::listing::respond_filtered;
use crate::transactions::route_to;

pub(crate) const API: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        ListTransactionsRequest, Coordinator, Query, [Describe on TransactionalId]
    )
    .with_large_response(),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: ListTransactionsRequest = frame.body()?;
    let filter = ListFilter::new(&request)?;
    let unknown_state_filters = txn::unknown_states(&request);
    let parts: Vec<_> = exchange
        .cx
        .led_partitions(TRANSACTIONS_TOPIC)
        .map(|index| ((), route_to(exchange, index.0, filter.clone())))
        .collect();
    fan_out(exchange, parts, |exchange, outcomes| {
        let mut response = ListTransactionsResponse { unknown_state_filters, ..Default::default() };
        for ((), outcome) in outcomes {
            match outcome {
                Ok(states) => response.transaction_states.extend(states),
                Err(_) => {
                    // The only code on which clients retry a listing.
                    let error_code = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
                    response = ListTransactionsResponse { error_code, ..Default::default() };
                    break;
                }
            }
        }
        let grants = exchange.access().grants();
        respond_filtered::<ListTransactionsRequest, _>(
            exchange,
            response,
            |it| &mut it.transaction_states,
            move |it| grants.allows(Describe, TransactionalId, &it.transactional_id),
        );
    });
    Ok(())
}
