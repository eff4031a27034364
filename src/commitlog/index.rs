//! The two sparse indexes of a segment, and their file formats (`OffsetIndex`, `TimeIndex`).

use base::Offset;
use base::wire::{DecodeError, Reader};
use bytes::{BufMut, Bytes, BytesMut};
use records::{BatchHeader, NO_TIMESTAMP};

use crate::names;

/// The size of an entry of the `.index` file: relative offset and position, 4 bytes each.
pub(crate) const OFFSET_ENTRY_BYTES: usize = 8;
/// The size of an entry of the `.timeindex` file: timestamp, 8 bytes, and relative offset, 4.
pub(crate) const TIME_ENTRY_BYTES: usize = 12;

/// The batch that begins at `position` ends with this offset, relative to the segment's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OffsetEntry {
    pub(crate) relative_offset: u32,
    pub(crate) position: u32,
}

impl OffsetEntry {
    pub(crate) fn read(bytes: [u8; OFFSET_ENTRY_BYTES]) -> Self {
        let [a, b, c, d, e, f, g, h] = bytes;
        Self {
            relative_offset: u32::from_be_bytes([a, b, c, d]),
            position: u32::from_be_bytes([e, f, g, h]),
        }
    }
}

/// The largest timestamp up to and including the batch that ends with this offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimeEntry {
    pub(crate) timestamp: i64,
    pub(crate) relative_offset: u32,
}

impl TimeEntry {
    pub(crate) fn read(bytes: [u8; TIME_ENTRY_BYTES]) -> Self {
        let [a, b, c, d, e, f, g, h, i, j, k, l] = bytes;
        Self {
            timestamp: i64::from_be_bytes([a, b, c, d, e, f, g, h]),
            relative_offset: u32::from_be_bytes([i, j, k, l]),
        }
    }
}

/// A number of entries of each index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct EntryCounts {
    pub(crate) offsets: u32,
    pub(crate) times: u32,
}

/// Consecutive entries of an index file.
#[derive(Debug)]
pub(crate) struct IndexPart {
    pub(crate) extension: &'static str,
    pub(crate) position: u64,
    pub(crate) content: Bytes,
}

/// The indexes of a segment that is active or being rebuilt. Only their newest entries are in
/// memory, and always the last one of each.
#[derive(Clone, Debug, Default)]
#[repr(C)] // The fields that every append uses come first, so that they share cache lines.
pub(crate) struct SegmentIndex {
    state: IndexState,
    /// The entries before those in memory. They are in the files.
    stored: EntryCounts,
    offsets: Vec<OffsetEntry>,
    times: Vec<TimeEntry>,
}

/// A savepoint of the indexes, for a rollback.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct IndexState {
    entries: EntryCounts,
    bytes_since_entry: u64,
    largest: Option<TimeEntry>,
}

impl IndexState {
    pub(crate) fn entries(&self) -> EntryCounts {
        self.entries
    }
}

impl SegmentIndex {
    /// Loads the index files of a cleanly closed segment, up to the first entry that does not
    /// increase. Kafka pads the indexes of its metadata log with zeros.
    pub(crate) fn load(offsets: &[u8], times: &[u8]) -> Self {
        Self::load_after(EntryCounts::default(), offsets, times)
    }

    /// Like [`Self::load`], for the ends of files whose first entries were `skipped`.
    pub(crate) fn load_after(skipped: EntryCounts, offsets: &[u8], times: &[u8]) -> Self {
        let mut index = Self { stored: skipped, ..Self::default() };
        for bytes in offsets.as_chunks::<OFFSET_ENTRY_BYTES>().0 {
            let entry = OffsetEntry::read(*bytes);
            let rises = index.offsets.last().is_none_or(|last| {
                entry.relative_offset > last.relative_offset && entry.position > last.position
            });
            // The first batch of a segment has no entry, so that position 0 is padding.
            if !rises || entry.position == 0 {
                break;
            }
            index.offsets.push(entry);
        }
        for bytes in times.as_chunks::<TIME_ENTRY_BYTES>().0 {
            let entry = TimeEntry::read(*bytes);
            let rises = index.times.last().is_none_or(|last| {
                entry.timestamp > last.timestamp && entry.relative_offset >= last.relative_offset
            });
            if !rises || (entry.timestamp == 0 && entry.relative_offset == 0) {
                break;
            }
            index.times.push(entry);
        }
        index.state.largest = index.times.last().copied();
        index.state.entries.offsets = skipped.offsets + index.offsets.len() as u32;
        index.state.entries.times = skipped.times + index.times.len() as u32;
        index
    }

