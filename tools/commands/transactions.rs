//! The transactions of all coordinators.

use base::SortedMap;
use client::{Client, Result};
use cluster_state::Transaction;

use crate::report::Report;
use crate::session::Session;

/// Each transaction with its coordinator, by producer id.
pub(crate) type Transactions = SortedMap<i64, (i32, Transaction)>;

/// A broker that does not respond makes the report incomplete.
pub(crate) fn list(
    session: &mut Session,
    only_open: bool,
    report: &mut Report,
) -> Result<Transactions> {
    let mut all = Transactions::new();
    let query = |client: &mut Client| cluster_query::list_transactions(client, only_open);
    for (broker, listed) in session.on_coordinators("__transaction_state", &query)? {
        let listed = report.partial(listed).unwrap_or_default();
        all.extend(listed.into_iter().map(|it| (it.producer_id, (broker, it))));
    }
    Ok(all)
}
