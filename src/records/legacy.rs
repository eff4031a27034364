//! Reads the v0 and v1 messages of Kafka before 0.11, by converting them to v2 batches.
//!
//! A message is one record. A compressed message is a wrapper whose value holds a message set.

use base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};

use crate::batch::{Batch, next_batch_bytes};
use crate::builder::{BatchBuilder, NewRecord};
use crate::codec::{Codec, Decompressor};
use crate::error::BatchError;
use crate::header::{BatchHeader, MAGIC, NO_SEQUENCE, NO_TIMESTAMP, TimestampType, offsets};
use crate::idle::IdleCodecs;
use crate::lz4;
use crate::reader::corrupt_stream;

/// The minimum size of a legacy message, which includes all its header fields.
pub const LEGACY_HEADER_BYTES: usize = 26;
/// The limit on a decompressed wrapper, which is converted in one step. Brokers of that time
/// accepted 1 MB of compressed data by default.
pub const LEGACY_DECOMPRESSED_BYTES_MAX: u64 = 32 << 20;

/// The CRC-32 precedes the magic and covers the rest of the message.
const CRC_AT: usize = 12;
const ATTRIBUTES_AT: usize = 17;
const TIMESTAMP_AT: usize = 18;
/// Bits 0–2 are the codec, and bit 3 is LogAppendTime.
const ATTRIBUTES_MASK: u8 = 0x0f;

impl BatchHeader {
    /// Parses a header of any format version. `None` if it is incomplete.
    ///
    /// A legacy message has no producer or leader epoch, and v0 has no timestamp. A wrapper has the
    /// offset of its last record; its first offset is unknown.
    #[inline]
    pub fn stored(bytes: &[u8]) -> Option<Self> {
        match *bytes.get(offsets::MAGIC)? as i8 {
            magic @ 0..MAGIC => bytes.first_chunk().map(|bytes| legacy_header(magic, bytes)),
            _ => bytes.first_chunk().map(Self::read),
        }
    }

    /// Starts the checksum over the header bytes `head`. The caller adds the rest of the batch.
    #[expect(clippy::indexing_slicing, reason = "`head` is a whole header")]
    pub fn digest(&self, head: &[u8]) -> Digest {
        let (algorithm, from) = match self.is_legacy() {
            true => (CrcAlgorithm::Crc32IsoHdlc, offsets::MAGIC),
            false => (CrcAlgorithm::Crc32Iscsi, offsets::ATTRIBUTES),
        };
        let mut digest = Digest::new(algorithm);
        digest.update(&head[from..]);
        digest
    }

    #[inline]
    pub(crate) fn is_legacy(&self) -> bool {
        (0..MAGIC).contains(&self.magic)
    }
}

fn legacy_header(magic: i8, bytes: &[u8; LEGACY_HEADER_BYTES]) -> BatchHeader {
    let timestamp = if magic == 0 { NO_TIMESTAMP } else { i64_at(bytes, TIMESTAMP_AT) };
    BatchHeader {
        base_offset: Offset(i64_at(bytes, offsets::BASE_OFFSET)),
        length: i32_at(bytes, offsets::LENGTH),
        leader_epoch: LeaderEpoch::NONE,
        magic,
        crc: i32_at(bytes, CRC_AT).cast_unsigned(),
        attributes: i16::from(bytes[ATTRIBUTES_AT] & ATTRIBUTES_MASK),
        last_offset_delta: 0,
        base_timestamp: timestamp,
        max_timestamp: timestamp,
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch::NONE,
        base_sequence: NO_SEQUENCE,
        record_count: 1,
    }
}

#[expect(clippy::indexing_slicing, reason = "the offsets are constants within the header")]
fn i64_at(bytes: &[u8; LEGACY_HEADER_BYTES], at: usize) -> i64 {
    i64::from_be_bytes(*bytes[at..].first_chunk().expect("the field is within the header"))
}

#[expect(clippy::indexing_slicing, reason = "the offsets are constants within the header")]
fn i32_at(bytes: &[u8; LEGACY_HEADER_BYTES], at: usize) -> i32 {
    i32::from_be_bytes(*bytes[at..].first_chunk().expect("the field is within the header"))
}

