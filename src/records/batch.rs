//! A record batch in memory. Parsing it and assigning its offsets do not copy its records.

use std::ops::RangeInclusive;

use base::{LeaderEpoch, Offset};
use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};

use crate::error::BatchError;
use crate::header::{BatchHeader, HEADER_BYTES, LOG_OVERHEAD_BYTES, MAGIC, TimestampType, offsets};
use crate::reader::RecordReader;

/// The prefix that holds the length and the magic, in every format version.
const PREFIX_BYTES: usize = offsets::MAGIC + 1;
/// The smallest length that Kafka accepts: the overhead of a v0 record.
const LENGTH_MIN: i32 = 14;
const LENGTH_MIN_V2: i32 = (HEADER_BYTES - LOG_OVERHEAD_BYTES) as i32;
/// From this size on, `crc-fast` interleaves several checksums on x86-64. Up to the end of the
/// range, combining them takes longer than one plain loop.
const PLAIN_CRC_BYTES: RangeInclusive<usize> = 257..=640;

/// A v2 batch: its reference-counted bytes and its parsed header.
///
/// Parsing validates only the magic and the length.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    header: BatchHeader,
    bytes: Bytes,
}

impl Batch {
    /// The batch at the start of `bytes`, or `None` if it is incomplete.
    #[inline(always)]
    #[expect(clippy::indexing_slicing, reason = "`next_batch_bytes` checked the size")]
    pub fn read(bytes: &Bytes) -> Result<Option<Batch>, BatchError> {
        let Some(size) = next_batch_bytes(bytes)? else { return Ok(None) };
        let magic = bytes[offsets::MAGIC] as i8;
        if magic != MAGIC {
            return Err(BatchError::LegacyMagic(magic));
        }
        let Some(header) = bytes[..size].first_chunk() else {
            let length = (size - LOG_OVERHEAD_BYTES) as i32;
            return Err(BatchError::LengthTooSmall { length, min: LENGTH_MIN_V2 });
        };
        // Cloning first keeps the header's fields from being spilled around the call.
        let mut bytes = bytes.clone();
        bytes.truncate(size);
        Ok(Some(Batch { header: BatchHeader::read(header), bytes }))
    }

    /// The parsed header.
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// The whole batch, including the header.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The records after the header, possibly compressed.
    #[inline]
    pub fn record_bytes(&self) -> Bytes {
        self.bytes.slice(HEADER_BYTES..)
    }

    /// The size in bytes, at least [`HEADER_BYTES`].
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Verifies the CRC.
    #[inline]
    #[expect(clippy::indexing_slicing, reason = "a batch has a whole header")]
    pub fn check_crc(&self) -> Result<(), BatchError> {
        let (stored, computed) = (self.header.crc, crc_of(&self.bytes[offsets::ATTRIBUTES..]));
        if stored == computed { Ok(()) } else { Err(BatchError::Crc { stored, computed }) }
    }

    /// Iterates over the records, decompressing incrementally.
    ///
    /// In a compressed batch, a record larger than `record_bytes_max` is an error, because the
    /// batch size does not bound it (`max.decompressed.message.bytes`).
    pub fn records(&self, record_bytes_max: usize) -> Result<RecordReader, BatchError> {
        RecordReader::new(&self.header, self.record_bytes(), record_bytes_max)
    }

    /// The header with the fields that the leader assigns. [`Batch::record_bytes`] follow it
    /// unchanged.
    #[inline(always)]
    pub fn stamp(&self, stamp: &Stamp) -> [u8; HEADER_BYTES] {
        let current = (self.header.timestamp_type(), self.header.max_timestamp);
        let wanted = match stamp.max_timestamp {
            MaxTimestamp::Keep => current,
            MaxTimestamp::CreateTime(max) => (TimestampType::CreateTime, max),
            MaxTimestamp::LogAppendTime(now_ms) => (TimestampType::LogAppendTime, now_ms),
        };
        let mut header = if wanted == current {
            *self.bytes.first_chunk().expect("a batch has a whole header")
        } else {
            self.header_with_timestamp(wanted.0, wanted.1)
        };
        // The CRC covers neither field.
        header[..offsets::LENGTH].copy_from_slice(&stamp.base_offset.0.to_be_bytes());
        header[offsets::LEADER_EPOCH..offsets::MAGIC]
            .copy_from_slice(&stamp.leader_epoch.0.to_be_bytes());
        header
    }

