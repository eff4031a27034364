//! Finds the first record at or after a timestamp, or the first with the largest timestamp.

use base::Offset;
use bytes::Bytes;
use io_api::Tunable;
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

/// The work with which a walk scans an uncompressed batch that it has read anyway. A batch that
/// needs more joins the queue.
const ATTEMPT_WORK: Tunable = Tunable::new("first scan", 1, 16 << 10);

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

/// What a search does next about the choice of its segment.
enum Choice {
    /// The largest timestamp of the segment at this index must be read first.
    Load(usize),
    /// The segment at this index may have the record with this timestamp, or a later one.
    Search(usize, i64),
    NoSegment,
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

    /// A search that needs no read starts with a dummy one, so that its result is always an event.
    pub(super) fn first_read(&mut self, segments: &Segments) -> Next {
        match self.choose_segment(segments) {
            read @ Next::Read { .. } => read,
            _ => {
                *self = self.restarted_at(segments[0].base);
                Next::Read { file: segments.log_of(&segments[0]), position: 0, length: 1 }
            }
        }
    }

    /// Starts again from the segment with this base offset.
    pub(super) fn restart_at(&mut self, segments: &Segments, base: Offset) -> Next {
        *self = self.restarted_at(base);
        self.choose_segment(segments)
    }

    /// Whether every segment is known to have only earlier timestamps.
    pub(super) fn is_futile(segments: &Segments, timestamp: i64) -> bool {
        matches!(Self::new(Some(timestamp), segments[0].base).choice(segments), Choice::NoSegment)
    }

    /// `None` while the largest timestamp is sought and not yet known.
    pub(super) fn timestamp(&self) -> Option<i64> {
        self.timestamp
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
                let read_from = walk.read_position();
                match walk.on_read(bytes, matches) {
                    Walked::Found { position, bytes: length } => {
                        let within = u64::from(position).checked_sub(read_from);
                        let rest = within.map(|it| bytes.slice(it as usize..)).unwrap_or_default();
                        self.try_scan(segments, at, position, &rest).unwrap_or_else(|| {
                            self.stage = Stage::Batch { position, length };
                            Next::QueueBatch
                        })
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

    /// Scans the batch at `position` at once, if `bytes` start with all of it and that takes little
    /// work. The least step of a decompression would not.
    fn try_scan(
        &mut self,
        segments: &Segments,
        at: usize,
        position: u32,
        bytes: &Bytes,
    ) -> Option<Next> {
        BatchHeader::stored(bytes).filter(|it| !it.is_compressed())?;
        let StoredBatch { batch, bytes } = StoredBatch::read(bytes).ok()??;
        let end = position + bytes.len() as u32;
        self.stage = Stage::Records(Box::new(BatchScan { batch, end, records: None }));
        let next = self.scan_batch(segments, at, &mut ATTEMPT_WORK.count(segments.tuning()));
        (!matches!(next, Next::ScanBatch)).then_some(next)
    }

    /// Chooses the segment that holds the record. Unknown largest timestamps are read one by one.
    fn choose_segment(&mut self, segments: &Segments) -> Next {
        match self.choice(segments) {
            Choice::Load(at) => self.read_largest_timestamp(segments, at),
            Choice::Search(at, timestamp) => {
                self.timestamp = Some(timestamp);
                self.search_time_index(segments, at)
            }
            Choice::NoSegment => Next::Timestamp(None),
        }
    }

    fn choice(&self, segments: &Segments) -> Choice {
        let (mut choice, mut largest_of_all) = (Choice::NoSegment, NO_TIMESTAMP);
        for at in segments.index_from(self.first_segment)..segments.len() {
            let largest = match segments.is_active(at) {
                true => segments.active_index().largest_timestamp(),
                false if segments[at].lacks_timestamp() => return Choice::Load(at),
                false => segments[at].largest_timestamp.get().unwrap_or(NO_TIMESTAMP),
            };
            match self.timestamp {
                Some(wanted) if largest >= wanted => return Choice::Search(at, wanted),
                Some(wanted) if largest == NO_TIMESTAMP && may_hide(segments, at, wanted) => {
                    return Choice::Search(at, wanted);
                }
                None if largest > largest_of_all && !self.only_loads => {
                    (choice, largest_of_all) = (Choice::Search(at, largest), largest);
                }
                _ => {}
            }
        }
        choice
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
        let first = match segments.is_active(at) {
            true => segments.first_timestamp(),
            false => segments[at].first_timestamp.get(),
        };
        if segments[at].time_entries == 0 || first.is_some_and(|it| wanted <= it) {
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
        if segments[at].offset_entries == 0 || key == 0 {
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
        self.restart_at(segments, next.base)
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
