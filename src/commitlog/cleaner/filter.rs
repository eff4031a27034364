//! Decides which records of a batch are retained.
//!
//! | Record | Retained |
//! |---|---|
//! | beyond the offset map | yes |
//! | without a key | no |
//! | with a newer record of its key | no |
//! | latest of its key, with a value | yes |
//! | latest of its key, a tombstone | until the delete horizon of its batch |
//! | of an aborted transaction | no |
//! | a marker | while a batch of its transaction remains, then until the delete horizon |
//!
//! A batch gets a delete horizon, `delete.retention.ms` ahead, when it is first cleaned with a
//! tombstone or an obsolete marker (KIP-534). Consumers have that long to see the tombstone. A
//! batch without retained records is removed, unless it carries the last sequence or epoch of its
//! producer, or ends at the high watermark, which consumers must reach.

use base::{Offset, ProducerEpoch};
use records::{Batch, BatchError, RetainedRecords, without_records};

use super::{CleaningBudget, Corruption, Fate, KeyedRecord, OffsetMap, Ordered, OrderedKeys};
use crate::producers::ProducerState;

#[derive(Debug)]
pub(crate) struct Filter<'a> {
    pub(crate) map: &'a OffsetMap,
    /// The start of the round.
    pub(crate) now_ms: i64,
    /// The delete horizon of the batches that need one. `None` leaves that to a later round.
    pub(crate) new_horizon: Option<i64>,
    /// The last record of the batch's producer, if the log knows that producer.
    pub(crate) last_record: Option<LastRecord>,
    pub(crate) high_watermark: Offset,
}

/// The record that carries a producer's state, and so must stay (`LastRecord`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LastRecord {
    /// The batch that ends here has the last sequence.
    Data(Offset),
    /// The producer has no data in this epoch, so only its markers carry the epoch.
    Marker(ProducerEpoch),
}

/// The retained part of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Filtered {
    Nothing,
    All,
    Part(Batch),
}

/// The progress through one batch. A second pass rewrites it only if necessary, since most batches
/// stay unchanged and need no recompression.
#[derive(Debug)]
pub(crate) struct Filtering {
    pass: Pass,
    fate: Fate,
    tally: Tally,
    /// Whether it has a tombstone or an obsolete marker.
    wants_horizon: bool,
}

/// The passes do not overlap, because each holds a decompressor.
#[derive(Debug)]
enum Pass {
    Selecting(OrderedKeys),
    Writing(RetainedRecords),
    Done,
}

impl Filtering {
    pub(crate) fn new(batch: &Batch, fate: Fate, hash_seed: u64) -> Result<Self, BatchError> {
        let pass = Pass::Selecting(OrderedKeys::new(batch, hash_seed)?);
        let wants_horizon = fate == Fate::ObsoleteMarker;
        Ok(Self { pass, fate, tally: Tally::default(), wants_horizon })
    }

    pub(crate) fn fate(&self) -> Fate {
        self.fate
    }
}

#[derive(Debug, Default)]
struct Tally {
    kept: u32,
    dropped: u32,
    /// One bit for each record.
    bits: Vec<u64>,
}

impl Tally {
    fn add(&mut self, stays: bool) {
        let index = self.kept + self.dropped;
        if index.is_multiple_of(u64::BITS) {
            self.bits.push(0);
        }
        if let Some(bits) = self.bits.last_mut() {
            *bits |= u64::from(stays) << (index % u64::BITS);
        }
        *(if stays { &mut self.kept } else { &mut self.dropped }) += 1;
    }

    fn stays(&self, index: u32) -> bool {
        let bits = self.bits.get((index / u64::BITS) as usize);
        bits.is_some_and(|bits| bits >> (index % u64::BITS) & 1 == 1)
    }
}

impl LastRecord {
    pub(crate) fn of(state: &ProducerState) -> Self {
        match state.last_offset {
            Offset(0..) => Self::Data(state.last_offset),
            _ => Self::Marker(state.producer_epoch),
        }
    }
}

