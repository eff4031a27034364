//! The transactional ids of one partition: their latest state and their committed state.

use base::{SortedMap, SortedSet};
use coordinator::{Position, Uncommitted};
use protocol::describe_transactions_response::{self as describe, TopicData};
use protocol::{ErrorCode, Str, list_transactions_response as list, static_str};
use telemetry::{OpenTransaction, Transactions};

use crate::filter::ListFilter;
use crate::message::describe_error;
use crate::transaction::Transaction;

/// Open transactions that the report of one shard lists.
const REPORTED_MAX: usize = 20;

/// When an open transaction began, and its id.
pub(crate) type OpenKey = (i64, Str);
/// Precedes every open transaction.
pub(crate) static FIRST_OPEN: OpenKey = (i64::MIN, static_str(""));

/// Producer requests are decided on the latest state. Admin requests read the committed state.
#[derive(Debug, Default)]
pub(crate) struct Store {
    latest: SortedMap<Str, Transaction>,
    uncommitted: Uncommitted<Str, Transaction>,
    /// The open transactions of `latest`, by [`Transaction::unfinished_since_ms`].
    open: SortedSet<OpenKey>,
}

impl Store {
    pub(crate) fn get(&self, id: &Str) -> Option<&Transaction> {
        self.latest.get(id)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.latest.is_empty()
    }

    /// The ids from `from` on, in ascending order.
    pub(crate) fn ids_from(&self, from: &Str) -> impl Iterator<Item = &Str> {
        self.latest.range::<Str, _>(from..).map(|(id, _)| id)
    }

    /// The ongoing and prepared transactions from `from` on, oldest first.
    pub(crate) fn open_from(&self, from: &OpenKey) -> impl Iterator<Item = &OpenKey> {
        self.open.range(from..)
    }

    /// A copy of `id` that does not keep the request's receive buffer alive.
    pub(crate) fn detach(&self, id: &Str) -> Str {
        self.latest.get_key_value(id).map_or_else(|| Str::from(&**id), |(key, _)| key.clone())
    }

    /// Sets or removes an id irrevocably, and returns its previous state.
    pub(crate) fn replace(&mut self, id: Str, next: Option<Transaction>) -> Option<Transaction> {
        let since_ms = next.as_ref().and_then(Transaction::unfinished_since_ms);
        let previous = match next {
            Some(next) => self.latest.insert(id.clone(), next),
            None => self.latest.remove(&id),
        };
        let previous_ms = previous.as_ref().and_then(Transaction::unfinished_since_ms);
        if previous_ms != since_ms {
            if let Some(ms) = previous_ms {
                let was_indexed = self.open.remove(&(ms, id.clone()));
                debug_assert!(was_indexed, "the timeout scan sees every open transaction");
            }
            self.open.extend(since_ms.map(|ms| (ms, id)));
        }
        previous
    }

    /// Applies the write that ends at `position`.
    pub(crate) fn apply(&mut self, position: Position, id: &Str, next: Option<Transaction>) {
        let previous = self.replace(id.clone(), next);
        self.uncommitted.record(position, id.clone(), previous);
    }

    pub(crate) fn commit(&mut self, position: Position) {
        self.uncommitted.commit(position);
    }

    /// Undoes the writes after `position`, and returns the ids that they changed.
    pub(crate) fn rollback(&mut self, position: Position) -> SortedSet<Str> {
        let mut ids = SortedSet::new();
        while let Some((id, previous)) = self.uncommitted.undo_after(position) {
            self.replace(id.clone(), previous);
            ids.insert(id);
        }
        ids
    }

    pub(crate) fn has_uncommitted(&self, id: &Str) -> bool {
        self.uncommitted.changed_from(id.clone()).next().is_some_and(|(first, _)| first == id)
    }

    /// Adds its counts to `report`, and keeps the oldest transactions of both.
    pub(crate) fn report(&self, report: &mut Transactions) {
        report.ids += self.latest.len() as u64;
        report.open += self.open.len() as u64;
        for (started_ms, id) in &self.open {
            let index = report.oldest.partition_point(|other| other.started_ms <= *started_ms);
            if index == REPORTED_MAX {
                break;
            }
            let transaction = &self.latest[id];
            let open = OpenTransaction {
                id: id.clone(),
                producer_id: transaction.producer.id,
                state: transaction.state.name(),
                started_ms: *started_ms,
                timeout_ms: transaction.timeout_ms,
                partitions: u32::try_from(transaction.partitions.len()).unwrap_or(u32::MAX),
            };
            report.oldest.truncate(REPORTED_MAX - 1);
            report.oldest.insert(index, open);
        }
    }

    pub(crate) fn describe(&self, id: &Str) -> describe::TransactionState {
        if id.is_empty() {
            return describe_error(id, ErrorCode::INVALID_REQUEST);
        }
        let Some(transaction) = self.uncommitted.committed(id, self.latest.get(id)) else {
            return describe_error(id, ErrorCode::TRANSACTIONAL_ID_NOT_FOUND);
        };
        let topic = |(topic, partitions)| TopicData { topic, partitions, ..Default::default() };
        describe::TransactionState {
            transactional_id: id.clone(),
            transaction_state: static_str(transaction.state.name()),
            transaction_timeout_ms: transaction.timeout_ms,
            transaction_start_time_ms: transaction.started_ms,
            producer_id: transaction.producer.id.0,
            producer_epoch: transaction.producer.epoch.0,
            topics: transaction.topics().map(topic).collect(),
            ..Default::default()
        }
    }

    /// Omits ids whose tombstone is not yet committed.
    pub(crate) fn list(&self, filter: &ListFilter, now_ms: i64) -> Vec<list::TransactionState> {
        let entry = |(id, latest): (&Str, &Transaction)| {
            let Transaction { state, producer, started_ms, .. } =
                *self.uncommitted.committed(id, Some(latest))?;
            let duration_ms = now_ms.saturating_sub(started_ms);
            filter.selects(id, state, producer.id, duration_ms).then(|| list::TransactionState {
                transactional_id: id.clone(),
                producer_id: producer.id.0,
                transaction_state: static_str(state.name()),
                ..Default::default()
            })
        };
        self.latest.iter().filter_map(entry).collect()
    }
}
