//! Compares what a replica reports with its path through the model.

use std::collections::{BTreeMap, BTreeSet};

use protocol::describe_producers_response::ProducerState;
use protocol::fetch_response::AbortedTransaction;

use super::model::{BatchId, Content, Model, Record, Replica, Rules};
use crate::violation::{Violation, ensure};

/// How far beyond a response an aborted transaction may begin and still be listed, in bytes. Kafka
/// rounds the end of a response up to an index entry.
const ABORTED_SLACK_BYTES: u64 = 6_000;
/// A list of at most this many may reach further: a broker need not look up where a read ends.
const SHORT_LIST_MAX: usize = 20;

/// The offsets that a replica reports in a Fetch response.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Offsets {
    pub(super) start: i64,
    pub(super) stable: i64,
    pub(super) high_watermark: i64,
}

#[derive(Debug)]
struct Transaction {
    producer: i64,
    /// The base and end offsets of its batches.
    batches: Vec<(i64, i64)>,
    /// The offset of its marker, and whether that commits.
    marker: Option<(i64, bool)>,
}

impl Transaction {
    fn first(&self) -> i64 {
        self.batches[0].0
    }

    fn aborted_at(&self) -> Option<i64> {
        self.marker.filter(|(_, is_commit)| !is_commit).map(|(offset, _)| offset)
    }

    fn is_open_at(&self, end: i64) -> bool {
        self.first() < end && self.marker.is_none_or(|(offset, _)| offset >= end)
    }
}

#[derive(Debug)]
struct Item<'a> {
    index: usize,
    batch: &'a Content,
    transaction: Option<usize>,
}

#[derive(Debug)]
pub(super) struct View<'a> {
    model: &'a Model,
    replica: &'a Replica,
    rules: Rules<'a>,
    items: Vec<Item<'a>>,
    transactions: Vec<Transaction>,
    /// The offset of each key's latest record that is not aborted.
    latest: BTreeMap<u8, i64>,
}

impl<'a> View<'a> {
    pub(super) fn new(model: &'a Model, node: usize, rules: Rules<'a>) -> Self {
        let (mut items, mut transactions) = (Vec::new(), Vec::<Transaction>::new());
        let mut open = BTreeMap::<i64, usize>::new();
        for index in model.continued_path(node) {
            let batch = &model.entries[index].batch;
            let (producer, mut transaction) = (batch.producer(), None);
            if let Some(is_commit) = batch.is_commit {
                if let Some(ended) = open.remove(&producer) {
                    transactions[ended].marker = Some((batch.base(), is_commit));
                }
            } else if batch.header.is_transactional() {
                let own = *open.entry(producer).or_insert_with(|| {
                    transactions.push(Transaction { producer, batches: Vec::new(), marker: None });
                    transactions.len() - 1
                });
                transactions[own].batches.push((batch.base(), batch.end()));
                transaction = Some(own);
            }
            items.push(Item { index, batch, transaction });
        }
        let replica = &model.replicas[node];
        let mut view = Self { model, replica, rules, items, transactions, latest: BTreeMap::new() };
        let data = view.records(0, i64::MAX).filter(|(item, _)| view.is_live_data(item));
        view.latest = data.map(|(_, record)| (record.key, record.offset)).collect();
        view
    }

    /// Only DeleteRecords and retention advance the log start offset.
    pub(super) fn check_start(&self, start: i64) -> Result<(), Violation> {
        let kept = self.records(0, start).find(|(item, record)| {
            !self.model.is_deletable(item.index, record.offset, self.rules)
                && !self.is_compactable(item, record)
        });
        ensure(kept.is_none(), || {
            let offset = kept.map(|(_, record)| record.offset);
            format!("wrong log start: it is {start}, but nothing allows deleting {offset:?}")
        })
    }

    pub(super) fn check_stable_offset(&self, offsets: Offsets) -> Result<(), Violation> {
        let Offsets { start, stable, high_watermark } = offsets;
        let open = || self.transactions.iter().filter(|it| it.is_open_at(high_watermark));
        let bound = |first: Option<i64>| first.unwrap_or(i64::MAX).min(high_watermark).max(start);
        let lowest = bound(open().map(Transaction::first).min());
        // Recovery forgets a transaction that has its marker, even above the high watermark.
        let undecided = open().filter(|it| it.is_open_at(self.written_end()));
        let bases = undecided.flat_map(|it| &it.batches).filter(|(base, _)| *base >= start);
        let known =
            bases.filter_map(|(base, _)| self.item_at(*base)).filter(|it| self.was_seen(it));
        let highest = bound(known.map(|item| item.batch.base()).min());
        ensure((lowest..=highest).contains(&stable), || {
            format!("wrong last stable offset: {offsets:?}, expected {lowest} to {highest}")
        })
    }

