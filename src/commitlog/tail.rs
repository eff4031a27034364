//! Caches the newest small batches of a log, for readers at its end.
//!
//! A follower caches nothing unless it is read, which spares it a copy of each batch.

use std::collections::VecDeque;

use base::Offset;
use bytes::{Bytes, BytesMut};
use io_api::{Part, Tunable, Tuning};
use records::HEADER_BYTES;

/// The cache size per log. Each batch is a copy, so that it pins no receive buffer.
pub(crate) const TAIL_BYTES_MAX: usize = 32 << 10;
const TAIL_BYTES: Tunable = Tunable::new("tail", 100, TAIL_BYTES_MAX as u32);
/// The largest batch that is copied and kept, in bytes; a larger one is sent from the file.
pub(crate) const TAIL_BATCH_BYTES_MAX: Tunable = Tunable::new("cached batch", 30, 4 << 10);

/// Small batches share allocations of up to this size.
const BLOCK_BYTES_MAX: usize = 2 << 10;
/// A larger batch has its own allocation. This bounds the unused rest of a block.
const SHARED_BATCH_BYTES_MAX: usize = 256;
/// A search compares this many of the newest batches one by one.
const SCANNED_MAX: usize = 4;

#[derive(Debug)]
struct Entry {
    base: Offset,
    next: Offset,
    bytes: Bytes,
}

/// Consecutive batches up to the log end.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    entries: VecDeque<Entry>,
    /// The unused rest of the allocation of the newest batches.
    block: BytesMut,
    /// The offset after the newest batch, whose entry has left the processor's cache.
    end: Offset,
    bytes: u32,
    /// [`TAIL_BYTES_MAX`] less what was added since the last read.
    reader_bytes: u32,
}

impl Tail {
    /// The log is being read, from this cache or not.
    #[inline]
    pub(crate) fn on_read(&mut self) {
        self.reader_bytes = TAIL_BYTES_MAX as u32;
    }

    /// Whether the log was read within the last [`TAIL_BYTES_MAX`], and since [`Self::clear`].
    pub(crate) fn has_reader(&self) -> bool {
        self.reader_bytes > 0
    }

    /// Copies a batch for [`Self::push`], with `header` in place of its own.
    #[inline(always)]
    pub(crate) fn copy(&mut self, batch: &[u8], header: Option<&[u8; HEADER_BYTES]>) -> Bytes {
        let size = batch.len();
        if size > SHARED_BATCH_BYTES_MAX {
            let mut copy = batch.to_vec();
            if let Some(header) = header {
                copy[..HEADER_BYTES].copy_from_slice(header);
            }
            return copy.into();
        }
        if self.block.capacity() < size {
            // A log that is rarely written reserves little.
            let batches = ((self.bytes as usize).min(BLOCK_BYTES_MAX) / size).max(1);
            self.block = BytesMut::with_capacity(batches * size);
        }
        self.block.extend_from_slice(batch);
        if let Some(header) = header {
            self.block[..HEADER_BYTES].copy_from_slice(header);
        }
        self.block.split().freeze()
    }

    /// Adds the newest batch, and evicts the oldest ones beyond the size limit.
    #[inline(always)]
    pub(crate) fn push(&mut self, base: Offset, next: Offset, bytes: Bytes, tuning: Tuning) {
        debug_assert!(self.entries.back().is_none_or(|last| last.next == self.end));
        if self.end != base && !self.entries.is_empty() {
            self.clear();
        }
        (self.end, self.bytes) = (next, self.bytes + bytes.len() as u32);
        self.reader_bytes = self.reader_bytes.saturating_sub(bytes.len() as u32);
        self.entries.push_back(Entry { base, next, bytes });
        while self.bytes > TAIL_BYTES.get(tuning)
            && let Some(oldest) = self.entries.pop_front()
        {
            self.bytes -= oldest.bytes.len() as u32;
        }
    }