impl Filter<'_> {
    /// Continues with a batch until the budget is spent. Returns the result once it is complete.
    pub(crate) fn advance(
        &self,
        batch: &Batch,
        filtering: &mut Filtering,
        budget: &mut CleaningBudget,
    ) -> Result<Option<Filtered>, Corruption> {
        let (fate, horizon) = (filtering.fate, batch.header().delete_horizon_ms());
        if self.is_gone(fate, horizon) {
            return Ok(Some(self.without_records(batch)));
        }
        if let Pass::Selecting(keys) = &mut filtering.pass {
            loop {
                match keys.advance(budget)? {
                    Ordered::Paused => return Ok(None),
                    Ordered::Over => break,
                    Ordered::Record(record) => {
                        let stays = self.keeps(fate, record, horizon);
                        filtering.tally.add(stays);
                        filtering.wants_horizon |= stays && !record.has_value;
                    }
                }
            }
            if let Some(whole) = self.decide(batch, filtering) {
                return Ok(Some(whole));
            }
            let begins = filtering.wants_horizon && horizon.is_none();
            let horizon = self.new_horizon.filter(|_| begins);
            filtering.pass = Pass::Writing(RetainedRecords::new(batch, horizon)?);
        }
        let Filtering { pass: Pass::Writing(writing), tally, .. } = filtering else {
            return Ok(None);
        };
        if budget.is_spent() {
            return Ok(None);
        }
        let is_done = writing.advance(budget.left(), |index| tally.stays(index))?;
        budget.spend(writing.take_work());
        if !is_done {
            return Ok(None);
        }
        match std::mem::replace(&mut filtering.pass, Pass::Done) {
            Pass::Writing(writing) => Ok(Some(Filtered::Part(writing.finish()))),
            _ => Ok(None),
        }
    }

    /// The result after the first pass, unless the batch must be rewritten.
    fn decide(&self, batch: &Batch, filtering: &Filtering) -> Option<Filtered> {
        let gets_horizon = filtering.wants_horizon
            && self.new_horizon.is_some()
            && batch.header().delete_horizon_ms().is_none();
        match (filtering.tally.kept, filtering.tally.dropped) {
            (0, _) => Some(self.without_records(batch)),
            (_, 0) if !gets_horizon => Some(Filtered::All),
            _ => None,
        }
    }

    /// Whether all records are removed without being read.
    fn is_gone(&self, fate: Fate, horizon: Option<i64>) -> bool {
        match fate {
            Fate::Records | Fate::Marker(_) => false,
            Fate::Aborted => true,
            Fate::ObsoleteMarker => horizon.is_some_and(|horizon| horizon <= self.now_ms),
        }
    }

    /// The result for a batch without retained records.
    fn without_records(&self, batch: &Batch) -> Filtered {
        let header = batch.header();
        match header.record_count {
            _ if !self.keeps_empty(batch) => Filtered::Nothing,
            0 => Filtered::All,
            _ => Filtered::Part(without_records(header)),
        }
    }

    fn keeps(&self, fate: Fate, record: KeyedRecord, horizon: Option<i64>) -> bool {
        if fate != Fate::Records || self.map.latest().is_none_or(|latest| record.offset > latest) {
            return true;
        }
        let Some(key) = record.key else { return false };
        let is_newest = self.map.get(key).is_none_or(|newest| record.offset >= newest);
        let has_time = horizon.is_none_or(|horizon| self.now_ms < horizon);
        is_newest && (record.has_value || has_time)
    }

    fn keeps_empty(&self, batch: &Batch) -> bool {
        let header = batch.header();
        let is_last_of_producer = match self.last_record.filter(|_| header.has_producer_id()) {
            None => false,
            Some(LastRecord::Data(offset)) => header.last_offset() == offset,
            Some(LastRecord::Marker(epoch)) => {
                header.is_control() && header.producer_epoch == epoch
            }
        };
        is_last_of_producer || header.next_offset() == self.high_watermark
    }
}

#[cfg(test)]
mod tests {
    use base::ProducerEpoch;
    use base::ProducerId;
    use records::{BatchBuilder, Compression, GZIP_LEVEL_DEFAULT, NewRecord, Record};

    use super::*;
    use crate::cleaner::KeyHash;

    const SEED: u64 = 7;

    type Pair = (Option<&'static str>, Option<&'static str>);

    fn batch(base: i64, compression: Compression, pairs: &[Pair]) -> BatchBuilder {
        let mut builder = BatchBuilder::new(Offset(base), compression);
        for (index, (key, value)) in pairs.iter().enumerate() {
            let (key, value) = (key.map(str::as_bytes), value.map(str::as_bytes));
            let timestamp = 1000 + index as i64;
            builder.append(&NewRecord { timestamp, key, value, ..NewRecord::default() });
        }
        builder
    }

    fn map(newest: &[(&str, i64)], latest: i64) -> OffsetMap {
        let mut map = OffsetMap::new(1 << 16, 0.9, 100);
        newest.iter().for_each(|(key, offset)| {
            assert!(map.put(KeyHash::of(SEED, key.as_bytes()), Offset(*offset)));
        });
        map.reach(Offset(latest));
        map
    }

    /// Cleans at 5000 with `delete.retention.ms` of 100.
    fn filtered(map: &OffsetMap, batch: &Batch) -> Filtered {
        filtered_at(map, batch, 5000, Offset(1 << 40))
    }

    fn filtered_at(map: &OffsetMap, batch: &Batch, now_ms: i64, end: Offset) -> Filtered {
        filtered_as(Fate::Records, map, batch, now_ms, end)
    }

    fn filtered_as(
        fate: Fate,
        map: &OffsetMap,
        batch: &Batch,
        now_ms: i64,
        high_watermark: Offset,
    ) -> Filtered {
        let last_record = match batch.header().producer_id {
            ProducerId(7) => Some(LastRecord::Data(Offset(11))),
            ProducerId(9) => Some(LastRecord::Marker(ProducerEpoch(4))),
            _ => None,
        };
        let filter =
            Filter { map, now_ms, new_horizon: Some(now_ms + 100), last_record, high_watermark };
        let mut filtering = Filtering::new(batch, fate, SEED).expect("it is whole");
        loop {
            // Pauses after each record, which must not change the result.
            let left = filter.advance(batch, &mut filtering, &mut CleaningBudget::new(1));
            if let Some(left) = left.expect("it is whole") {
                return left;
            }
        }
    }

