//! Finds the batches in the bytes of one segment, and checks them.
//!
//! The CRC of a batch covers neither its length, its offset nor its leader epoch. Those must agree
//! with the neighbouring batches and the segment's metadata.

use base::{LeaderEpoch, Offset, Uuid};
use crc_fast::Digest;
use records::{BatchHeader, HEADER_BYTES, LEGACY_HEADER_BYTES, MAGIC, crc_of, offsets};

use super::catalog::Span;
use super::rope::Rope;

/// The cost of a batch in the budget of a turn, besides its size.
pub(super) const BATCH_COST_BYTES: usize = 512;
const OFFSET_BYTES: usize = size_of::<i64>();

/// The start of a batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    pub(super) segment: Uuid,
    pub(super) position: usize,
    /// The batch does not start below this offset.
    pub(super) offset: Offset,
    /// If the offset index gave the position: the batch does not end above this offset.
    pub(super) indexed: Option<Offset>,
}

#[derive(Debug)]
pub(super) enum Step {
    /// The input starts with a valid batch of this size.
    Batch(BatchHeader, usize),
    /// At least this many further bytes are needed.
    Missing(usize),
    /// The budget is used up.
    Paused,
    /// The span has no further batch.
    End,
}

#[derive(Debug)]
pub(super) struct Verifier {
    /// The bytes from `place` on.
    pub(super) input: Rope,
    place: Place,
    /// How much input the next batch is known to need. It outlasts a loss of the input.
    needed: usize,
    /// The checksum of the first bytes of that batch.
    digest: Option<Box<(Digest, usize)>>,
}

impl Verifier {
    pub(super) fn new(place: Place) -> Self {
        Self { input: Rope::default(), place, needed: 0, digest: None }
    }

    pub(super) fn place(&self) -> Place {
        self.place
    }

    pub(super) fn step(&mut self, span: &Span, budget: &mut usize) -> Result<Step, &'static str> {
        let left = span.size - self.place.position;
        if left == 0 || self.place.offset >= span.end {
            return Ok(Step::End);
        }
        if let Some(missing) = self.require(HEADER_BYTES.min(left)) {
            return Ok(missing);
        }
        let header = self.input.header(0);
        let size = self.check_header(span, &header, left)?;
        // A log that was once compacted has gaps. A corrupt offset also overlaps the next batch.
        let follows_gap = header.base_offset > self.place.offset && size < left;
        if let Some(missing) =
            self.require(left.min(size + usize::from(follows_gap) * OFFSET_BYTES))
        {
            return Ok(missing);
        }
        match follows_gap.then(|| Offset(i64::from_be_bytes(self.input.array(size)))) {
            Some(next) if next <= header.last_offset() => return Err("overlaps the next batch"),
            Some(next) if next >= span.segment_end => {
                return Err("follows a gap, and the next batch has an invalid offset");
            }
            _ => {}
        }
        match self.checksum(&header, size, budget) {
            None => Ok(Step::Paused),
            Some(crc) if crc != header.crc => Err("has a wrong CRC"),
            Some(_) if header.base_offset >= span.end => Ok(Step::End),
            Some(_) if header.last_offset() >= span.end => Err("crosses the end of a leader epoch"),
            Some(_) => Ok(Step::Batch(header, size)),
        }
    }

    /// Moves past the batch that [`Self::step`] has returned.
    pub(super) fn advance(&mut self, header: &BatchHeader, size: usize) {
        self.input.advance(size);
        let (position, offset) = (self.place.position + size, header.next_offset());
        (self.place, self.needed) = (Place { position, offset, indexed: None, ..self.place }, 0);
    }

    fn require(&mut self, bytes: usize) -> Option<Step> {
        self.needed = self.needed.max(bytes);
        (self.input.len() < self.needed).then(|| Step::Missing(self.needed - self.input.len()))
    }

    fn check_header(
        &self,
        span: &Span,
        header: &BatchHeader,
        left: usize,
    ) -> Result<usize, &'static str> {
        let size_min = if header.magic == MAGIC { HEADER_BYTES } else { LEGACY_HEADER_BYTES };
        let sizes = size_min..=left.min(span.batch_bytes_max);
        let (first, last) = (header.base_offset, header.last_offset());
        // The metadata lacks the epochs below the log start offset at the time of the copy.
        let epoch = span.epoch_at(last).filter(|_| header.leader_epoch != LeaderEpoch::NONE);
        if !(0..=MAGIC).contains(&header.magic) {
            Err("has an unknown format")
        } else if first < self.place.offset || last < first || last >= span.segment_end {
            Err("has offsets that are out of order")
        } else if self.place.indexed.is_some_and(|indexed| last > indexed) {
            Err("has other offsets than its index entry")
        } else if epoch.is_some_and(|epoch| epoch != header.leader_epoch) {
            Err("has another leader epoch than the segment's metadata")
        } else {
            header.batch_bytes().filter(|size| sizes.contains(size)).ok_or("has an invalid length")
        }
    }

    fn checksum(&mut self, header: &BatchHeader, size: usize, budget: &mut usize) -> Option<u32> {
        let allowed = *budget;
        if size <= allowed
            && self.digest.is_none()
            && header.magic == MAGIC
            && let Some(batch) = self.input.slices(0..size).next().filter(|it| it.len() == size)
        {
            *budget = allowed.saturating_sub(size + BATCH_COST_BYTES);
            return Some(crc_of(&batch[offsets::ATTRIBUTES..]));
        }
        let (digest, done) = &mut **self.digest.get_or_insert_with(|| {
            let head = self.input.array::<LEGACY_HEADER_BYTES>(0);
            Box::new((header.digest(&head), head.len()))
        });
        let end = size.min(*done + allowed);
        self.input.slices(*done..end).for_each(|slice| digest.update(slice));
        *budget = allowed.saturating_sub(end - *done + BATCH_COST_BYTES);
        *done = end;
        self.digest.take_if(|_| end == size).map(|it| it.0.finalize() as u32)
    }
}