    /// The batches and their entries.
    #[inline]
    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes as usize + self.entries.capacity() * size_of::<Entry>()
    }

    /// Also frees the memory.
    #[inline]
    pub(crate) fn clear(&mut self) {
        if self.entries.capacity() + self.block.capacity() > 0 || self.has_reader() {
            self.reset();
        }
    }

    #[inline(never)]
    fn reset(&mut self) {
        *self = Self::default();
    }

    /// The batches in `offset..up_to` that fit `bytes_max`; with `at_least_one`, at least the
    /// first. `None` unless a cached batch starts at `offset`.
    pub(crate) fn read(
        &self,
        offset: Offset,
        up_to: Offset,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Option<Vec<Part>> {
        let first = self.index_of(offset)?;
        let mut room = bytes_max;
        let mut parts = Vec::with_capacity((self.entries.len() - first).min(8));
        while let Some(entry) = self.entries.get(first + parts.len()) {
            let fits = entry.bytes.len() <= room || (parts.is_empty() && at_least_one);
            if entry.next > up_to || !fits {
                break;
            }
            room = room.saturating_sub(entry.bytes.len());
            parts.push(Part::Bytes(entry.bytes.clone()));
        }
        Some(parts)
    }

    /// The cached batch that covers exactly `offset..up_to`.
    #[inline(always)]
    pub(crate) fn only_batch(&self, offset: Offset, up_to: Offset) -> Option<&Bytes> {
        let entry = match self.entries.back()? {
            newest if newest.base == offset => newest,
            _ => &self.entries[self.index_of(offset)?],
        };
        (entry.next == up_to).then_some(&entry.bytes)
    }

    /// The cached batches that cover exactly `offset..up_to` and their size, if they fit the limit.
    pub(crate) fn all_batches(
        &self,
        offset: Offset,
        up_to: Offset,
        bytes_max: u32,
    ) -> Option<(Vec<Part>, u32)> {
        let end = match self.entries.back()?.next == up_to {
            true => self.entries.len(),
            false => self.index_of(up_to)?,
        };
        let entries = self.entries.range(self.index_of(offset)?..end);
        let bytes = entries.clone().map(|it| it.bytes.len() as u32).sum();
        let parts = entries.map(|it| Part::Bytes(it.bytes.clone()));
        (bytes <= bytes_max).then(|| (parts.collect(), bytes))
    }

    /// Most readers want one of the newest batches. A binary search would visit older entries,
    /// which have left the processor's cache.
    fn index_of(&self, base: Offset) -> Option<usize> {
        let mut newest = self.entries.iter().enumerate().rev().take(SCANNED_MAX);
        match newest.find(|(_, entry)| entry.base <= base) {
            Some((index, entry)) => (entry.base == base).then_some(index),
            None => self.entries.binary_search_by_key(&base, |entry| entry.base).ok(),
        }
    }

    /// Drops the batches that start below `start`, after compaction has changed them.
    pub(crate) fn forget_below(&mut self, start: Offset) {
        while let Some(oldest) = self.entries.pop_front_if(|entry| entry.base < start) {
            self.bytes -= oldest.bytes.len() as u32;
        }
    }

    /// Drops the batches from `end` on.
    pub(crate) fn truncate_to(&mut self, end: Offset) {
        while let Some(newest) = self.entries.pop_back_if(|entry| entry.next > end) {
            (self.end, self.bytes) = (newest.base, self.bytes - newest.bytes.len() as u32);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_whole_batches_within_limits() {
        let mut tail = Tail::default();
        for index in 0..100 {
            let bytes = Bytes::from(vec![index as u8; 1000]);
            tail.push(Offset(index * 10), Offset(index * 10 + 10), bytes, Tuning::DEFAULT);
        }
        assert!(tail.bytes as usize <= TAIL_BYTES_MAX);
        let read = |tail: &Tail, offset, up_to, bytes_max, one| {
            tail.read(Offset(offset), Offset(up_to), bytes_max, one).map(|parts| parts.len())
        };
        assert_eq!(read(&tail, 0, 1000, 5000, true), None);
        assert_eq!(read(&tail, 905, 1000, 5000, true), None);
        assert_eq!(read(&tail, 900, 1000, 5000, true), Some(5));
        assert_eq!(read(&tail, 980, 1000, 5000, true), Some(2));
        assert_eq!(read(&tail, 900, 925, 5000, true), Some(2));
        assert_eq!(read(&tail, 900, 1000, 999, false), Some(0));
        assert_eq!(read(&tail, 900, 1000, 999, true), Some(1));
        tail.truncate_to(Offset(985));
        assert_eq!(read(&tail, 970, 1000, 5000, true), Some(1));
        tail.forget_below(Offset(960));
        assert_eq!(read(&tail, 950, 1000, 5000, true), None);
        assert_eq!(read(&tail, 960, 1000, 5000, true), Some(2));
        tail.push(Offset(2000), Offset(2001), Bytes::from_static(b"after a gap"), Tuning::DEFAULT);
        assert_eq!(read(&tail, 970, 3000, 5000, true), None);
    }

    #[test]
    fn a_large_batch_does_not_abandon_the_block_of_the_small_ones() {
        let mut tail = Tail { bytes: TAIL_BYTES_MAX as u32, ..Tail::default() };
        let copy = |size| tail.copy(&vec![7; size], Some(&[1; HEADER_BYTES]));
        let [first, large, second] = [100, 3950, 100].map(copy);
        for (batch, size) in [(&first, 100), (&large, 3950)] {
            assert_eq!(
                batch.to_vec(),
                [vec![1; HEADER_BYTES], vec![7; size - HEADER_BYTES]].concat()
            );
        }
        assert_eq!(first.as_ptr_range().end, second.as_ptr());
    }
}
