//! Parsing of batches that are copied from another log: a leader's, or that of a moving replica.

use base::Offset;
use bytes::Bytes;
use commitlog::AppendBatch;
use records::{Batch, BatchError, StoredBatch};

/// Why bytes cannot be appended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidBatches {
    #[error("a batch starts below the log end offset")]
    BelowLogEnd,
    #[error("{0}")]
    Corrupt(String),
}

/// The complete batches at the start of a buffer.
pub(crate) struct Batches {
    pub(crate) batches: Vec<AppendBatch>,
    /// Their size in the buffer.
    pub(super) bytes: u32,
    /// The size of the incomplete batch that follows, as far as it is known.
    pub(super) next_bytes: u32,
}

impl Batches {
    /// Checks CRCs, and that offsets rise from `log_end` on. Converts legacy messages to batches.
    pub(crate) fn parse(bytes: &Bytes, log_end: Offset) -> Result<Self, InvalidBatches> {
        Self::parse_into(Vec::new(), bytes, log_end)
    }

    /// [`Self::parse`] with an empty vector to reuse.
    #[inline(always)]
    pub(crate) fn parse_into(
        batches: Vec<AppendBatch>,
        bytes: &Bytes,
        log_end: Offset,
    ) -> Result<Self, InvalidBatches> {
        let mut parsed = Self { batches, bytes: 0, next_bytes: 0 };
        let mut next = log_end;
        loop {
            let rest = match parsed.bytes as usize {
                0 => bytes,
                end if end == bytes.len() => {
                    return Ok(Self { next_bytes: declared_size(&[]), ..parsed });
                }
                start => &bytes.slice(start..),
            };
            let (size, batch) = match Batch::read(rest) {
                Ok(Some(batch)) => (batch.size(), batch),
                _ => match StoredBatch::read(rest).map_err(corrupt)? {
                    Some(legacy) => (legacy.bytes.len(), legacy.batch),
                    None => return Ok(Self { next_bytes: declared_size(rest), ..parsed }),
                },
            };
            Self::check(&batch, next, parsed.batches.is_empty())?;
            next = batch.header().next_offset();
            parsed.batches.push(AppendBatch::copied(&batch));
            parsed.bytes += u32::try_from(size).expect("a segment is below 2 GB");
        }
    }

    /// Checks the CRC of one batch, and that it starts at `next` or later.
    #[inline(always)]
    pub(crate) fn check(batch: &Batch, next: Offset, is_first: bool) -> Result<(), InvalidBatches> {
        batch.check_crc().map_err(corrupt)?;
        if batch.header().base_offset >= next {
            Ok(())
        } else if is_first {
            Err(InvalidBatches::BelowLogEnd)
        } else {
            Err(InvalidBatches::Corrupt("a batch overlaps the previous one".into()))
        }
    }
}

#[cold]
fn corrupt(error: BatchError) -> InvalidBatches {
    InvalidBatches::Corrupt(error.to_string())
}

fn declared_size(bytes: &[u8]) -> u32 {
    const LENGTH_AT: usize = 8;
    let length = bytes.get(LENGTH_AT..).and_then(|rest| rest.first_chunk::<4>());
    let length = length.map_or(0, |length| u32::from_be_bytes(*length));
    length.saturating_add(LENGTH_AT as u32 + 4)
}
