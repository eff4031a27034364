//! Finds the first record at or after a timestamp, or the first with the largest timestamp.

use base::Offset;
use bytes::Bytes;
use records::{
    Batch, BatchError, BatchHeader, NO_TIMESTAMP, RecordSearch, SearchStep, StoredBatch,
};

use super::Next;
use super::index_search::IndexSearch;
use super::walk::{Walk, Walked};
use crate::index::{self, TIME_ENTRY_BYTES, TimeEntry};
use crate::names;
use crate::segments::Segments;
use crate::step::FoundTimestamp;

#[derive(Debug)]
pub(super) struct TimestampSearch {
    /// `None` asks for the largest timestamp of the log.
    requested: Option<i64>,
    /// `None` until that largest timestamp is known.
    timestamp: Option<i64>,
    segment: Offset,
    /// Earlier segments were searched without a result.
    first_segment: Offset,
    /// Whether it ends, without a record, once the largest timestamp of each segment is known.
    only_loads: bool,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Starting,
    /// The last entry of a time index is read, for the segment's largest timestamp.
    LargestTimestamp,
    TimeIndex(IndexSearch),
    OffsetIndex(IndexSearch),
    Walk(Walk),
    /// This batch may hold the record. It is read only at the head of the batch queue, which bounds
    /// the memory of all searches.
    Batch {
        position: u32,
        length: u32,
    },
    Records(Box<BatchScan>),
}

#[derive(Debug)]
struct BatchScan {
    batch: Batch,
    /// The position of the next batch.
    end: u32,
    /// Created on first use, because its decompression window takes memory.
    records: Option<RecordSearch>,
}

/// In these methods, `at` is the index of the search's segment.
impl TimestampSearch {
    pub(super) fn new(requested: Option<i64>, segment: Offset) -> Self {
        let (timestamp, stage) = (requested, Stage::Starting);
        Self { requested, timestamp, segment, first_segment: segment, only_loads: false, stage }
    }

    /// Loads the unknown largest timestamps, from that of the segment at `at` on.
    pub(super) fn loading(segments: &Segments, at: usize) -> (Self, Next) {
        let mut search = Self { only_loads: true, ..Self::new(None, segments[at].base) };
        let first_read = search.read_largest_timestamp(segments, at);
        (search, first_read)
    }

    pub(super) fn restarted_at(&self, segment: Offset) -> Self {
        Self { only_loads: self.only_loads, ..Self::new(self.requested, segment) }
    }

    /// A search starts with a dummy read, so that its result is always an event.
    pub(super) fn first_read(segments: &Segments) -> Next {
        Next::Read { file: segments.log_of(&segments[0]), position: 0, length: 1 }
    }

    pub(super) fn is_starting(&self) -> bool {
        matches!(self.stage, Stage::Starting)
    }

    pub(super) fn segment(&self) -> Offset {
        self.segment
    }

    pub(super) fn holds_batch(&self) -> bool {
        matches!(self.stage, Stage::Records(_))
    }

    pub(super) fn large_window_bytes(&self) -> usize {
        let Stage::Records(scan) = &self.stage else { return 0 };
        scan.records.as_ref().map_or(0, RecordSearch::large_window_bytes)
    }

    pub(super) fn on_read(&mut self, segments: &mut Segments, at: usize, bytes: &Bytes) -> Next {
        match &mut self.stage {
            Stage::Starting => self.choose_segment(segments),
            Stage::LargestTimestamp => {
                let entry = bytes[..].try_into().map(TimeEntry::read);
                let largest = entry.map_or(NO_TIMESTAMP, |entry| entry.timestamp);
                segments.at_mut(at).largest_timestamp.set(largest);
                self.choose_segment(segments)
            }
            Stage::TimeIndex(search) => match search.on_read(bytes) {
                Some(relative_offset) => self.search_offset_index(segments, at, relative_offset),
                None => search.next_read(),
            },
            Stage::OffsetIndex(search) => match search.on_read(bytes) {
                Some(position) => self.walk_from(segments, at, position),
                None => search.next_read(),
            },
            Stage::Walk(walk) => {
                let (timestamp, start) = (self.timestamp, segments.local_log_start_offset());
                let matches = |header: &BatchHeader| {
                    timestamp.is_some_and(|wanted| header.max_timestamp >= wanted)
                        && header.last_offset() >= start
                };
                match walk.on_read(bytes, matches) {
                    Walked::Found { position, bytes } => {
                        self.stage = Stage::Batch { position, length: bytes };
                        Next::QueueBatch
                    }
                    Walked::Pending => walk.next_read(segments, at).unwrap_or(Next::Corrupt),
                    Walked::End => self.search_next_segment(segments, at),
                    Walked::Corrupt => Next::Corrupt,
                }
            }
            Stage::Batch { position, length } => {
                let end = position.checked_add(*length).expect("a segment is below 2 GB");
                let Ok(Some(StoredBatch { batch, .. })) = StoredBatch::read(bytes) else {
                    return Next::Corrupt;
                };
                self.stage = Stage::Records(Box::new(BatchScan { batch, end, records: None }));
                Next::ScanBatch
            }
            Stage::Records(_) => unreachable!("a batch scan has no read in flight"),
        }
    }

    pub(super) fn read_batch(&self, segments: &Segments, at: usize) -> Next {
        let Stage::Batch { position, length } = self.stage else {
            unreachable!("{self:?} has no batch to read")
        };
        Next::Read { file: segments.log_of(&segments[at]), position: u64::from(position), length }
    }

