//! Filters a batch's records for compaction (`MemoryRecords.filterTo`). It works incrementally and
//! buffers only the output.

use base::Offset;

use crate::batch::Batch;
use crate::builder::BatchBuilder;
use crate::codec::{Codec, Compression};
use crate::error::BatchError;
use crate::header::{BatchHeader, NO_TIMESTAMP, TimestampType};
use crate::idle::IdleCodecs;
use crate::rebuild::RecordCopier;
use crate::scan::BatchScanner;

/// The size limit of a filtered batch.
pub const RETAINED_BYTES_MAX: usize = 1 << 30;

/// Scans the keys of a batch, so that the cleaner can choose the records to retain.
#[derive(Debug)]
pub struct RecordKeys {
    scanner: BatchScanner,
}

/// The result of one step of a key scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyScanStep {
    /// The budget is used up.
    Paused,
    /// A record is complete, and its whole key has been passed to the callback.
    Record {
        /// Its offset in the partition.
        offset: Offset,
        /// Whether it has a key.
        has_key: bool,
        /// False for a tombstone.
        has_value: bool,
    },
    /// The batch has no more records.
    Done,
}

impl RecordKeys {
    /// Begins at the first record.
    ///
    /// # Errors
    /// The batch is corrupt.
    pub fn new(batch: &Batch) -> Result<Self, BatchError> {
        Ok(Self { scanner: BatchScanner::new(batch)? })
    }

    /// Scans for about `budget` of work, at most to the end of the next record. `on_key` gets each
    /// chunk of the key and the number of key bytes left. It must not be called after an error.
    ///
    /// # Errors
    /// The batch is corrupt.
    pub fn advance(
        &mut self,
        budget: usize,
        on_key: impl FnMut(&[u8], u64),
    ) -> Result<KeyScanStep, BatchError> {
        if self.scanner.is_done() {
            let is_at_end = self.scanner.is_at_end()?;
            return if is_at_end {
                Ok(KeyScanStep::Done)
            } else {
                Err(BatchError::BytesAfterRecords)
            };
        }
        let pause_at = self.scanner.pause_after(budget);
        let Some(head) = self.scanner.next(pause_at, on_key)? else {
            return Ok(KeyScanStep::Paused);
        };
        let offset = self.scanner.context.offset(head.offset_delta);
        Ok(KeyScanStep::Record { offset, has_key: head.has_key, has_value: head.has_value })
    }

    /// The work since the last call, also after an error.
    pub fn take_work(&mut self) -> usize {
        self.scanner.take_work()
    }
}

/// Rewrites a batch with a subset of its records, keeping its offsets, producer and codec.
#[derive(Debug)]
pub struct RetainedRecords {
    copier: RecordCopier,
    last_offset_delta: i32,
}

impl RetainedRecords {
    /// `batch` must have passed a [`RecordKeys`] scan and have increasing offsets. The delete
    /// horizon (KIP-534) is set only if the batch has none.
    ///
    /// # Errors
    /// The codec is not known.
    pub fn new(batch: &Batch, delete_horizon_ms: Option<i64>) -> Result<Self, BatchError> {
        let header = batch.header();
        let codec = header.codec().map_err(BatchError::UnknownCodec)?;
        let mut builder = BatchBuilder::new(header.base_offset, codec.into());
        builder.header = BatchHeader {
            last_offset_delta: -1,
            record_count: 0,
            base_timestamp: NO_TIMESTAMP,
            ..*header
        };
        if let Some(horizon_ms) = header.delete_horizon_ms().or(delete_horizon_ms) {
            builder.header.set_delete_horizon_ms(horizon_ms);
        }
        if header.timestamp_type() == TimestampType::CreateTime {
            builder.header.max_timestamp = NO_TIMESTAMP;
        }
        let (output, idle) = ((builder, codec.into()), &mut IdleCodecs::default());
        let copier = RecordCopier::new(batch, output, RETAINED_BYTES_MAX, idle)?;
        Ok(Self { copier, last_offset_delta: header.last_offset_delta })
    }

    /// Rewrites for about `budget` of work, retaining the records whose index `keeps` accepts.
    /// Returns whether it is done. It must not be called after an error.
    ///
    /// # Errors
    /// The batch is corrupt, or the new one is larger than [`RETAINED_BYTES_MAX`].
    pub fn advance(
        &mut self,
        budget: usize,
        keeps: impl Fn(u32) -> bool,
    ) -> Result<bool, BatchError> {
        self.copier.advance(budget, |index, offset| keeps(index).then_some(offset))
    }

    /// The work since the last call. Once it is done, that includes [`Self::finish`].
    pub fn take_work(&mut self) -> usize {
        self.copier.take_work()
    }

    /// The new batch, once all records are done.
    pub fn finish(self) -> Batch {
        let mut builder = self.copier.finish(&mut IdleCodecs::default());
        builder.header.last_offset_delta = self.last_offset_delta;
        builder.build()
    }
}

/// An empty batch that preserves the producer state and last offset of a fully compacted one.
pub fn without_records(header: &BatchHeader) -> Batch {
    let mut builder = BatchBuilder::new(header.base_offset, Compression::None);
    builder.header = BatchHeader { record_count: 0, base_timestamp: NO_TIMESTAMP, ..*header };
    builder.header.set_codec(Codec::None);
    builder.header.clear_delete_horizon();
    builder.build()
}