    /// `batches` must be the log from `from` to `to`, except for what compaction may remove.
    pub(super) fn check_records(
        &self,
        (from, to): (i64, i64),
        batches: &[Content],
    ) -> Result<(), Violation> {
        let mut previous_end = from;
        for batch in batches {
            let original = self.item_at(batch.base()).map(|item| item.batch);
            let is_known = original.is_some_and(|original| batch.is_copy_of(original));
            ensure(is_known && batch.end() > previous_end, || {
                format!("wrong batch: {batch:?} after {previous_end} instead of {original:?}")
            })?;
            previous_end = batch.end();
        }
        let records = batches.iter().flat_map(|batch| &batch.records);
        self.check_present((from, to), &records.map(|record| record.offset).collect())
    }

    /// The `present` offsets include all from `from` to `to` that compaction must keep.
    pub(super) fn check_present(
        &self,
        (from, to): (i64, i64),
        present: &BTreeSet<i64>,
    ) -> Result<(), Violation> {
        let missing = self.records(from, to).find(|(item, record)| {
            !present.contains(&record.offset) && !self.is_compactable(item, record)
        });
        ensure(missing.is_none(), || {
            format!("missing record: {:?} in a read from {from}", missing.map(|(_, it)| it))
        })
    }

    /// A `read_committed` consumer must skip exactly the aborted batches, and the response must not
    /// list transactions that are far from its records.
    pub(super) fn check_aborted(
        &self,
        (from, to): (i64, i64),
        batches: &[Content],
        listed: &[AbortedTransaction],
    ) -> Result<(), Violation> {
        let mut pending: Vec<_> = listed.iter().collect();
        for batch in batches {
            let applies = |it: &&AbortedTransaction| {
                it.producer_id == batch.producer() && it.first_offset < batch.end()
            };
            if batch.is_commit == Some(false) {
                pending.retain(|it| !applies(it));
            } else if batch.id.is_some() && batch.header.is_transactional() {
                let is_aborted = self.item_at(batch.base()).is_some_and(|it| self.is_aborted(it));
                ensure(pending.iter().any(applies) == is_aborted, || {
                    let rule = if is_aborted { "aborted read" } else { "committed batch skipped" };
                    format!("{rule}: the batch at {} comes with {listed:?}", batch.base())
                })?;
            }
        }
        for entry in listed {
            let first = entry.first_offset;
            // A replay can join it to an earlier one that compaction has removed entirely.
            let may_be_early = self.rules.policy.expires_markers;
            let is_known = self.transactions.iter().any(|it| {
                it.producer == entry.producer_id
                    && (it.first() <= first || may_be_early)
                    && it.aborted_at().is_some_and(|marker| marker >= first.max(from))
            });
            let between = self.items.iter().filter(|it| (to..first).contains(&it.batch.base()));
            let is_near = listed.len() <= SHORT_LIST_MAX
                || self.rules.policy.was_compacted
                || between.map(|it| it.batch.bytes).sum::<u64>() <= ABORTED_SLACK_BYTES;
            ensure(is_known && is_near, || {
                format!("irrelevant aborted transaction: {entry:?} for offsets {from} to {to}")
            })?;
        }
        Ok(())
    }

    /// A lookup finds the first record at or after `timestamp`. `found` is −1 if there is none.
    pub(super) fn check_lookup(
        &self,
        timestamp: i64,
        found: i64,
        offsets: Offsets,
    ) -> Result<(), Violation> {
        let matching = |from, to| self.records(from, to).filter(|it| it.1.timestamp >= timestamp);
        let end = if found < 0 { offsets.high_watermark } else { found };
        let skipped = matching(offsets.start, end.min(offsets.high_watermark))
            .find(|(item, record)| !self.is_compactable(item, record));
        let is_match = found < 0 || matching(found, found + 1).next().is_some();
        ensure(is_match && skipped.is_none(), || {
            let skipped = skipped.map(|(_, record)| record);
            format!(
                "wrong timestamp lookup: {found} for {timestamp}, skipping {skipped:?}, {offsets:?}"
            )
        })
    }

