//! Validates the offsets of the batches and records that are cleaned.
//!
//! The CRC of a batch covers neither its base offset nor its position, and an uncompressed batch is
//! stored with the record offsets that its client chose.

use base::{Offset, ProducerId};
use records::{Batch, BatchError, KeyScanStep, RecordKeys};

use super::{CleaningBudget, KeyHash, KeyHasher};

/// Why a batch is not cleaned.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Corruption {
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error("batch offsets {first}..={last} are outside {from}..{end}")]
    BatchOffsets { first: Offset, last: Offset, from: Offset, end: Offset },
    #[error("record offset {offset} is outside {from}..={last}")]
    RecordOffset { offset: Offset, from: Offset, last: Offset },
    #[error("the .txnindex contradicts the marker of producer {producer_id} at {offset}")]
    Marker { producer_id: ProducerId, offset: Offset },
}

/// Checks that a batch lies in `from..end`, and fits the indexes of the segment at `segment`.
pub(crate) fn check_offsets(
    batch: &Batch,
    segment: Offset,
    from: Offset,
    end: Offset,
) -> Result<(), Corruption> {
    let (first, last) = (batch.header().base_offset, batch.header().last_offset());
    let end = end.min(Offset(segment.0.saturating_add(1 << 31)));
    if from <= first && first <= last && last < end {
        return Ok(());
    }
    Err(Corruption::BatchOffsets { first, last, from, end })
}

/// The keys of a batch's records, whose offsets rise within the range that its header gives.
#[derive(Debug)]
pub(crate) struct OrderedKeys {
    keys: RecordKeys,
    hasher: KeyHasher,
    from: Offset,
    last: Offset,
}

/// The fields that decide whether a record is retained.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyedRecord {
    pub(crate) offset: Offset,
    pub(crate) key: Option<KeyHash>,
    pub(crate) has_value: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Ordered {
    Paused,
    Record(KeyedRecord),
    Over,
}

impl OrderedKeys {
    pub(crate) fn new(batch: &Batch, hash_seed: u64) -> Result<Self, BatchError> {
        let (keys, header) = (RecordKeys::new(batch)?, batch.header());
        let hasher = KeyHasher::new(hash_seed);
        Ok(Self { keys, hasher, from: header.base_offset, last: header.last_offset() })
    }

    /// Reads until the budget is spent or a record is complete.
    pub(crate) fn advance(&mut self, budget: &mut CleaningBudget) -> Result<Ordered, Corruption> {
        if budget.is_spent() {
            return Ok(Ordered::Paused);
        }
        let hasher = &mut self.hasher;
        let keyed = self.keys.advance(budget.left(), |piece, left| hasher.push(piece, left))?;
        budget.reads(self.keys.take_work());
        let (offset, has_key, has_value) = match keyed {
            KeyScanStep::Paused => return Ok(Ordered::Paused),
            KeyScanStep::Done => return Ok(Ordered::Over),
            KeyScanStep::Record { offset, has_key, has_value } => (offset, has_key, has_value),
        };
        let (from, last) = (self.from, self.last);
        if offset < from || offset > last {
            return Err(Corruption::RecordOffset { offset, from, last });
        }
        self.from = offset.plus(1);
        let hash = self.hasher.take();
        let key = has_key.then_some(hash);
        Ok(Ordered::Record(KeyedRecord { offset, key, has_value }))
    }
}
