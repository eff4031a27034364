//! Finds a batch whose base offset is too high. The CRC does not cover that field, so the batch
//! looks as if it followed a gap. It would make this log the longest in an election.

use base::Offset;
use records::BatchHeader;

/// A batch that starts above the end of its predecessor.
#[derive(Clone, Copy, Debug)]
pub(super) struct Jump {
    pub(super) position: u64,
    from: Offset,
    to: Offset,
    /// Where the batch would end without the gap.
    end_without_gap: Offset,
    /// Whether the next batch starts there.
    pub(super) is_refuted: bool,
}

impl Jump {
    pub(super) fn of(position: u64, from: Offset, header: &BatchHeader) -> Option<Self> {
        (header.base_offset > from).then(|| Self {
            position,
            from,
            to: header.base_offset,
            end_without_gap: from.plus(i64::from(header.last_offset_delta) + 1),
            is_refuted: false,
        })
    }

    pub(super) fn compare(&mut self, next: &BatchHeader) {
        self.is_refuted = next.base_offset == self.end_without_gap;
    }

    pub(super) fn is_one_bit(&self) -> bool {
        (self.from.0 ^ self.to.0).count_ones() == 1
    }
}
