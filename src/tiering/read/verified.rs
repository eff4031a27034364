//! Whole batches that are ready for a reader.

use std::collections::VecDeque;

use base::Offset;
use records::BatchHeader;

use super::rope::Rope;

/// The least distance between two marks. A lookup reads the headers after one mark.
const MARK_INTERVAL_BYTES: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct Verified {
    rope: Rope,
    /// The bytes that have left the rope.
    consumed: usize,
    /// The end of some batches, counted like `consumed`, and the offset after them.
    marks: VecDeque<(usize, Offset)>,
}

impl Verified {
    pub(super) fn rope(&self) -> &Rope {
        &self.rope
    }

    pub(super) fn len(&self) -> usize {
        self.rope.len()
    }

    /// The header and size of the first batch.
    pub(super) fn first(&self) -> Option<(BatchHeader, usize)> {
        self.batch_at(0)
    }

    /// Adds the batch at the start of `source`.
    pub(super) fn push(&mut self, source: &Rope, size: usize, next: Offset) {
        source.pieces(0..size).for_each(|(block, range)| self.rope.push(block, range));
        let end = self.consumed + self.len();
        if self.marks.back().is_none_or(|(last, _)| last + MARK_INTERVAL_BYTES <= end) {
            self.marks.push_back((end, next));
        }
    }

    /// The size and end of the first batches that lie below `up_to` and fit in `bytes_max`.
    pub(super) fn prefix(&self, up_to: Offset, bytes_max: usize) -> Option<(usize, Offset)> {
        let fits = |bytes, next| bytes <= bytes_max && next <= up_to;
        let count = self.marks.partition_point(|(end, next)| fits(end - self.consumed, *next));
        let mark = count.checked_sub(1).map(|index| self.marks[index]);
        let mut prefix = mark.map(|(end, next)| (end - self.consumed, next));
        loop {
            let at = prefix.map_or(0, |(bytes, _)| bytes);
            match self.batch_at(at).map(|(header, size)| (at + size, header.next_offset())) {
                Some((bytes, next)) if fits(bytes, next) => prefix = Some((bytes, next)),
                _ => return prefix,
            }
        }
    }

    /// Drops the batches below `offset`, and returns their size.
    pub(super) fn consume(&mut self, offset: Offset) -> usize {
        let Some((bytes, _)) = self.prefix(offset, usize::MAX) else { return 0 };
        self.rope.advance(bytes);
        self.consumed += bytes;
        while self.marks.pop_front_if(|(end, _)| *end <= self.consumed).is_some() {}
        bytes
    }

    fn batch_at(&self, at: usize) -> Option<(BatchHeader, usize)> {
        let header = (at < self.len()).then(|| self.rope.header(at))?;
        Some((header, header.batch_bytes().expect("the batch is verified")))
    }
}