    /// Accounts for a batch at `position` in the segment that begins at `base`.
    ///
    /// An entry is made before the batch that crosses the interval, as `LogSegment.append` does.
    #[inline(always)]
    pub(crate) fn add(&mut self, base: Offset, header: &BatchHeader, position: u32, interval: u32) {
        let relative_offset = relative(base, header.last_offset());
        self.raise_largest(base, header);
        if self.state.bytes_since_entry > u64::from(interval) {
            self.offsets.push(OffsetEntry { relative_offset, position });
            self.add_largest_time();
            self.state.bytes_since_entry = 0;
            self.state.entries.offsets += 1;
        }
        self.state.bytes_since_entry += header.batch_bytes().unwrap_or(0) as u64;
    }

    /// Accounts for the timestamp of a batch alone.
    pub(crate) fn raise_largest(&mut self, base: Offset, header: &BatchHeader) {
        if header.max_timestamp > self.largest_timestamp() {
            let relative_offset = relative(base, header.last_offset());
            let timestamp = header.max_timestamp;
            self.state.largest = Some(TimeEntry { timestamp, relative_offset });
        }
    }

    /// Sets the log bytes after the last loaded entry.
    pub(crate) fn set_bytes_since_entry(&mut self, bytes: u64) {
        self.state.bytes_since_entry = bytes;
    }

    /// Adds the entry of the largest timestamp, with which every sealed time index ends.
    pub(crate) fn add_largest_time(&mut self) {
        let last = self.times.last().map_or(NO_TIMESTAMP, |entry| entry.timestamp);
        if let Some(largest) = self.state.largest
            && largest.timestamp > last
        {
            self.times.push(largest);
            self.state.entries.times += 1;
        }
    }

    /// Whether a file of `bytes_max` has no room for a further entry; the time index keeps room
    /// for its last one.
    pub(crate) fn is_full(&self, bytes_max: u32) -> bool {
        let EntryCounts { offsets, times } = self.state.entries;
        offsets >= bytes_max / OFFSET_ENTRY_BYTES as u32
            || times + 1 >= bytes_max / TIME_ENTRY_BYTES as u32
    }

    /// All entries, in the files and in memory.
    pub(crate) fn entries(&self) -> EntryCounts {
        self.state.entries
    }

    /// The entries that are only in the files.
    pub(crate) fn stored(&self) -> EntryCounts {
        self.stored
    }

    pub(crate) fn state(&self) -> IndexState {
        self.state
    }

    /// Removes the entries added since `state`.
    pub(crate) fn restore(&mut self, state: IndexState) {
        let (offsets, times) = self.in_memory(state.entries);
        self.offsets.truncate(offsets);
        self.times.truncate(times);
        self.state = state;
        debug_assert!(self.has_every_entry(), "a savepoint counts only index entries that exist");
    }

    /// Frees the first `written` entries, which are in the files, except for the last of each.
    pub(crate) fn release(&mut self, written: EntryCounts) {
        let (offsets, times) = self.in_memory(written);
        self.stored.offsets += release_before_last(&mut self.offsets, offsets);
        self.stored.times += release_before_last(&mut self.times, times);
        debug_assert!(self.has_every_entry(), "each index entry is in its file or in memory");
    }

    fn has_every_entry(&self) -> bool {
        self.in_memory(self.state.entries) == (self.offsets.len(), self.times.len())
    }

    /// How many of the first `entries` are in memory.
    fn in_memory(&self, entries: EntryCounts) -> (usize, usize) {
        let EntryCounts { offsets, times } = self.stored;
        ((entries.offsets - offsets) as usize, (entries.times - times) as usize)
    }

    /// The entry of the largest timestamp so far.
    pub(crate) fn largest(&self) -> Option<TimeEntry> {
        self.state.largest
    }

    /// The offset entries in memory.
    pub(crate) fn offsets(&self) -> &[OffsetEntry] {
        &self.offsets
    }

    /// The position in the last entry up to `relative_offset`, or 0. `None` if the file has it.
    pub(crate) fn floor(&self, relative_offset: u32) -> Option<u32> {
        let above = self.offsets.partition_point(|it| it.relative_offset <= relative_offset);
        let found = self.offsets[..above].last().map(|entry| entry.position);
        found.or((self.stored.offsets == 0).then_some(0))
    }

