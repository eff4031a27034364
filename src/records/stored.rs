//! Reads the contents of a log segment: v2 batches and legacy messages.

use bytes::Bytes;

use crate::batch::{Batch, next_batch_bytes};
use crate::error::BatchError;
use crate::header::{BatchHeader, MAGIC, offsets};
use crate::legacy;

/// A batch read from a log.
#[derive(Clone, Debug)]
pub struct StoredBatch {
    /// The batch. A legacy message is converted to v2, with the same codec.
    pub batch: Batch,
    /// The original bytes.
    pub bytes: Bytes,
}

impl StoredBatch {
    /// The first batch, or `None` if it is incomplete. Only a legacy message's CRC is verified.
    ///
    /// # Errors
    /// If it is corrupt, or a legacy wrapper exceeds [`crate::LEGACY_DECOMPRESSED_BYTES_MAX`].
    #[inline]
    pub fn read(bytes: &Bytes) -> Result<Option<Self>, BatchError> {
        if bytes.get(offsets::MAGIC) != Some(&(MAGIC as u8)) {
            return Self::read_legacy(bytes);
        }
        Ok(Batch::read(bytes)?.map(|batch| Self { bytes: batch.bytes().clone(), batch }))
    }

    fn read_legacy(bytes: &Bytes) -> Result<Option<Self>, BatchError> {
        let Some(size) = next_batch_bytes(bytes)? else { return Ok(None) };
        let bytes = bytes.slice(..size);
        let batch = match BatchHeader::stored(&bytes).filter(BatchHeader::is_legacy) {
            Some(header) => Some(legacy::upgrade(&bytes, header)?),
            None => Batch::read(&bytes)?,
        };
        Ok(batch.map(|batch| Self { batch, bytes }))
    }
}

/// Iterates over consecutive batches, converting legacy messages as [`StoredBatch`] does.
///
/// Stops at an incomplete batch, and after an error.
#[derive(Clone, Debug)]
pub struct Batches {
    rest: Bytes,
}

impl Batches {
    /// `bytes` must start at a batch boundary.
    pub fn new(bytes: Bytes) -> Self {
        Self { rest: bytes }
    }

    /// The unread bytes. Empty after an error.
    pub fn rest(&self) -> &Bytes {
        &self.rest
    }
}

impl Iterator for Batches {
    type Item = Result<Batch, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        let stored = StoredBatch::read(&self.rest).transpose()?;
        match &stored {
            Ok(stored) => self.rest = self.rest.slice(stored.bytes.len()..),
            Err(_) => self.rest.clear(),
        }
        Some(stored.map(|stored| stored.batch))
    }
}
