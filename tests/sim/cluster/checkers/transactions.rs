//! Transactions are atomic, durable and isolated, and processing is exactly-once.
//!
//! The ledger has every transaction and record that a client planned. Reads are checked as they
//! happen. After the last producer has gone, an audit reads everything again for [`Ledger::check`].
//! A commit without a successful response may have either outcome.

use std::collections::BTreeMap;

use crate::cluster::actors::Partition;
use crate::violation::{Violation, ensure};

pub(crate) const INPUT: &str = "input";
pub(crate) const OUTPUT: &str = "output";

pub(crate) type TransactionId = usize;
/// Also the record's value.
pub(crate) type RecordId = usize;

/// A producer id and epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Identity {
    pub(crate) id: i64,
    pub(crate) epoch: i16,
}

impl Identity {
    pub(crate) const NONE: Self = Self { id: -1, epoch: -1 };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Open, aborted, abandoned, or fenced before its commit was sent.
    Uncommitted,
    CommitSent,
    /// The commit was acknowledged, or a consumer has seen one of its records.
    Committed,
}

#[derive(Debug)]
struct Transaction {
    application: usize,
    identity: Identity,
    state: State,
    records: Vec<RecordId>,
    /// The input partition and offset that it commits.
    consumed: Option<(i32, i64)>,
}

#[derive(Debug)]
struct Record {
    transaction: TransactionId,
    partition: Partition,
    /// The input record that it is a copy of.
    source: Option<RecordId>,
    offset: Option<i64>,
    /// Whether a consumer skipped the record as aborted.
    was_skipped: bool,
    is_in_audit: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// Per application, the latest identity from InitProducerId.
    identities: Vec<Identity>,
    transactions: Vec<Transaction>,
    records: Vec<Record>,
    /// By input partition.
    audited_offsets: BTreeMap<i32, i64>,
}

impl Ledger {
    pub(crate) fn add_application(&mut self) -> usize {
        self.identities.push(Identity::NONE);
        self.identities.len() - 1
    }

    pub(crate) fn on_initialized(&mut self, application: usize, identity: Identity) {
        self.identities[application] = identity.max(self.identities[application]);
    }

    pub(crate) fn begin(
        &mut self,
        application: usize,
        identity: Identity,
        consumed: Option<(i32, i64)>,
    ) -> TransactionId {
        let (state, records) = (State::Uncommitted, Vec::new());
        self.transactions.push(Transaction { application, identity, state, records, consumed });
        self.transactions.len() - 1
    }

    pub(crate) fn add_record(
        &mut self,
        transaction: TransactionId,
        partition: Partition,
        source: Option<RecordId>,
    ) -> RecordId {
        self.transactions[transaction].records.push(self.records.len());
        self.records.push(Record {
            transaction,
            partition,
            source,
            offset: None,
            was_skipped: false,
            is_in_audit: false,
        });
        self.records.len() - 1
    }

    /// Whether a later instance of the transaction's application has been initialised.
    pub(crate) fn is_fenced(&self, id: TransactionId) -> bool {
        let transaction = &self.transactions[id];
        transaction.identity < self.identities[transaction.application]
    }

    pub(crate) fn on_commit_sent(&mut self, id: TransactionId) {
        if self.transactions[id].state == State::Uncommitted && !self.is_fenced(id) {
            self.transactions[id].state = State::CommitSent;
        }
    }

    pub(crate) fn on_committed(&mut self, id: TransactionId) -> Result<(), Violation> {
        self.mark_committed(id, "zombie commit")
    }

    /// A record was acknowledged or read at this offset.
    pub(crate) fn on_stored(
        &mut self,
        id: RecordId,
        partition: Partition,
        offset: i64,
    ) -> Result<(), Violation> {
        let record =
            self.records.get_mut(id).ok_or_else(|| Violation(format!("unknown record {id}")))?;
        ensure(
            (record.partition, *record.offset.get_or_insert(offset)) == (partition, offset),
            || format!("duplicate or moved record at offset {offset} of {partition:?}: {record:?}"),
        )
    }

    /// A `read_committed` consumer has returned a record.
    pub(crate) fn on_read(
        &mut self,
        id: RecordId,
        partition: Partition,
        offset: i64,
    ) -> Result<(), Violation> {
        self.on_stored(id, partition, offset)?;
        let result = self.mark_committed(self.records[id].transaction, "aborted read");
        result.map_err(|it| Violation(format!("{it}, at offset {offset} of {partition:?}")))
    }

    /// A `read_committed` consumer has dropped a record as aborted.
    pub(crate) fn on_skipped(&mut self, id: RecordId) {
        self.records[id].was_skipped = true;
    }

    pub(crate) fn on_audited(&mut self, records: &[RecordId]) {
        records.iter().for_each(|id| self.records[*id].is_in_audit = true);
    }

    pub(crate) fn on_audited_offset(&mut self, input: i32, offset: i64) {
        self.audited_offsets.insert(input, offset);
    }

    /// The highest offset of an input partition that is known to be committed.
    pub(crate) fn committed_offset(&self, input: i32) -> i64 {
        let offsets = self.committed(0).filter_map(|transaction| transaction.consumed);
        offsets.filter(|(index, _)| *index == input).map(|(_, offset)| offset).max().unwrap_or(0)
    }

    /// The offset after the last record that is known to be stored.
    pub(crate) fn end_offset(&self, partition: Partition) -> i64 {
        let records = self.records.iter().filter(|record| record.partition == partition);
        records.filter_map(|record| record.offset).max().map_or(0, |last| last + 1)
    }

    pub(crate) fn begun_count(&self) -> usize {
        self.transactions.len()
    }

    pub(crate) fn committed_count(&self) -> usize {
        self.committed(0).count()
    }