    #[expect(clippy::indexing_slicing, reason = "a batch has a whole header")]
    fn header_with_timestamp(
        &self,
        timestamp_type: TimestampType,
        max_timestamp: i64,
    ) -> [u8; HEADER_BYTES] {
        let mut header = self.header;
        header.set_timestamp_type(timestamp_type);
        header.max_timestamp = max_timestamp;
        header.crc = crc_of_parts(&header, &self.bytes[HEADER_BYTES..]);
        header.write()
    }
}

/// The header fields that the leader assigns at an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The offset of the first record.
    pub base_offset: Offset,
    /// The epoch of the leader that appends.
    pub leader_epoch: LeaderEpoch,
    /// The timestamp type and maximum timestamp.
    pub max_timestamp: MaxTimestamp,
}

/// How an append sets a batch's maximum timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MaxTimestamp {
    /// Unchanged, for a batch that the broker built.
    Keep,
    /// The records' actual maximum. The CRC is recomputed only if the header had another value.
    CreateTime(i64),
    /// The broker's time in Unix milliseconds. The CRC is recomputed.
    LogAppendTime(i64),
}

/// The size of the first batch, of any format version, or `None` if it is incomplete.
#[inline]
pub(crate) fn next_batch_bytes(bytes: &[u8]) -> Result<Option<usize>, BatchError> {
    let Some(length) = bytes.get(offsets::LENGTH..).and_then(|rest| rest.first_chunk()) else {
        return Ok(None);
    };
    let length = i32::from_be_bytes(*length);
    if length < LENGTH_MIN {
        return Err(BatchError::LengthTooSmall { length, min: LENGTH_MIN });
    }
    let Some(prefix) = bytes.first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
    let magic = prefix[offsets::MAGIC] as i8;
    if !(0..=MAGIC).contains(&magic) {
        return Err(BatchError::UnknownMagic(magic));
    }
    let size = length as usize + LOG_OVERHEAD_BYTES;
    Ok((size <= bytes.len()).then_some(size))
}

/// CRC-32C, the checksum of batches.
#[inline]
pub fn crc_of(bytes: &[u8]) -> u32 {
    match cfg!(target_arch = "x86_64") && PLAIN_CRC_BYTES.contains(&bytes.len()) {
        true => crc32c::crc32c(bytes),
        false => crc_fast::crc32_iscsi(bytes),
    }
}

/// [`crc_of`] for bytes that arrive in parts.
#[derive(Debug)]
pub struct Crc(Digest);

impl Default for Crc {
    fn default() -> Self {
        Self(Digest::new(CrcAlgorithm::Crc32Iscsi))
    }
}

impl Crc {
    /// Adds the next part.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// The CRC of all parts so far.
    pub fn value(&self) -> u32 {
        self.0.finalize() as u32
    }
}

/// The CRC of a batch with this header and these records.
///
/// At every batch size, rehashing the records is cheaper than combining two CRCs.
pub(crate) fn crc_of_parts(header: &BatchHeader, record_bytes: &[u8]) -> u32 {
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    digest.update(&header.write()[offsets::ATTRIBUTES..]);
    digest.update(record_bytes);
    digest.finalize() as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_libraries_agree_around_the_sizes_of_the_plain_loop() {
        let bytes = Vec::from_iter((0..1_000_u32).map(|it| (it * 31 % 251) as u8));
        for length in PLAIN_CRC_BYTES.start() - 8..PLAIN_CRC_BYTES.end() + 8 {
            let part = bytes.split_at(length % 7).1.split_at(length).0;
            let expected = [crc32c::crc32c(part), crc_fast::crc32_iscsi(part)];
            assert_eq!([crc_of(part); 2], expected, "{length} bytes");
        }
    }
}
