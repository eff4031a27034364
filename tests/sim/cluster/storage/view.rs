//! Compares what a replica reports with its path through the model.

use std::collections::{BTreeMap, BTreeSet};

use protocol::describe_producers_response::ProducerState;
use protocol::fetch_response::AbortedTransaction;

use super::model::{BatchId, Content, Model, Record, Replica, Rules};
use crate::excuses::Excuse;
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
    /// The entry of its first batch.
    begun: usize,
    /// The base and end offsets of its batches.
    batches: Vec<(i64, i64)>,
    /// The offset of its marker, and whether that commits.
    marker: Option<(i64, bool)>,
    /// Whether an unclean election discarded a marker that had ended it.
    has_lost_marker: bool,
    /// Set if the replica wrote one of its batches but not its marker.
    missed: Option<Excuse>,
}

/// A transaction that the replica may consider open, although its path does not.
#[derive(Debug)]
struct Phantom {
    producer: i64,
    first: i64,
    /// The offset of the producer's next marker that the replica has, which ends it there.
    end: i64,
    excuse: Excuse,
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
    /// Further records of each key that a cleaner may have taken for committed ones.
    rivals: BTreeMap<u8, (i64, Excuse)>,
    /// The batches of other branches that the replica did not truncate.
    strays: Vec<(&'a Content, Excuse)>,
    phantoms: Vec<Phantom>,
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
                    transactions.push(Transaction {
                        producer,
                        begun: index,
                        batches: Vec::new(),
                        marker: None,
                        has_lost_marker: false,
                        missed: None,
                    });
                    transactions.len() - 1
                });
                transactions[own].batches.push((batch.base(), batch.end()));
                transaction = Some(own);
            }
            items.push(Item { index, batch, transaction });
        }
        let replica = &model.replicas[node];
        let (latest, rivals, strays, phantoms) = Default::default();
        let mut view =
            Self { model, replica, rules, items, transactions, latest, rivals, strays, phantoms };
        let data = view.records(0, i64::MAX).filter(|(item, _)| view.is_live_data(item));
        view.latest = data.map(|(_, record)| (record.key, record.offset)).collect();
        view.find_discarded();
        (0..model.replicas.len()).for_each(|other| view.find_damage(node, other));
        view
    }

    /// Only DeleteRecords and retention advance the log start offset.
    pub(super) fn check_start(&self, start: i64) -> Result<(), Violation> {
        let kept = self.records(0, start).find(|(item, record)| {
            !self.model.is_deletable(item.index, record.offset, self.rules)
                && !self.is_compactable(item, record)
                && !self.rules.excuses.apply_if(
                    Excuse::LostFirstSegment,
                    self.model.entries[item.index].has_lost_segment,
                )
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
        let highest = bound(known.clone().map(|item| item.batch.base()).min());
        let is_excused = || {
            if stable < lowest {
                let mut open = self.phantoms.iter().filter(|it| it.end >= high_watermark);
                let cause = open.find(|it| bound(Some(it.first)) <= stable);
                return self.rules.excuses.apply(cause.map(|it| it.excuse));
            }
            let kept = known.filter(|it| !self.may_be_unknown(it)).map(|it| it.batch.base());
            self.rules.excuses.apply_if(Excuse::CompactedBatch, stable <= bound(kept.min()))
        };
        ensure((lowest..=highest).contains(&stable) || is_excused(), || {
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
            ensure((is_known || self.is_stray(batch)) && batch.end() > previous_end, || {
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
            !present.contains(&record.offset)
                && !self.is_compactable(item, record)
                && !self.is_displaced(record.offset)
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
                let item = self.item_at(batch.base());
                let is_aborted = item.is_some_and(|it| self.is_aborted(it));
                let missed = item.and_then(|it| self.transaction(it)?.missed);
                let is_excused = || self.rules.excuses.apply(missed) || self.is_stray(batch);
                ensure(pending.iter().any(applies) == is_aborted || is_excused(), || {
                    let rule = if is_aborted { "aborted read" } else { "committed batch skipped" };
                    format!("{rule}: the batch at {} comes with {listed:?}", batch.base())
                })?;
            }
        }
        listed.iter().try_for_each(|entry| self.check_listed((from, to), entry, listed.len()))
    }

    fn check_listed(
        &self,
        (from, to): (i64, i64),
        entry: &AbortedTransaction,
        listed: usize,
    ) -> Result<(), Violation> {
        let (Rules { policy, excuses, .. }, first) = (self.rules, entry.first_offset);
        let aborted = self.transactions.iter().find(|it| {
            it.producer == entry.producer_id
                && it.aborted_at().is_some_and(|marker| marker >= first.max(from))
        });
        let mut phantoms = self.phantoms.iter().filter(|it| it.producer == entry.producer_id);
        let phantom = phantoms.find(|it| (it.first..it.end).contains(&first));
        let is_known = aborted.is_some_and(|it| it.first() <= first)
            || excuses.apply(phantom.map(|it| it.excuse))
            || excuses
                .apply_if(Excuse::JoinedTransaction, aborted.is_some() && policy.expires_markers);
        let between = self.items.iter().filter(|it| (to..first).contains(&it.batch.base()));
        let is_near = listed <= SHORT_LIST_MAX
            || between.map(|it| it.batch.bytes).sum::<u64>() <= ABORTED_SLACK_BYTES
            || excuses.apply_if(Excuse::DistantTransaction, policy.was_compacted);
        ensure(is_known && is_near, || {
            format!("irrelevant aborted transaction: {entry:?} for offsets {from} to {to}")
        })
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
            .find(|(item, it)| !self.is_compactable(item, it) && !self.is_displaced(it.offset));
        let is_match =
            found < 0 || matching(found, found + 1).next().is_some() || self.is_displaced(found);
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
            let is_kept = is_exact && is_kept();
            if batch.base() < offsets.start || !(self.was_seen(item) || is_kept) {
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
                    false => actual >= expected,
                }
            };
            let is_excused = || {
                let mut phantoms = self.phantoms.iter().filter(|it| it.producer == producer);
                let phantom =
                    phantoms.find(|it| batch.header.is_control() && it.end > batch.base());
                let stray = self.strays.iter().find(|(it, _)| it.producer() == producer);
                // A later marker may have been emptied, and this batch removed.
                let is_ended = self.transaction(item).is_some_and(|it| it.marker.is_some())
                    && !is_exact
                    && self.rules.policy.was_compacted;
                let is_compacted = is_ended || (!is_kept && self.may_be_unknown(item));
                self.rules.excuses.apply(phantom.map(|it| it.excuse).or(stray.map(|it| it.1)))
                    || self.rules.excuses.apply_if(Excuse::CompactedBatch, is_compacted)
            };
            ensure(is_right || is_excused(), || {
                format!("wrong producer state: {state:?} after {:?}, {offsets:?}", batch.header)
            })?;
        }
        Ok(())
    }

    /// No transaction is open, and the batches of acknowledged commits are committed. The
    /// coordinators of the `lost_producers` have lost their state.
    pub(super) fn check_outcomes(
        &self,
        committed: &BTreeSet<BatchId>,
        lost_producers: &BTreeSet<u8>,
    ) -> Result<(), Violation> {
        let is_excused = |transaction: &Transaction| {
            let id = self.model.entries[transaction.begun].batch.id;
            let is_lost = id.is_some_and(|id| lost_producers.contains(&id.producer));
            self.rules.excuses.apply_if(Excuse::LostMarker, transaction.has_lost_marker)
                || self.rules.excuses.apply_if(Excuse::LostTransactionState, is_lost)
        };
        let open = self.transactions.iter().find(|it| it.marker.is_none() && !is_excused(it));
        ensure(open.is_none(), || format!("hanging transaction: {open:?}"))?;
        let lost = self.items.iter().find(|item| {
            item.batch.id.is_some_and(|it| committed.contains(&it))
                && self
                    .transaction(item)
                    .is_some_and(|it| it.aborted_at().is_some() && !is_excused(it))
        });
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
            .filter(|(item, record)| self.is_aborted(item) || !keys.insert(record.key))
            .find(|(item, record)| {
                !self.rules.excuses.apply(self.transaction(item).and_then(|it| it.missed))
                    && !self.is_displaced(record.offset)
            });
        ensure(surplus.is_none(), || {
            format!("compaction stalls: {:?} is aborted or repeats a key", surplus.map(|it| it.1))
        })
    }

    /// The aborts of the `present` records from the local log `start` on are among the `indexed`.
    pub(super) fn check_indexed(
        &self,
        present: &BTreeSet<i64>,
        start: i64,
        indexed: &[i64],
    ) -> Result<(), Violation> {
        let missing = self.transactions.iter().find(|it| {
            it.aborted_at().is_some_and(|marker| marker >= start && !indexed.contains(&marker))
                && it.batches.iter().any(|&(base, end)| present.range(base..end).next().is_some())
                && !self.rules.excuses.apply(it.missed)
        });
        ensure(missing.is_none(), || format!("abort not indexed: {missing:?}"))
    }

    /// Notes the markers and records that unclean elections have removed from the path.
    fn find_discarded(&mut self) {
        let model = self.model;
        for index in (0..model.entries.len()).filter(|it| model.discarded(*it).is_some()) {
            let batch = &model.entries[index].batch;
            if self.items.binary_search_by_key(&index, |item| item.index).is_ok() {
                continue;
            }
            self.add_rivals(batch, Excuse::LostSuccessor);
            for own in 0..self.transactions.len() {
                let it = &self.transactions[own];
                let marker = it.marker.and_then(|(offset, _)| self.item_at(offset));
                let is_ended = batch.header.is_control()
                    && it.producer == batch.producer()
                    && (it.begun..marker.map_or(usize::MAX, |it| it.index)).contains(&index);
                self.transactions[own].has_lost_marker |= is_ended;
            }
        }
        // A lost marker may have committed them.
        let items = self.items.iter();
        let ended =
            items.filter(|item| self.transaction(item).is_some_and(|it| it.has_lost_marker));
        for batch in ended.map(|item| item.batch).collect::<Vec<_>>() {
            self.add_rivals(batch, Excuse::LostSuccessor);
        }
    }

    /// Notes the markers that the replica on `other` has missed, and the strays that it has kept.
    /// What its cleaner then removes is missing on the replicas that copy from it. With tiered
    /// storage they also get its producer state.
    fn find_damage(&mut self, node: usize, other: usize) {
        let (model, replica) = (self.model, &self.model.replicas[other]);
        let shares_state = other == node || self.rules.policy.was_tiered;
        let mut open = Vec::new();
        for (&index, &excuse) in &replica.strays {
            let batch = &model.entries[index].batch;
            self.add_rivals(batch, excuse);
            self.strays.extend(shares_state.then_some((batch, excuse)));
            if batch.header.is_transactional() && !batch.header.is_control() {
                open.push((batch.producer(), batch.base(), excuse));
            }
        }
        for own in 0..if replica.missed.is_empty() { 0 } else { self.transactions.len() } {
            let it = &self.transactions[own];
            let marker = it.marker.and_then(|(offset, _)| self.item_at(offset));
            let Some(&excuse) = marker.and_then(|it| replica.missed.get(&it.index)) else {
                continue;
            };
            let items = self.items.iter().filter(|item| item.transaction == Some(own));
            let held = items.filter(|item| model.entries[item.index].holders[other]);
            let held: Vec<&Content> = held.map(|item| item.batch).collect();
            open.extend(held.first().map(|batch| (it.producer, batch.base(), excuse)));
            if shares_state && !held.is_empty() {
                self.transactions[own].missed = Some(excuse);
            }
            held.into_iter().for_each(|batch| self.add_rivals(batch, excuse));
        }
        for (producer, first, excuse) in open.into_iter().filter(|_| shares_state) {
            let marker = self.items.iter().find(|Item { index, batch, .. }| {
                batch.header.is_control()
                    && (batch.producer() == producer && batch.base() > first)
                    && !replica.missed.contains_key(index)
            });
            let end = marker.map_or(i64::MAX, |item| item.batch.base());
            self.phantoms.push(Phantom { producer, first, end, excuse });
        }
    }

    fn add_rivals(&mut self, batch: &Content, excuse: Excuse) {
        for record in batch.records.iter().filter(|_| !batch.header.is_control()) {
            let rival = self.rivals.entry(record.key).or_insert((record.offset, excuse));
            if rival.0 < record.offset {
                *rival = (record.offset, excuse);
            }
        }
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
        self.replica.copied.contains(&item.index)
            || item.batch.records.iter().any(|record| !self.is_obsolete(item, record))
    }

    /// Whether compaction may have removed a batch before the replica copied or replayed it. An
    /// unclean election makes it replay a range that it has compacted.
    fn may_be_unknown(&self, item: &Item<'_>) -> bool {
        let is_replayed = self.model.unclean_epoch().is_some_and(|it| item.batch.epoch() < it);
        let is_removed = |it| self.is_obsolete(item, it) || self.removal_excuse(item, it).is_some();
        (is_replayed || !self.replica.copied.contains(&item.index))
            && item.batch.records.iter().all(is_removed)
    }

    fn is_stray(&self, batch: &Content) -> bool {
        let stray = self.strays.iter().find(|(stray, _)| batch.is_copy_of(stray));
        self.rules.excuses.apply(stray.map(|(_, excuse)| *excuse))
    }

    /// Whether the replica has a stray at this offset, instead of the record of its path.
    fn is_displaced(&self, offset: i64) -> bool {
        let stray = self.strays.iter().find(|(it, _)| (it.base()..it.end()).contains(&offset));
        self.rules.excuses.apply(stray.map(|(_, excuse)| *excuse))
    }

    fn transaction(&self, item: &Item<'_>) -> Option<&Transaction> {
        item.transaction.map(|own| &self.transactions[own])
    }

    fn is_aborted(&self, item: &Item<'_>) -> bool {
        self.transaction(item).is_some_and(|it| it.aborted_at().is_some())
    }

    fn is_live_data(&self, item: &Item<'_>) -> bool {
        !item.batch.header.is_control() && !self.is_aborted(item)
    }

    fn is_compactable(&self, item: &Item<'_>, record: &Record) -> bool {
        self.is_obsolete(item, record)
            || self.rules.excuses.apply(self.removal_excuse(item, record))
    }

    /// Why a cleaner may have removed a record that its path does not make obsolete.
    fn removal_excuse(&self, item: &Item<'_>, record: &Record) -> Option<Excuse> {
        if !self.rules.policy.was_compacted || item.batch.header.is_control() {
            return None;
        }
        let is_earlier = self.model.unclean_epoch().is_some_and(|it| item.batch.epoch() < it);
        let rival = self.rivals.get(&record.key).filter(|(offset, excuse)| {
            *offset > record.offset && (is_earlier || *excuse != Excuse::LostSuccessor)
        });
        let was_ended = is_earlier && self.transaction(item).is_some_and(|it| it.has_lost_marker);
        rival.map(|(_, excuse)| *excuse).or(was_ended.then_some(Excuse::LostMarker))
    }

    /// Whether compaction may remove the record.
    fn is_obsolete(&self, item: &Item<'_>, record: &Record) -> bool {
        let policy = self.rules.policy;
        let is_obsolete = if item.batch.header.is_control() {
            policy.expires_markers
        } else {
            self.is_aborted(item)
                || (record.value_crc.is_none() && policy.expires_markers)
                || self.latest.get(&record.key).is_some_and(|latest| *latest > record.offset)
        };
        policy.was_compacted && is_obsolete
    }
}
