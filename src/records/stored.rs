//! Batches as a log holds them: those of magic 2, and the messages of older formats.

use bytes::Bytes;

use crate::batch::{Batch, next_batch_bytes};
use crate::error::BatchError;
use crate::header::{BatchHeader, MAGIC, offsets};
use crate::old;

/// A batch as a log holds it.
#[derive(Clone, Debug)]
pub struct StoredBatch {
    /// It; in the place of an old message a batch that says the same, with the same codec.
    pub batch: Batch,
    /// Its bytes in the log.
    pub bytes: Bytes,
}

impl StoredBatch {
    /// The one at the start of `bytes`; `None` when it is not whole there. The checksum of an old
    /// message is compared, that of a batch is not.
    ///
    /// # Errors
    /// It is damaged, or one compressed old message holds more than [`crate::OLD_PLAIN_BYTES_MAX`].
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
        let batch = match BatchHeader::stored(&bytes).filter(BatchHeader::is_old) {
            Some(header) => Some(old::upgrade(&bytes, header)?),
            None => Batch::read(&bytes)?,
        };
        Ok(batch.map(|batch| Self { batch, bytes }))
    }
}

/// The batches that stand one after the other in some bytes of a log. An old message counts as one
/// ([`StoredBatch`]).
///
/// Ends at the first that is not whole, and after an error.
#[derive(Clone, Debug)]
pub struct Batches {
    rest: Bytes,
}

impl Batches {
    /// Over `bytes`, which begin with a batch.
    pub fn new(bytes: Bytes) -> Self {
        Self { rest: bytes }
    }

    /// What was not read: an incomplete batch, or what an error was about.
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