/// Verifies a legacy message's CRC, and converts it to a v2 batch with the same codec.
#[expect(clippy::indexing_slicing, reason = "`header` was read from these bytes")]
pub(crate) fn upgrade(bytes: &Bytes, header: BatchHeader) -> Result<Batch, BatchError> {
    let mut digest = header.digest(&bytes[..LEGACY_HEADER_BYTES]);
    digest.update(&bytes[LEGACY_HEADER_BYTES..]);
    let (stored, computed) = (header.crc, digest.finalize() as u32);
    if stored != computed {
        return Err(BatchError::Crc { stored, computed });
    }
    Message::read(bytes, header)?.upgrade()
}

struct Message {
    header: BatchHeader,
    key: Option<Bytes>,
    value: Option<Bytes>,
}

impl Message {
    fn read(bytes: &Bytes, header: BatchHeader) -> Result<Self, BatchError> {
        let mut rest =
            bytes.slice(if header.magic == 0 { TIMESTAMP_AT } else { LEGACY_HEADER_BYTES }..);
        let (key, value) = (field(&mut rest)?, field(&mut rest)?);
        Ok(Self { header, key, value })
    }

    fn upgrade(self) -> Result<Batch, BatchError> {
        let codec = self.header.codec().map_err(BatchError::UnknownCodec)?;
        let wrapper = self.header;
        let messages = match codec {
            Codec::None => vec![self],
            _ => self.inner_messages(codec)?,
        };
        let base = messages.first().ok_or(BatchError::Count(0))?.header.base_offset;
        let last = Offset(base.0.saturating_add(i64::from(i32::MAX)).min(i64::MAX - 1));
        let mut builder = BatchBuilder::new(base, codec.into());
        if wrapper.timestamp_type() == TimestampType::LogAppendTime {
            builder = builder.log_append_time(wrapper.max_timestamp);
        }
        for Self { header, key, value } in &messages {
            let offset = header.base_offset;
            if base.0 < 0 || offset < builder.next_offset() || offset > last {
                return Err(BatchError::LegacyMessage("has invalid offsets"));
            }
            let (key, value) = (key.as_deref(), value.as_deref());
            let timestamp = header.max_timestamp;
            builder.append_at(offset, &NewRecord { timestamp, key, value, ..NewRecord::default() });
        }
        Ok(builder.build())
    }

    /// The inner messages of a wrapper, with absolute offsets.
    fn inner_messages(self, codec: Codec) -> Result<Vec<Self>, BatchError> {
        let value =
            self.value.ok_or(BatchError::LegacyMessage("is compressed and has no value"))?;
        let stream = match codec {
            Codec::Lz4 if self.header.magic == 0 => {
                Ok(Decompressor::Lz4(lz4::Decoder::without_header_checksum(value)))
            }
            codec => Decompressor::new(codec, value, &mut IdleCodecs::default()),
        };
        let plain = stream
            .and_then(|it| it.read_to_end(LEGACY_DECOMPRESSED_BYTES_MAX))
            .map_err(corrupt_stream)?;
        if plain.len() as u64 > LEGACY_DECOMPRESSED_BYTES_MAX {
            return Err(BatchError::LegacyMessage("decompresses to more than the limit"));
        }
        let mut rest = Bytes::from(plain);
        let mut messages = Vec::new();
        while let Some(size) = next_batch_bytes(&rest)? {
            let message = rest.split_to(size);
            let header = BatchHeader::stored(&message).filter(BatchHeader::is_legacy);
            let header = header.filter(|header| !header.is_compressed());
            let header = header.ok_or(BatchError::LegacyMessage("wraps an invalid message"))?;
            messages.push(Self::read(&message, header)?);
        }
        // In v1 the inner offsets are relative, and the wrapper has the last absolute offset.
        if self.header.magic == 1
            && let Some(last) = messages.last()
        {
            let base = self.header.base_offset.0.wrapping_sub(last.header.base_offset.0);
            for message in &mut messages {
                let offset = &mut message.header.base_offset.0;
                *offset = offset.wrapping_add(base);
            }
        }
        Ok(messages)
    }
}

/// Reads nullable bytes with an int32 length.
fn field(rest: &mut Bytes) -> Result<Option<Bytes>, BatchError> {
    let truncated = BatchError::LegacyMessage("is truncated");
    let length = *rest.first_chunk().ok_or(truncated.clone())?;
    let _ = rest.split_to(size_of::<i32>());
    match usize::try_from(i32::from_be_bytes(length)) {
        Err(_) => Ok(None),
        Ok(length) if length <= rest.len() => Ok(Some(rest.split_to(length))),
        Ok(_) => Err(truncated),
    }
}