    /// The producer state covers the log up to the high watermark. With `is_exact`, the log ends
    /// there. Otherwise the state may also cover later batches.
    pub(super) fn check_producers(
        &self,
        states: &[ProducerState],
        offsets: Offsets,
        is_exact: bool,
    ) -> Result<(), Violation> {
        let committed = self.items.iter().filter(|it| it.batch.end() <= offsets.high_watermark);
        let last: BTreeMap<i64, _> = committed.map(|it| (it.batch.producer(), it)).collect();
        for (&producer, item @ Item { batch, .. }) in last.range(0..) {
            // Compaction keeps a producer's last batch, but that may be truncated later.
            let is_kept = || {
                self.model.entries[item.index + 1..]
                    .iter()
                    .all(|it| it.batch.producer() != producer)
            };
            if batch.base() < offsets.start || !(self.was_seen(item) || is_exact && is_kept()) {
                continue;
            }
            let state = states.iter().find(|state| state.producer_id == producer);
            let begun = state.map(|it| it.current_txn_start_offset).filter(|offset| *offset >= 0);
            let is_right = if batch.header.is_control() {
                // Compaction can empty a marker, whose epoch a new replica then never learns.
                begun.is_none_or(|offset| offset > batch.base() && !is_exact)
            } else {
                let epoch = i32::from(batch.header.producer_epoch.0);
                let expected = Some((epoch, batch.header.last_sequence()));
                let actual = state.map(|it| (it.producer_epoch, it.last_sequence));
                let is_open = batch.header.is_transactional();
                match is_exact {
                    true => actual == expected && begun.is_some() == is_open,
                    // A later marker may have been emptied, and this batch removed.
                    false => actual >= expected || (is_open && self.rules.policy.was_compacted),
                }
            };
            ensure(is_right, || {
                format!("wrong producer state: {state:?} after {:?}, {offsets:?}", batch.header)
            })?;
        }
        Ok(())
    }

    /// No transaction is open, and the batches of acknowledged commits are committed.
    pub(super) fn check_outcomes(&self, committed: &BTreeSet<BatchId>) -> Result<(), Violation> {
        let open = self.transactions.iter().find(|it| it.marker.is_none());
        ensure(open.is_none(), || format!("hanging transaction: {open:?}"))?;
        let is_committed =
            |item: &Item<'_>| item.batch.id.is_some_and(|it| committed.contains(&it));
        let lost = self.items.iter().find(|item| is_committed(item) && self.is_aborted(item));
        ensure(lost.is_none(), || format!("lost commit: {lost:?} is aborted"))
    }

    /// Below `end`, the `present` offsets have no aborted record and at most one for each key.
    pub(super) fn check_compacted(
        &self,
        present: &BTreeSet<i64>,
        end: i64,
    ) -> Result<(), Violation> {
        let mut keys = BTreeSet::new();
        let data = self.records(0, end).filter(|(item, _)| !item.batch.header.is_control());
        let surplus = data
            .filter(|(_, record)| present.contains(&record.offset))
            .find(|(item, record)| self.is_aborted(item) || !keys.insert(record.key));
        ensure(surplus.is_none(), || {
            format!("compaction stalls: {:?} is aborted or repeats a key", surplus.map(|it| it.1))
        })
    }

    /// The markers of the aborted transactions that still have one of the `present` records.
    pub(super) fn abort_markers(&self, present: &BTreeSet<i64>) -> Vec<i64> {
        let has_records = |it: &&Transaction| {
            it.batches.iter().any(|&(base, end)| present.range(base..end).next().is_some())
        };
        self.transactions.iter().filter(has_records).filter_map(Transaction::aborted_at).collect()
    }

    fn records(&self, from: i64, to: i64) -> impl Iterator<Item = (&Item<'a>, &'a Record)> {
        let first = self.items.partition_point(|item| item.batch.end() <= from);
        let items = self.items[first..].iter().take_while(move |item| item.batch.base() < to);
        items
            .flat_map(|item| item.batch.records.iter().map(move |record| (item, record)))
            .filter(move |(_, record)| (from..to).contains(&record.offset))
    }

    fn item_at(&self, base: i64) -> Option<&Item<'a>> {
        Some(&self.items[self.items.binary_search_by_key(&base, |item| item.batch.base()).ok()?])
    }

    fn written_end(&self) -> i64 {
        self.replica.path.last().map_or(0, |index| self.model.entries[*index].batch.end())
    }

    /// Whether the replica must have had the batch once its log has passed it.
    fn was_seen(&self, item: &Item<'_>) -> bool {
        // After an unclean election, it may rebuild its state from a range that it has compacted.
        (self.replica.copied.contains(&item.index) && self.model.unclean_epoch.is_none())
            || item.batch.records.iter().any(|record| !self.is_compactable(item, record))
    }

    fn is_aborted(&self, item: &Item<'_>) -> bool {
        item.transaction.is_some_and(|own| self.transactions[own].aborted_at().is_some())
    }

    fn is_live_data(&self, item: &Item<'_>) -> bool {
        !item.batch.header.is_control() && !self.is_aborted(item)
    }

    fn is_compactable(&self, item: &Item<'_>, record: &Record) -> bool {
        let policy = self.rules.policy;
        let is_obsolete = if item.batch.header.is_control() {
            policy.expires_markers
        } else {
            self.is_aborted(item)
                || (record.value_crc.is_none() && policy.expires_markers)
                || self.latest.get(&record.key).is_some_and(|latest| *latest > record.offset)
        };
        // An unclean election can remove the record that superseded this one.
        policy.was_compacted && (is_obsolete || self.model.unclean_epoch.is_some())
    }
}
