//! Processes the batches that a round reads: first into the offset map, then through the filter.

use std::ops::Range;

use base::{ExpiryGuard, Now, Offset};
use bytes::Bytes;
use io_api::Tunable;
use records::{Batch, BatchHeader, HEADER_BYTES, StoredBatch};

use super::{
    CleanedSegment, CleanerContext, CleaningBudget, CleaningLimits, Corruption, Fate, Filter,
    Filtered, Filtering, LastRecord, OffsetMap, OpenTransactions, Ordered, OrderedKeys,
    check_offsets,
};
use crate::segments::Segments;

/// The size of the smallest read.
pub(super) const READ_BYTES: Tunable = Tunable::new("cleaner read", HEADER_BYTES as u32, 128 << 10);
/// The work of one turn. Its last step can add a block of Zstandard, which takes a millisecond.
pub(super) const TURN_WORK: Tunable = Tunable::new("cleaner turn", 30, 256 << 10);

#[derive(Debug)]
pub(super) struct Scan {
    started: Now,
    expiry: ExpiryGuard,
    /// The offsets whose keys are mapped. No segment at or after the end is cleaned. A full map or
    /// a corrupt segment lowers the end.
    dirty: Range<Offset>,
    high_watermark: Offset,
    hash_seed: u64,
    map: OffsetMap,
    is_map_complete: bool,
    transactions: OpenTransactions,
    /// Bytes that were read and not processed yet. They start with a batch.
    unprocessed: Bytes,
    /// The size of the read that they are from.
    read_length: usize,
    /// Whether the last read returned nothing, although the segment has more batches.
    is_read_empty: bool,
    /// Their first batch, if it has taken more than one turn.
    current: Option<(StoredBatch, Work)>,
}

#[derive(Debug)]
enum Work {
    Mapping(Box<OrderedKeys>),
    Filtering(Box<Filtering>),
}

/// The next batch to read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cursor {
    pub(super) segment: Offset,
    pub(super) position: u32,
    /// The least that the next read must have.
    read_bytes: u32,
    /// The offset after the previous batch.
    next_offset: Offset,
}

impl Cursor {
    pub(super) fn at(segments: &Segments, segment: Offset) -> Self {
        let read_bytes = READ_BYTES.get(segments.tuning());
        Self { segment, position: 0, read_bytes, next_offset: segment }
    }

    /// The size of the next read: `factor` times the smallest, unless a single batch is larger.
    pub(super) fn read_length(self, segments: &Segments, factor: u32) -> u32 {
        self.read_bytes.max(READ_BYTES.get(segments.tuning()) * factor)
    }

    /// This cursor, or the start of the next segment below `limit` that has batches.
    pub(super) fn next(self, segments: &Segments, limit: Offset) -> Option<Self> {
        let (here, later) = segments[segments.index_from(self.segment)..].split_first()?;
        if here.base < limit && self.position < here.bytes {
            return Some(self);
        }
        let mut later = later.iter().take_while(|segment| segment.base < limit);
        later.find(|segment| segment.bytes > 0).map(|segment| Self::at(segments, segment.base))
    }

    /// Sizes the next read for the partial batch in `rest`, unless the segment ends within it.
    /// `has_moved` says whether the last read had a whole batch, in this turn or an earlier one.
    fn fit_batch(
        &mut self,
        segments: &Segments,
        rest: &Bytes,
        has_moved: bool,
    ) -> Result<(), String> {
        let size = BatchHeader::stored(rest).and_then(|header| header.batch_bytes()).unwrap_or(0);
        let size = u32::try_from(size).unwrap_or(u32::MAX);
        let before =
            std::mem::replace(&mut self.read_bytes, size.max(READ_BYTES.get(segments.tuning())));
        let remaining = segments[segments.index_from(self.segment)].bytes - self.position;
        let is_torn = size > remaining || (!has_moved && self.read_bytes <= before);
        if is_torn { Err("truncated batch".to_owned()) } else { Ok(()) }
    }
}