    pub(super) fn scan_batch(
        &mut self,
        segments: &Segments,
        at: usize,
        budget: &mut usize,
    ) -> Next {
        let Stage::Records(scan) = &mut self.stage else { unreachable!("{self:?} has no batch") };
        let wanted = self.timestamp.unwrap_or(NO_TIMESTAMP);
        let start = segments.local_log_start_offset();
        let (leader_epoch, end) = (scan.batch.header().leader_epoch, scan.end);
        match scan.advance(budget, |offset, timestamp| timestamp >= wanted && offset >= start) {
            Ok(SearchStep::Paused) => Next::ScanBatch,
            Ok(SearchStep::NotFound) => self.walk_from(segments, at, end),
            Ok(SearchStep::Found { offset, timestamp }) => {
                Next::Timestamp(Some(FoundTimestamp { timestamp, offset, leader_epoch }))
            }
            Err(error) => {
                let partition = segments.partition();
                tracing::warn!(%partition, %error, "cannot search an unreadable batch");
                Next::Corrupt
            }
        }
    }

    /// Chooses the segment that holds the record. Unknown largest timestamps are read one by one.
    fn choose_segment(&mut self, segments: &mut Segments) -> Next {
        let mut largest_of_all = None;
        for at in segments.index_from(self.first_segment)..segments.len() {
            if segments.is_active(at) {
                let largest = segments.active_index().largest_timestamp();
                segments.at_mut(at).largest_timestamp.set(largest);
            } else if segments[at].time_entries == 0 && segments[at].largest_timestamp.is_unknown()
            {
                segments.at_mut(at).largest_timestamp.set(NO_TIMESTAMP);
            }
            let Some(largest) = segments[at].largest_timestamp.get() else {
                return self.read_largest_timestamp(segments, at);
            };
            match self.timestamp {
                Some(wanted) if largest >= wanted => return self.search_time_index(segments, at),
                Some(wanted) if largest == NO_TIMESTAMP && may_hide(segments, at, wanted) => {
                    return self.search_time_index(segments, at);
                }
                None if largest > largest_of_all.map_or(NO_TIMESTAMP, |(_, largest)| largest) => {
                    largest_of_all = Some((at, largest));
                }
                _ => {}
            }
        }
        let Some((at, largest)) = largest_of_all.filter(|_| !self.only_loads) else {
            return Next::Timestamp(None);
        };
        self.timestamp = Some(largest);
        self.search_time_index(segments, at)
    }

    fn read_largest_timestamp(&mut self, segments: &Segments, at: usize) -> Next {
        (self.segment, self.stage) = (segments[at].base, Stage::LargestTimestamp);
        let position = u64::from(segments[at].time_entries - 1) * TIME_ENTRY_BYTES as u64;
        let file = segments.file(at, names::TIME_INDEX);
        Next::Read { file, position, length: TIME_ENTRY_BYTES as u32 }
    }

    fn search_time_index(&mut self, segments: &Segments, at: usize) -> Next {
        self.segment = segments[at].base;
        let wanted = self.timestamp.unwrap_or(NO_TIMESTAMP);
        if segments.is_active(at)
            && let Some(floor) = segments.active_index().time_floor(wanted)
        {
            return self.search_offset_index(segments, at, floor);
        }
        if segments[at].time_entries == 0 {
            return self.search_offset_index(segments, at, 0);
        }
        let search = IndexSearch::times(segments, at, wanted);
        let next = search.next_read();
        self.stage = Stage::TimeIndex(search);
        next
    }

    fn search_offset_index(
        &mut self,
        segments: &Segments,
        at: usize,
        relative_offset: u32,
    ) -> Next {
        let start = index::clamped(segments[at].base, segments.local_log_start_offset());
        let key = start.max(relative_offset);
        if segments.is_active(at)
            && let Some(position) = segments.active_index().floor(key)
        {
            return self.walk_from(segments, at, position);
        }
        if segments[at].offset_entries == 0 {
            return self.walk_from(segments, at, 0);
        }
        let search = IndexSearch::offsets(segments, at, key);
        let next = search.next_read();
        self.stage = Stage::OffsetIndex(search);
        next
    }

    fn walk_from(&mut self, segments: &Segments, at: usize, position: u32) -> Next {
        let walk = Walk::new(position, segments.written_bytes(at), segments.tuning());
        let next = walk.next_read(segments, at);
        self.stage = Stage::Walk(walk);
        next.unwrap_or_else(|| self.search_next_segment(segments, at))
    }

    /// The segment reaches the timestamp only below the log start offset.
    fn search_next_segment(&mut self, segments: &Segments, at: usize) -> Next {
        let Some(next) = segments.get(at + 1) else { return Next::Timestamp(None) };
        *self = self.restarted_at(next.base);
        Self::first_read(segments)
    }
}

impl BatchScan {
    fn advance(
        &mut self,
        budget: &mut usize,
        matches: impl Fn(Offset, i64) -> bool,
    ) -> Result<SearchStep, BatchError> {
        let records = match &mut self.records {
            Some(records) => records,
            empty => empty.insert(RecordSearch::new(&self.batch)?),
        };
        let searched = records.advance(*budget, matches);
        *budget = budget.saturating_sub(records.take_work());
        searched
    }
}

/// Recovery builds no indexes for a segment that it keeps for a repair, so only the modification
/// time bounds its timestamps. An intact segment without index entries has few batches to walk.
fn may_hide(segments: &Segments, at: usize, timestamp: i64) -> bool {
    let segment = &segments[at];
    let is_unindexed = segment.bytes > 0 && segment.offset_entries == 0;
    is_unindexed && !segments.is_active(at) && timestamp <= segment.modified_ms
}
