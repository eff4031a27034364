//! Consecutive bytes in several blocks.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use records::{BatchHeader, HEADER_BYTES};

use super::cache::Block;

/// Positions of a segment's log within one block.
#[derive(Debug)]
pub(super) struct Piece {
    pub(super) block: Arc<Block>,
    pub(super) range: Range<usize>,
}

/// A sequence of pieces whose blocks have been downloaded.
#[derive(Debug, Default)]
pub(super) struct Rope {
    pieces: VecDeque<Piece>,
    len: usize,
}

impl Rope {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn front(&self) -> Option<&Piece> {
        self.pieces.front()
    }

    pub(super) fn push(&mut self, block: &Arc<Block>, range: Range<usize>) {
        self.len += range.len();
        match self.pieces.back_mut() {
            Some(last) if Arc::ptr_eq(&last.block, block) && last.range.end == range.start => {
                last.range.end = range.end;
            }
            _ => self.pieces.push_back(Piece { block: Arc::clone(block), range }),
        }
    }

    /// Drops the first bytes.
    pub(super) fn advance(&mut self, mut count: usize) {
        self.len -= count;
        while let Some(piece) = self.pieces.pop_front_if(|it| it.range.len() <= count) {
            count -= piece.range.len();
        }
        if let Some(piece) = self.pieces.front_mut() {
            piece.range.start += count;
        }
    }

    /// The blocks and positions of as much of `range` as the rope has.
    pub(super) fn pieces(
        &self,
        range: Range<usize>,
    ) -> impl Iterator<Item = (&Arc<Block>, Range<usize>)> {
        let (mut skip, mut left) = (range.start, range.len());
        let pieces = self.pieces.iter().map_while(move |Piece { block, range }| {
            let start = range.end.min(range.start + skip);
            let taken = (left > 0).then_some(start..range.end.min(start + left))?;
            (skip, left) = (skip - (start - range.start), left - taken.len());
            Some((block, taken))
        });
        pieces.filter(|(_, range)| !range.is_empty())
    }

    pub(super) fn slices(&self, range: Range<usize>) -> impl Iterator<Item = &[u8]> {
        self.pieces(range).map(|(block, range)| block.slice(range))
    }

    /// Copies the first bytes.
    pub(super) fn copy(&self, count: usize) -> Bytes {
        Vec::from_iter(self.slices(0..count)).concat().into()
    }

    /// The bytes from `at` on, padded with zeros.
    pub(super) fn array<const N: usize>(&self, at: usize) -> [u8; N] {
        let (mut array, mut filled) = ([0; N], 0);
        for slice in self.slices(at..at + N) {
            array[filled..filled + slice.len()].copy_from_slice(slice);
            filled += slice.len();
        }
        array
    }

    pub(super) fn header(&self, at: usize) -> BatchHeader {
        BatchHeader::stored(&self.array::<HEADER_BYTES>(at)).expect("no header is longer")
    }
}