impl Scan {
    pub(super) fn new(
        now: Now,
        expiry: ExpiryGuard,
        first_segment: Offset,
        dirty: Range<Offset>,
        high_watermark: Offset,
        limits: &CleaningLimits,
    ) -> Self {
        let records_max = u64::try_from(dirty.end.0 - dirty.start.0).unwrap_or(0);
        Self {
            started: now,
            expiry,
            dirty,
            high_watermark,
            hash_seed: limits.hash_seed,
            map: OffsetMap::new(limits.map_bytes, limits.map_load_factor, records_max),
            is_map_complete: false,
            transactions: OpenTransactions::new(first_segment),
            unprocessed: Bytes::new(),
            read_length: 0,
            is_read_empty: false,
            current: None,
        }
    }

    pub(super) fn map(&self) -> &OffsetMap {
        &self.map
    }

    /// The offset below which the round can clean, if the map reaches into the dirty part.
    pub(super) fn mapped_end(&self) -> Option<Offset> {
        let latest = self.map.latest().filter(|latest| *latest >= self.dirty.start)?;
        Some(self.dirty.end.min(latest.plus(1)))
    }

    pub(super) fn next_to_map(&self, segments: &Segments, cursor: Cursor) -> Option<Cursor> {
        if self.is_map_complete { None } else { cursor.next(segments, self.dirty.end) }
    }

    /// Ends the mapping before a corrupt segment. Returns false if that leaves nothing to clean.
    /// The keys that it has already contributed only prove that newer records exist.
    pub(super) fn end_map_before(&mut self, segment: Offset) -> bool {
        let has_dirty_part = segment > self.dirty.start;
        if has_dirty_part {
            (self.dirty.end, self.is_map_complete) = (segment, true);
        }
        has_dirty_part
    }

    pub(super) fn start_filtering(&mut self, first_segment: Offset) {
        // The map also covers the offsets that earlier rounds have removed.
        self.map.reach(Offset(self.dirty.end.0 - 1));
        self.restart_at(first_segment);
    }

    /// Continues at the start of a segment. The transactions that were open are forgotten, because
    /// their markers may have been skipped.
    pub(super) fn restart_at(&mut self, segment: Offset) {
        (self.transactions, self.current) = (OpenTransactions::new(segment), None);
        self.drop_unprocessed();
    }

    pub(super) fn drop_unprocessed(&mut self) {
        (self.unprocessed, self.is_read_empty) = (Bytes::new(), false);
    }

    pub(super) fn on_read(&mut self, bytes: Bytes) {
        self.is_read_empty = bytes.is_empty();
        self.read_length = bytes.len();
        self.unprocessed = bytes;
    }

    pub(super) fn has_unprocessed(&self) -> bool {
        !self.unprocessed.is_empty()
    }

    /// Processes one turn's share of the bytes that were read: into `output`, or else into the map.
    /// An error is the reason why the cursor's segment cannot be cleaned.
    pub(super) fn process(
        &mut self,
        cx: &CleanerContext<'_>,
        cursor: &mut Cursor,
        mut output: Option<&mut CleanedSegment>,
    ) -> Result<(), String> {
        if std::mem::take(&mut self.is_read_empty) {
            return Err(format!("cannot read beyond byte {}", cursor.position));
        }
        let mut rest = std::mem::take(&mut self.unprocessed);
        let mut budget = CleaningBudget::new(TURN_WORK.count(cx.segments.tuning()));
        while !rest.is_empty() && (output.is_some() || !self.is_map_complete) {
            if budget.is_spent() {
                self.unprocessed = rest;
                break;
            }
            let (stored, work) = match self.current.take() {
                Some((stored, work)) => (stored, Some(work)),
                None => {
                    let Some(stored) = StoredBatch::read(&rest).map_err(reason)? else {
                        return cursor.fit_batch(cx.segments, &rest, rest.len() < self.read_length);
                    };
                    let work = self.start_batch(cx, cursor, &stored.batch, output.is_none());
                    (stored, work.map_err(reason)?)
                }
            };
            let unfinished = match (work, output.as_deref_mut()) {
                (Some(Work::Mapping(keys)), _) => {
                    self.map_keys(&stored.batch, keys, &mut budget).map_err(reason)?
                }
                (Some(Work::Filtering(filtering)), Some(output)) => {
                    self.filter(cx, &stored, filtering, output, &mut budget)?
                }
                _ => None,
            };
            if let Some(work) = unfinished {
                self.current = Some((stored, work));
                continue;
            }
            rest = rest.slice(stored.bytes.len()..);
            cursor.position += u32::try_from(stored.bytes.len()).expect("a segment is below 2 GB");
            cursor.next_offset = stored.batch.header().next_offset();
            cursor.read_bytes = READ_BYTES.get(cx.segments.tuning());
        }
        Ok(())
    }

