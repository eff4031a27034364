//! The transactions of a coordinator.

use client::{Client, Error, ErrorKind, Result, succeeded};
use cluster_state::Transaction;
use protocol::{DescribeTransactionsRequest, ErrorCode, ListTransactionsRequest, Str};

use crate::logs::partition_ids;

const OPEN_STATES: [&str; 4] = ["Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence"];
const TRANSACTIONS_PER_REQUEST: usize = 500;

/// Describes the transactional ids that a broker coordinates, or only those with an open
/// transaction.
pub fn list_transactions(client: &mut Client, only_open: bool) -> Result<Vec<Transaction>> {
    let state_filters = if only_open { OPEN_STATES.map(Str::from).into() } else { Vec::new() };
    let response = client.call(&ListTransactionsRequest { state_filters, ..Default::default() })?;
    succeeded("ListTransactions", response.error_code)?;
    let mut transactions = Vec::new();
    for batch in response.transaction_states.chunks(TRANSACTIONS_PER_REQUEST) {
        let ids = batch.iter().map(|it| it.transactional_id.clone()).collect();
        for result in describe(client, ids)? {
            // Since the listing, a transaction may have ended or its id expired.
            match result {
                Ok(it) if only_open && !OPEN_STATES.contains(&&*it.state) => {}
                Err(it) if it.kind() == ErrorKind::Kafka(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND) => {
                }
                result => transactions.push(result?),
            }
        }
    }
    Ok(transactions)
}

/// Describes a transactional id on its coordinator.
pub fn describe_transaction(client: &mut Client, id: &str) -> Result<Transaction> {
    let omitted = || Err(Error::new(ErrorKind::Decode, "DescribeTransactions omits the id"));
    describe(client, vec![id.into()])?.pop().unwrap_or_else(omitted)
}

fn describe(client: &mut Client, transactional_ids: Vec<Str>) -> Result<Vec<Result<Transaction>>> {
    let request = DescribeTransactionsRequest { transactional_ids, ..Default::default() };
    let transactions = client.call(&request)?.transaction_states.into_iter().map(|it| {
        succeeded("DescribeTransactions", it.error_code).map(|()| Transaction {
            id: it.transactional_id.to_string(),
            state: it.transaction_state.to_string(),
            producer_id: it.producer_id,
            producer_epoch: it.producer_epoch,
            timeout_ms: it.transaction_timeout_ms,
            started_ms: Some(it.transaction_start_time_ms).filter(|time| *time >= 0),
            partitions: partition_ids(it.topics.iter().map(|it| (&it.topic, &it.partitions))),
        })
    });
    Ok(transactions.collect())
}