    /// The relative offset in the last entry up to `timestamp`, or 0. `None` if the file has it.
    pub(crate) fn time_floor(&self, timestamp: i64) -> Option<u32> {
        let above = self.times.partition_point(|entry| entry.timestamp <= timestamp);
        let found = self.times[..above].last().map(|entry| entry.relative_offset);
        found.or((self.stored.times == 0).then_some(0))
    }

    /// What the two files need from memory to have the first `entries`.
    pub(crate) fn parts(&self, entries: EntryCounts) -> [IndexPart; 2] {
        let (offsets, times) = self.in_memory(entries);
        let mut bytes =
            BytesMut::with_capacity(offsets * OFFSET_ENTRY_BYTES + times * TIME_ENTRY_BYTES);
        for entry in &self.offsets[..offsets] {
            bytes.put_u32(entry.relative_offset);
            bytes.put_u32(entry.position);
        }
        let position = u64::from(self.stored.offsets) * OFFSET_ENTRY_BYTES as u64;
        let first =
            IndexPart { extension: names::INDEX, position, content: bytes.split().freeze() };
        for entry in &self.times[..times] {
            bytes.put_i64(entry.timestamp);
            bytes.put_u32(entry.relative_offset);
        }
        let position = u64::from(self.stored.times) * TIME_ENTRY_BYTES as u64;
        [first, IndexPart { extension: names::TIME_INDEX, position, content: bytes.freeze() }]
    }

    /// The largest timestamp so far, or −1.
    pub(crate) fn largest_timestamp(&self) -> i64 {
        self.state.largest.map_or(NO_TIMESTAMP, |entry| entry.timestamp)
    }
}

/// The form in a segment checkpoint.
impl SegmentIndex {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_u32(self.stored.offsets);
        bytes.put_u32(self.stored.times);
        bytes.put_u32(self.state.bytes_since_entry as u32);
        bytes.put_i64(self.largest_timestamp());
        bytes.put_u32(self.state.largest.map_or(0, |it| it.relative_offset));
        for IndexPart { content, .. } in self.parts(self.entries()) {
            bytes.put_u32(content.len() as u32);
            bytes.put(content);
        }
    }

    /// `None` if no index can have these entries.
    pub(crate) fn decode(reader: &mut Reader) -> Result<Option<Self>, DecodeError> {
        let stored = EntryCounts { offsets: reader.u32()?, times: reader.u32()? };
        let bytes_since_entry = reader.u32()?.into();
        let largest = TimeEntry { timestamp: reader.i64()?, relative_offset: reader.u32()? };
        let largest = Some(largest).filter(|it| it.timestamp > NO_TIMESTAMP);
        let mut part = || reader.u32().and_then(|length| reader.take(length as usize));
        let offsets = Vec::from_iter(part()?.as_chunks().0.iter().map(|it| OffsetEntry::read(*it)));
        let times = Vec::from_iter(part()?.as_chunks().0.iter().map(|it| TimeEntry::read(*it)));
        let total = |stored: u32, count: usize| {
            stored.checked_add(count as u32).filter(|_| stored == 0 || count > 0)
        };
        let totals = total(stored.offsets, offsets.len()).zip(total(stored.times, times.len()));
        Ok(totals.map(|totals| {
            let entries = EntryCounts { offsets: totals.0, times: totals.1 };
            Self {
                stored,
                offsets,
                times,
                state: IndexState { entries, bytes_since_entry, largest },
            }
        }))
    }
}

/// Removes the first `count` entries, except for the last of them. Returns how many it has removed.
fn release_before_last<T>(entries: &mut Vec<T>, count: usize) -> u32 {
    let removed = count.saturating_sub(1);
    entries.drain(..removed);
    entries.shrink_to_fit();
    removed as u32
}

/// Whether the indexes of the segment at `base` can represent `offset`.
pub(crate) fn fits(base: Offset, offset: Offset) -> bool {
    (0..=i64::from(i32::MAX)).contains(&offset.0.wrapping_sub(base.0))
}

/// `offset` relative to `base`. [`fits`] must hold.
pub(crate) fn relative(base: Offset, offset: Offset) -> u32 {
    u32::try_from(offset.0 - base.0).expect("offsets of a segment fit its indexes")
}

/// `offset` relative to `base`, clamped to the range of an index entry.
pub(crate) fn clamped(base: Offset, offset: Offset) -> u32 {
    (offset.0 - base.0).clamp(0, i64::from(i32::MAX)) as u32
}
