//! The known batch boundaries of a segment.
//!
//! A slice between two known positions needs no file read. The active segment records the position
//! of every batch. Older positions are thinned out, which bounds the memory and still leaves a next
//! one for a sequential reader.

use io_api::{Tunable, Tuning};

/// The newest positions are all kept, for tail readers and the high watermark.
const DENSE_MAX: Tunable = Tunable::new("dense positions", 1, 256);
/// The limit per segment: 64 KB of memory.
const POSITIONS_MAX: usize = 8192;
/// The initial distance between thinned positions, in bytes.
const SPACING_MIN: u32 = 4096;

/// A read from the offset starts at `position`: exactly the batches before it end below the offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchPosition {
    /// Relative to the segment's base offset.
    pub(crate) relative_offset: u32,
    pub(crate) position: u32,
}

/// Sorted by both offset and position.
#[derive(Clone, Debug)]
pub(crate) struct BatchPositions {
    positions: Vec<BatchPosition>,
    /// The positions before this index are thinned out.
    dense_from: usize,
    spacing: u32,
}

impl Default for BatchPositions {
    fn default() -> Self {
        Self::new()
    }
}

impl BatchPositions {
    pub(crate) const fn new() -> Self {
        Self { positions: Vec::new(), dense_from: 0, spacing: SPACING_MIN }
    }

    #[inline]
    pub(crate) fn memory_bytes(&self) -> usize {
        self.positions.capacity() * size_of::<BatchPosition>()
    }

    pub(crate) fn push(&mut self, entry: BatchPosition) {
        self.push_tuned(entry, Tuning::DEFAULT);
    }

    #[inline(always)]
    pub(crate) fn push_tuned(&mut self, entry: BatchPosition, tuning: Tuning) {
        let dense_max = DENSE_MAX.count(tuning);
        if let Some(last) = self.positions.last() {
            assert!(
                entry.relative_offset > last.relative_offset && entry.position > last.position,
                "batches are appended in order: {entry:?} after {last:?}"
            );
        }
        self.positions.push(entry);
        if self.positions.len() - self.dense_from >= 2 * dense_max {
            self.thin(self.positions.len() - dense_max);
        }
        if self.dense_from > POSITIONS_MAX - 2 * dense_max {
            self.spacing = self.spacing.saturating_mul(2);
            let end = self.dense_from;
            self.dense_from = 0;
            self.thin(end);
        }
    }

    /// The position of `offset`, if it is known exactly.
    pub(crate) fn position_of(&self, offset: u32) -> Option<u32> {
        if offset == 0 {
            return Some(0);
        }
        let index =
            self.positions.binary_search_by_key(&offset, |entry| entry.relative_offset).ok()?;
        Some(self.positions[index].position)
    }

    /// The last entry at or below `offset`, or the start of the segment.
    pub(crate) fn floor(&self, offset: u32) -> BatchPosition {
        let above = self.positions.partition_point(|entry| entry.relative_offset <= offset);
        let first = BatchPosition { relative_offset: 0, position: 0 };
        above.checked_sub(1).map_or(first, |index| self.positions[index])
    }

    pub(crate) fn last_up_to(&self, position: u32) -> Option<BatchPosition> {
        let above = self.positions.partition_point(|entry| entry.position <= position);
        Some(self.positions[above.checked_sub(1)?])
    }

    pub(crate) fn first_after(&self, position: u32) -> Option<BatchPosition> {
        let above = self.positions.partition_point(|entry| entry.position <= position);
        self.positions.get(above).copied()
    }

    /// Drops the entries after `position`.
    pub(crate) fn truncate_to(&mut self, position: u32) {
        self.positions.retain(|entry| entry.position <= position);
        self.dense_from = self.dense_from.min(self.positions.len());
    }

    /// Drops the positions that are thinned out, and frees their memory.
    pub(crate) fn keep_dense(&mut self, tuning: Tuning) {
        self.positions.drain(..std::mem::take(&mut self.dense_from));
        self.positions.shrink_to(2 * DENSE_MAX.count(tuning));
    }

    /// Thins out every position, when the segment is rolled.
    pub(crate) fn thin_all(&mut self) {
        self.thin(self.positions.len());
        self.positions.shrink_to_fit();
    }

    /// Thins out the positions in `dense_from..end`.
    fn thin(&mut self, end: usize) {
        let mut kept = self.dense_from;
        for index in self.dense_from..end {
            let entry = self.positions[index];
            let before = kept.checked_sub(1).map_or(0, |last| self.positions[last].position);
            if entry.position - before >= self.spacing {
                self.positions[kept] = entry;
                kept += 1;
            }
        }
        self.positions.drain(kept..end);
        self.dense_from = kept;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u32, bytes: u32) -> BatchPosition {
        BatchPosition { relative_offset: index, position: index * bytes }
    }

    #[test]
    fn the_newest_are_dense_and_the_memory_is_bounded() {
        let mut positions = BatchPositions::new();
        for index in 1..4_000_000 {
            positions.push(entry(index, 1000));
            assert!(positions.positions.len() <= POSITIONS_MAX);
        }
        for index in 4_000_000 - DENSE_MAX.default_count() as u32..4_000_000 {
            assert_eq!(positions.position_of(index), Some(index * 1000));
        }
        let mut before = entry(0, 0);
        for at in &positions.positions {
            assert_eq!(at.position, at.relative_offset * 1000);
            assert!(at.position - before.position <= 2 * positions.spacing);
            before = *at;
        }
        assert_eq!(positions.position_of(0), Some(0));
        assert_eq!(positions.floor(0), entry(0, 0));
        positions.truncate_to(3_999_990_000);
        assert_eq!(positions.last_up_to(u32::MAX), Some(entry(3_999_990, 1000)));
        assert_eq!(positions.first_after(3_999_989_000), Some(entry(3_999_990, 1000)));
        assert_eq!(positions.first_after(3_999_990_000), None);
        positions.thin_all();
        assert!(positions.positions.len() < POSITIONS_MAX);
    }
}