    /// Whether every application has committed a transaction from `first` on.
    pub(crate) fn have_all_committed(&self, first: TransactionId) -> bool {
        (0..self.identities.len()).all(|id| self.committed(first).any(|it| it.application == id))
    }

    /// Checks a stable offset. `floor` is [`Ledger::committed_offset`] when it was requested.
    pub(crate) fn check_offset(
        &self,
        input: i32,
        offset: i64,
        floor: i64,
    ) -> Result<(), Violation> {
        ensure(offset >= floor, || {
            format!("stale offset: {offset} of input {input}, after {floor} was committed")
        })?;
        let mut candidates = self.transactions.iter().filter(|it| it.state != State::Uncommitted);
        ensure(offset == 0 || candidates.any(|it| it.consumed == Some((input, offset))), || {
            format!("aborted offset: {offset} of input {input} was never committed")
        })
    }

    /// Checks the completed audit.
    pub(crate) fn check(&self) -> Result<(), Violation> {
        self.committed(0).try_for_each(|transaction| self.check_commit(transaction))?;
        for (input, offset) in &self.audited_offsets {
            let expected = self.committed_offset(*input);
            ensure(*offset == expected, || {
                format!("offset not atomic: input {input} is at {offset}, its output at {expected}")
            })?;
        }
        let mut copies = vec![0; self.records.len()];
        let visible = self.records.iter().filter(|record| record.is_in_audit);
        visible.filter_map(|record| record.source).for_each(|source| copies[source] += 1);
        for (record, copies) in self.records.iter().zip(copies) {
            let (topic, index) = record.partition;
            let is_consumed = topic == INPUT
                && record.is_in_audit
                && record.offset < self.audited_offsets.get(&index).copied();
            ensure(copies == u32::from(is_consumed), || {
                format!("not exactly once: the output has {copies} copies of {record:?}")
            })?;
        }
        Ok(())
    }

    fn check_commit(&self, transaction: &Transaction) -> Result<(), Violation> {
        let records = || transaction.records.iter().map(|id| &self.records[*id]);
        ensure(records().any(|it| it.is_in_audit), || format!("lost commit: {transaction:?}"))?;
        let mut last_offsets = BTreeMap::new();
        for record in records() {
            ensure(record.is_in_audit && !record.was_skipped, || {
                format!("torn commit: {transaction:?} lacks {record:?}")
            })?;
            let previous = last_offsets.insert(record.partition, record.offset).flatten();
            ensure(previous < record.offset, || format!("reordered: {record:?}"))?;
        }
        Ok(())
    }

    fn committed(&self, first: TransactionId) -> impl Iterator<Item = &Transaction> {
        self.transactions[first..].iter().filter(|it| it.state == State::Committed)
    }

    fn mark_committed(&mut self, id: TransactionId, rule: &str) -> Result<(), Violation> {
        let transaction = &mut self.transactions[id];
        ensure(transaction.state != State::Uncommitted, || format!("{rule}: {transaction:?}"))?;
        transaction.state = State::Committed;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Identity = Identity { id: 0, epoch: 0 };

    /// Transaction 0 has committed input records 0 and 1. Transaction 1 is open and has copied
    /// `sources` to records 2 and 3.
    fn ledger(sources: [RecordId; 2]) -> Ledger {
        let mut ledger = Ledger::default();
        let application = ledger.add_application();
        ledger.begin(application, FIRST, None);
        ledger.on_commit_sent(0);
        for offset in 0..2 {
            let record = ledger.add_record(0, (INPUT, 0), None);
            ledger.on_read(record, (INPUT, 0), offset).unwrap();
        }
        ledger.on_audited(&[0, 1]);
        ledger.begin(application, FIRST, Some((0, 2)));
        for source in sources {
            ledger.add_record(1, (OUTPUT, 0), Some(source));
        }
        ledger
    }

    fn rule(result: Result<(), Violation>) -> String {
        result.map_or_else(|it| it.0.split(':').next().unwrap().to_owned(), |()| "ok".to_owned())
    }

    #[test]
    fn the_audit_finds_each_anomaly() {
        for (sources, is_acknowledged, output, offset, expected) in [
            ([0, 1], true, &[2, 3][..], 2, "ok"),
            ([0, 1], false, &[2, 3], 2, "ok"),
            ([0, 1], false, &[], 0, "ok"),
            ([0, 1], true, &[], 0, "lost commit"),
            ([0, 1], false, &[2], 2, "torn commit"),
            ([0, 1], true, &[3, 2], 2, "reordered"),
            ([0, 1], false, &[], 2, "offset not atomic"),
            ([0, 1], false, &[2, 3], 0, "offset not atomic"),
            ([0, 0], true, &[2, 3], 2, "not exactly once"),
        ] {
            let mut ledger = ledger(sources);
            ledger.on_commit_sent(1);
            if is_acknowledged {
                ledger.on_committed(1).unwrap();
            }
            for (record, offset) in output.iter().zip(0..) {
                ledger.on_read(*record, (OUTPUT, 0), offset).unwrap();
            }
            ledger.on_audited(output);
            ledger.on_audited_offset(0, offset);
            assert_eq!(rule(ledger.check()), expected, "{ledger:?}");
        }
    }

    #[test]
    fn nothing_of_a_fenced_transaction_may_take_effect() {
        let mut ledger = ledger([0, 1]);
        ledger.on_initialized(0, Identity { epoch: 1, ..FIRST });
        ledger.on_commit_sent(1);
        assert_eq!(rule(ledger.on_committed(1)), "zombie commit");
        assert_eq!(rule(ledger.on_read(2, (OUTPUT, 0), 0)), "aborted read");
        assert_eq!(rule(ledger.check_offset(0, 2, 0)), "aborted offset");
    }
}
