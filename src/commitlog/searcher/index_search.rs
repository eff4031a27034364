//! Binary search in an index file for the last entry up to a key.

use io_api::{FileRef, Tunable};

use super::Next;
use crate::index::{OFFSET_ENTRY_BYTES, OffsetEntry, TIME_ENTRY_BYTES, TimeEntry};
use crate::names;
use crate::segments::Segments;

/// A range of at most this many entries is read at once.
const BLOCK_ENTRIES: Tunable = Tunable::new("index block", 1, 2048);

#[derive(Debug)]
pub(super) struct IndexSearch {
    file: FileRef,
    entry_bytes: usize,
    block_entries: u32,
    key: i64,
    /// The entry, if there is one, is in `low..high`.
    low: u32,
    high: u32,
    /// Whether the block at `low` is tried before the binary search.
    starts_at_low: bool,
}

impl IndexSearch {
    pub(super) fn offsets(segments: &Segments, at: usize, relative_offset: u32) -> Self {
        let (file, entries) = (segments.file(at, names::INDEX), segments[at].offset_entries);
        Self::new(segments, file, (entries, OFFSET_ENTRY_BYTES), relative_offset.into())
    }

    pub(super) fn times(segments: &Segments, at: usize, timestamp: i64) -> Self {
        let (file, entries) = (segments.file(at, names::TIME_INDEX), segments[at].time_entries);
        Self::new(segments, file, (entries, TIME_ENTRY_BYTES), timestamp)
    }

    fn new(
        segments: &Segments,
        file: FileRef,
        (high, entry_bytes): (u32, usize),
        key: i64,
    ) -> Self {
        let block_entries = BLOCK_ENTRIES.get(segments.tuning());
        Self { file, entry_bytes, block_entries, key, low: 0, high, starts_at_low: false }
    }

    /// The entry with this number is not above the key. A sequential reader's is in the same block.
    pub(super) fn start_at(&mut self, entry: u32) {
        if entry < self.high {
            (self.low, self.starts_at_low) = (entry, true);
        }
    }

    /// Once the search has ended, the number of the first entry that its last read has returned.
    pub(super) fn block_start(&self) -> u32 {
        self.low
    }

    pub(super) fn next_read(&self) -> Next {
        let (first, entries) = match self.high - self.low {
            few if few <= self.block_entries => (self.low, few),
            _ if self.starts_at_low => (self.low, self.block_entries),
            many => (self.low + many / 2, 1),
        };
        let bytes = self.entry_bytes as u32;
        let position = u64::from(first) * u64::from(bytes);
        Next::Read { file: self.file.clone(), position, length: entries * bytes }
    }

    /// Takes the bytes of a read. When the search ends, returns the value of the entry: a file
    /// position, or a relative offset. Without an entry that is 0, the start of the segment.
    pub(super) fn on_read(&mut self, bytes: &[u8]) -> Option<u32> {
        let mut values = bytes.chunks_exact(self.entry_bytes).map_while(|entry| {
            key_and_value(entry).filter(|(key, _)| *key <= self.key).map(|(_, value)| value)
        });
        if self.high - self.low <= self.block_entries {
            return Some(values.last().unwrap_or(0));
        }
        if self.starts_at_low {
            let (below, value) = values.fold((0, 0), |(below, _), value| (below + 1, value));
            if below < self.block_entries {
                return Some(value);
            }
            (self.low, self.starts_at_low) = (self.low + below - 1, false);
            return None;
        }
        let (middle, is_below) = (self.low + (self.high - self.low) / 2, values.next().is_some());
        *(if is_below { &mut self.low } else { &mut self.high }) = middle;
        None
    }
}

/// `None` for the padding that Kafka leaves after the last entry.
fn key_and_value(entry: &[u8]) -> Option<(i64, u32)> {
    if let Ok(bytes) = entry.try_into() {
        let OffsetEntry { relative_offset, position } = OffsetEntry::read(bytes);
        return (position > 0).then_some((relative_offset.into(), position));
    }
    let TimeEntry { timestamp, relative_offset } = TimeEntry::read(entry.try_into().ok()?);
    (timestamp != 0 || relative_offset != 0).then_some((timestamp, relative_offset))
}