    fn content(batch: &Batch) -> Vec<(i64, i64, Option<String>, Option<String>)> {
        let text = |it: Option<&[u8]>| it.map(|it| String::from_utf8_lossy(it).into_owned());
        let mut found = Vec::new();
        let mut records = batch.records(1 << 20).expect("readable");
        while let Some(record) = records.next_record().expect("readable") {
            let Record { offset, timestamp, key, value, .. } = record;
            found.push((offset.0, timestamp, text(key), text(value)));
        }
        found
    }

    const A1: Pair = (Some("a"), Some("1"));
    const B2: Pair = (Some("b"), Some("2"));
    const DELETE_A: Pair = (Some("a"), None);

    #[test]
    fn superseded_records_are_removed_and_offsets_are_kept() {
        let gzip = Compression::Gzip { level: GZIP_LEVEL_DEFAULT };
        for compression in [Compression::None, gzip, Compression::Snappy, Compression::Lz4] {
            let given = batch(10, compression, &[A1, B2, (None, Some("3"))]).build();
            let Filtered::Part(left) = filtered(&map(&[("a", 20), ("b", 11)], 20), &given) else {
                panic!("part of it stays")
            };
            left.check_crc().expect("it was computed");
            let b = (11, 1001, Some("b".to_owned()), Some("2".to_owned()));
            assert_eq!(content(&left), [b], "{compression:?}");
            let (before, after) = (given.header(), left.header());
            assert_eq!(after.base_offset, before.base_offset);
            assert_eq!(after.last_offset(), before.last_offset());
            assert_eq!((after.codec(), after.record_count), (before.codec(), 1));
            assert_eq!(after.max_timestamp, 1001);
            assert_eq!(filtered(&map(&[("a", 20), ("b", 11)], 20), &left), Filtered::All);
        }
    }

    #[test]
    fn records_beyond_the_map_are_retained() {
        let given = batch(10, Compression::None, &[A1, B2, (None, Some("3"))]).build();
        assert_eq!(filtered(&map(&[("a", 5)], 9), &given), Filtered::All);
        assert_eq!(filtered(&OffsetMap::new(1 << 10, 0.9, 10), &given), Filtered::All);
        let Filtered::Part(left) = filtered(&map(&[("a", 11)], 11), &given) else {
            panic!("part of it stays")
        };
        assert_eq!(content(&left).iter().map(|it| it.0).collect::<Vec<_>>(), [11, 12]);
    }

    #[test]
    fn a_tombstone_gets_a_horizon_and_expires_at_it() {
        let given = batch(10, Compression::None, &[DELETE_A, B2]).build();
        let newest = map(&[("a", 10), ("b", 11)], 11);
        let Filtered::Part(marked) = filtered(&newest, &given) else { panic!("it is marked") };
        assert_eq!(marked.header().delete_horizon_ms(), Some(5100));
        assert_eq!(content(&marked).iter().map(|it| it.1).collect::<Vec<_>>(), [1000, 1001]);
        let at = |now_ms| filtered_at(&newest, &marked, now_ms, Offset(1 << 40));
        assert_eq!(at(5099), Filtered::All);
        let Filtered::Part(left) = at(5100) else { panic!("the tombstone goes") };
        assert_eq!(content(&left).iter().map(|it| it.0).collect::<Vec<_>>(), [11]);
        assert_eq!(left.header().delete_horizon_ms(), Some(5100), "a horizon stays");
    }

    #[test]
    fn an_empty_batch_stays_for_its_producer_or_at_the_end() {
        let gone = map(&[("a", 20), ("b", 21)], 21);
        let table = [
            (7, 10, 1 << 40, true),
            (8, 10, 1 << 40, false),
            (7, 12, 1 << 40, false),
            (-1, 10, 12, true),
            (-1, 10, 13, false),
        ];
        for (producer, base, end, stays) in table {
            let builder = batch(base, Compression::Lz4, &[A1, B2]);
            let given = builder.producer(ProducerId(producer), ProducerEpoch(3), 40).build();
            let left = filtered_at(&gone, &given, 5000, Offset(end));
            if !stays {
                assert_eq!(left, Filtered::Nothing, "{producer} {base}");
                continue;
            }
            let Filtered::Part(left) = left else { panic!("{producer} {base} stays") };
            left.check_crc().expect("it was computed");
            let (before, after) = (given.header(), left.header());
            assert_eq!((left.size(), after.record_count), (records::HEADER_BYTES, 0));
            assert_eq!((after.base_offset, after.last_offset()), (Offset(10), Offset(11)));
            assert_eq!(after.last_sequence(), before.last_sequence());
            assert_eq!(after.max_timestamp, before.max_timestamp);
            let again = filtered_at(&gone, &left, 5000, Offset(end));
            assert_eq!(again, Filtered::All, "it is empty already");
        }
    }
}
