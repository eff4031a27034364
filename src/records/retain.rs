//! Filters a batch's records for compaction (`MemoryRecords.filterTo`). It works incrementally and
//! buffers only the output.

use base::Offset;

use crate::batch::Batch;
use crate::builder::BatchBuilder;
use crate::codec::{Codec, Compression};
use crate::error::BatchError;
use crate::header::{BatchHeader, NO_TIMESTAMP, TimestampType};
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

    /// Scans about `budget_bytes`, at most to the end of the next record. `on_key` gets each chunk
    /// of the key and the number of key bytes left. It must not be called after an error.
    ///
    /// # Errors
    /// The batch is corrupt.
    pub fn advance(
        &mut self,
        budget_bytes: usize,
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
        let pause_at = self.scanner.pause_after(budget_bytes);
        let Some(head) = self.scanner.next(pause_at, on_key)? else {
            return Ok(KeyScanStep::Paused);
        };
        let offset = self.scanner.context.offset(head.offset_delta);
        Ok(KeyScanStep::Record { offset, has_key: head.has_key, has_value: head.has_value })
    }

    /// The uncompressed bytes processed so far.
    pub fn plain_bytes(&self) -> u64 {
        self.scanner.position()
    }
}

/// Rewrites a batch with a subset of its records, keeping its offsets, producer and codec.
#[derive(Debug)]
pub struct RetainedRecords {
    copier: RecordCopier,
    builder: BatchBuilder,
    last_offset_delta: i32,
    keeps: bool,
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
        let (copier, last_offset_delta) = (RecordCopier::new(batch)?, header.last_offset_delta);
        Ok(Self { copier, builder, last_offset_delta, keeps: false })
    }

    /// Processes about `budget_bytes`, retaining the records whose index `keeps` accepts. Returns
    /// whether it is done. It must not be called after an error.
    ///
    /// # Errors
    /// The batch is corrupt, or the new one is larger than [`RETAINED_BYTES_MAX`].
    pub fn advance(
        &mut self,
        budget_bytes: usize,
        keeps: impl Fn(u32) -> bool,
    ) -> Result<bool, BatchError> {
        let pause_at = self.copier.plain_bytes().saturating_add(budget_bytes as u64);
        while !self.copier.is_done() {
            if self.copier.plain_bytes() >= pause_at {
                return Ok(false);
            }
            if self.copier.is_at_record_start() {
                self.keeps = keeps(self.copier.index());
                let head = self.copier.head()?;
                if self.keeps {
                    self.builder.append_head(head.offset, head.timestamp, head.rest);
                }
            } else {
                self.copier.copy_chunk(self.keeps.then_some(&mut self.builder))?;
                let (bytes, max) = (self.builder.written(), RETAINED_BYTES_MAX);
                if bytes > max {
                    return Err(BatchError::TooLarge { bytes, max });
                }
            }
        }
        Ok(true)
    }

    /// The uncompressed bytes processed so far.
    pub fn plain_bytes(&self) -> u64 {
        self.copier.plain_bytes()
    }

    /// The new batch, once all records are done.
    pub fn finish(mut self) -> Batch {
        self.builder.header.last_offset_delta = self.last_offset_delta;
        self.builder.build()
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