    /// Validates a batch. `None` if it has no keys for the map.
    fn start_batch(
        &mut self,
        cx: &CleanerContext<'_>,
        cursor: &Cursor,
        batch: &Batch,
        is_mapping: bool,
    ) -> Result<Option<Work>, Corruption> {
        batch.check_crc()?;
        let segment_end = cx.segments.end_of(cx.segments.index_from(cursor.segment));
        check_offsets(batch, cursor.segment, cursor.next_offset, segment_end)?;
        let fate = self.transactions.pass(batch, cx.aborted, cx.segments.log_start_offset())?;
        let (last_offset, seed) = (batch.header().last_offset(), self.hash_seed);
        if !is_mapping {
            return Ok(Some(Work::Filtering(Box::new(Filtering::new(batch, fate, seed)?))));
        }
        if fate != Fate::Records || last_offset < self.dirty.start {
            self.map.reach(last_offset);
            return Ok(None);
        }
        Ok(Some(Work::Mapping(Box::new(OrderedKeys::new(batch, seed)?))))
    }

    /// Adds the keys of a batch to the map. Returns the remaining work if the budget is spent.
    fn map_keys(
        &mut self,
        batch: &Batch,
        mut keys: Box<OrderedKeys>,
        budget: &mut CleaningBudget,
    ) -> Result<Option<Work>, Corruption> {
        loop {
            let record = match keys.advance(budget)? {
                Ordered::Paused => return Ok(Some(Work::Mapping(keys))),
                Ordered::Over => break,
                Ordered::Record(record) => record,
            };
            debug_assert!(
                self.map.latest() < Some(record.offset),
                "keys are mapped in offset order"
            );
            let key = record.key.filter(|_| record.offset >= self.dirty.start);
            if key.is_some_and(|key| !self.map.put(key, record.offset)) {
                // The map is full, so the round ends before this record.
                (self.dirty.end, self.is_map_complete) = (self.dirty.end.min(record.offset), true);
                return Ok(None);
            }
        }
        self.map.reach(batch.header().last_offset());
        Ok(None)
    }

    /// Copies the retained records of a batch. Returns the remaining work if the budget is spent.
    fn filter(
        &self,
        cx: &CleanerContext<'_>,
        stored: &StoredBatch,
        mut filtering: Box<Filtering>,
        output: &mut CleanedSegment,
        budget: &mut CleaningBudget,
    ) -> Result<Option<Work>, String> {
        let producer = cx.producers.state(stored.batch.header().producer_id);
        let filter = Filter {
            map: &self.map,
            now_ms: self.expiry.earliest_ms(self.started),
            new_horizon: self
                .expiry
                .latest_ms(self.started)
                .map(|it| it.saturating_add(cx.config.delete_retention_ms)),
            last_record: producer.as_ref().map(LastRecord::of),
            high_watermark: self.high_watermark,
        };
        let retained =
            match filter.advance(&stored.batch, &mut filtering, budget).map_err(reason)? {
                None => return Ok(Some(Work::Filtering(filtering))),
                Some(Filtered::Nothing) => return Ok(None),
                Some(Filtered::All) => stored.bytes.clone(),
                Some(Filtered::Part(batch)) => {
                    debug_assert_eq!(
                        batch.header().last_offset(),
                        stored.batch.header().last_offset(),
                        "a compacted batch keeps its last offset"
                    );
                    batch.bytes().clone()
                }
            };
        if let Fate::Marker(Some(entry)) = filtering.fate() {
            output.push_aborted(entry);
        }
        // A batch can grow if its client compressed better than this broker does.
        if !output.push(&retained, cx.config.index_interval_bytes) {
            return Err("the compacted data exceeds the segment size limit".to_owned());
        }
        Ok(None)
    }
}

fn reason(error: impl ToString) -> String {
    error.to_string()
}
