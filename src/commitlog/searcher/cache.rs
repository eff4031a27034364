//! The results of searches, so that a retried or sequential read needs no lookup.

use std::cell::Cell;
use std::ops::Range;
use std::sync::Arc;

use base::{Map, Offset};

use super::{FoundBatch, ReadError};
use crate::index::{OFFSET_ENTRY_BYTES, OffsetEntry};
use crate::step::FoundTimestamp;

/// While a request holds this, the results of other lookups do not displace the one that it needs.
#[derive(Clone, Debug, Default)]
pub struct LookupPin(Arc<()>);

#[derive(Debug, Default)]
pub(super) struct PositionCache {
    /// A result without a pin may be dropped once this many others have been added since its use.
    lifetime: u64,
    results: Map<Offset, Entry>,
    /// How many results have been added.
    added: u64,
    /// The number of results at which the unused ones are dropped.
    sweep_at: usize,
    /// The block of an offset index that was read last, and its segment.
    block: Vec<OffsetEntry>,
    block_segment: Offset,
    /// The number of its first entry in the file.
    block_start: u32,
    record: Option<Box<FoundRecord>>,
}

/// What the last search by timestamp has found.
#[derive(Debug)]
struct FoundRecord {
    found: FoundTimestamp,
    /// It is the result for all timestamps from this one up to its own.
    lowest: i64,
    /// That holds for this local log start offset.
    log_start: Offset,
}

#[derive(Debug)]
struct Entry {
    result: Result<FoundBatch, ReadError>,
    pin: Option<LookupPin>,
    /// The value of [`PositionCache::added`] at its last use.
    used_at: Cell<u64>,
}

impl LookupPin {
    /// Whether anyone but the log has a clone.
    fn is_held(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

impl PositionCache {
    pub(super) fn new(lifetime: usize) -> Self {
        Self { lifetime: lifetime as u64, sweep_at: lifetime, ..Self::default() }
    }

    pub(super) fn clear(&mut self) {
        *self = Self::new(self.lifetime as usize);
    }

    /// Drops what may depend on the segments with these offsets. The search for an earlier offset
    /// can have ended in them, or passed through them.
    pub(super) fn forget(&mut self, offsets: Range<Offset>) {
        self.results.retain(|offset, entry| {
            *offset >= offsets.end || entry.result.is_ok_and(|found| found.segment < offsets.start)
        });
        self.record = None;
        if offsets.contains(&self.block_segment) {
            self.drop_index_block();
        }
    }

    /// Drops the results that are neither pinned nor recently used.
    pub(super) fn sweep(&mut self) {
        self.results.retain(|_, entry| {
            self.added - entry.used_at.get() < self.lifetime
                || entry.pin.as_ref().is_some_and(LookupPin::is_held)
        });
        let kept = self.results.len();
        self.sweep_at = kept + kept.max(self.lifetime as usize).div_ceil(2);
        self.results.shrink_to(self.sweep_at);
    }

    pub(super) fn index_bytes(&self) -> usize {
        self.block.capacity() * size_of::<OffsetEntry>()
    }

    pub(super) fn drop_index_block(&mut self) {
        self.block = Vec::new();
    }

    pub(super) fn get(&self, offset: Offset) -> Option<Result<FoundBatch, ReadError>> {
        let entry = self.results.get(&offset)?;
        entry.used_at.set(self.added);
        Some(entry.result)
    }

    /// Without a `pin`, the result keeps that of its predecessor.
    pub(super) fn insert(
        &mut self,
        offset: Offset,
        result: Result<FoundBatch, ReadError>,
        pin: Option<LookupPin>,
    ) {
        if self.results.len() >= self.sweep_at {
            self.sweep();
        }
        let pin = pin.or_else(|| self.results.remove(&offset)?.pin);
        self.added += 1;
        self.results.insert(offset, Entry { result, pin, used_at: Cell::new(self.added) });
    }

    /// A search for `wanted` has `found` a record. The log's first one answers earlier times too.
    pub(super) fn set_record(&mut self, wanted: i64, found: FoundTimestamp, log_start: Offset) {
        let lowest = if found.offset == log_start { i64::MIN } else { wanted };
        self.record = Some(Box::new(FoundRecord { found, lowest, log_start }));
    }

    /// The first record at or after `timestamp`, if the last search has shown it.
    pub(super) fn record_at(&self, timestamp: i64, log_start: Offset) -> Option<FoundTimestamp> {
        let record = self.record.as_ref().filter(|it| it.log_start == log_start)?;
        (record.lowest..=record.found.timestamp).contains(&timestamp).then_some(record.found)
    }

    pub(super) fn index_block(&self, segment: Offset) -> &[OffsetEntry] {
        if self.block_segment == segment { &self.block } else { &[] }
    }

    pub(super) fn set_index_block(&mut self, segment: Offset, start: u32, bytes: &[u8]) {
        let entries = bytes.as_chunks::<OFFSET_ENTRY_BYTES>().0.iter();
        let entries = entries.map(|entry| OffsetEntry::read(*entry));
        self.block = entries.take_while(|entry| entry.position > 0).collect();
        (self.block_segment, self.block_start) = (segment, start);
    }

    /// The number of the block's last entry, if `relative_offset` is not below it.
    pub(super) fn passed_entry(&self, segment: Offset, relative_offset: u32) -> Option<u32> {
        let last = self.index_block(segment).last()?;
        (last.relative_offset <= relative_offset)
            .then(|| self.block_start + self.block.len() as u32 - 1)
    }

    /// The last entry up to `relative_offset`, if a later one in the block proves it the last.
    pub(super) fn floor(&self, segment: Offset, relative_offset: u32) -> Option<OffsetEntry> {
        let entries = self.index_block(segment);
        let above = entries.partition_point(|entry| entry.relative_offset <= relative_offset);
        entries.get(above).and(entries[..above].last().copied())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(segment: i64) -> Result<FoundBatch, ReadError> {
        Ok(FoundBatch { segment: Offset(segment), position: 0, bytes: 1 })
    }

    #[test]
    fn a_result_outlasts_any_number_of_others_while_it_is_pinned_or_used() {
        let (mut cache, pin) = (PositionCache::new(8), LookupPin::default());
        let pins = [Some(pin.clone()), Some(LookupPin::default()), None];
        (0..).zip(pins).for_each(|(offset, pin)| cache.insert(Offset(offset), found(0), pin));
        for offset in 3..1_000 {
            cache.insert(Offset(offset), found(0), None);
            assert!(cache.get(Offset(2)).is_some() && cache.results.len() <= 16);
        }
        assert_eq!([0, 1].map(|it| cache.results.contains_key(&Offset(it))), [true, false]);
        drop(pin);
        cache.sweep();
        assert!(cache.get(Offset(0)).is_none());
    }

    #[test]
    fn a_change_of_segments_drops_only_the_results_that_may_depend_on_them() {
        let mut cache = PositionCache::new(8);
        // The offsets 8 and 9 lie in a gap, so their searches have left their segment.
        let results = [(5, 0), (8, 10), (9, 20), (15, 10), (19, 20), (20, 20)];
        results.into_iter().for_each(|(offset, at)| cache.insert(Offset(offset), found(at), None));
        cache.forget(Offset(10)..Offset(20));
        let kept = results.into_iter().filter(|(offset, _)| cache.get(Offset(*offset)).is_some());
        assert_eq!(Vec::from_iter(kept), [(5, 0), (20, 20)]);
    }
}
