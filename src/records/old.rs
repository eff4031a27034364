//! Messages of magic 0 and 1, which brokers wrote before version 0.11 and logs still hold. Nobody
//! writes them any more: what has to look into one reads it as a batch of magic 2.
//!
//! A message is one record. With a codec it is a wrapper: its value has the messages of a batch.

use base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};

use crate::batch::{Batch, next_batch_bytes};
use crate::builder::{BatchBuilder, NewRecord};
use crate::codec::{Codec, Decompressor};
use crate::decoders::Decoders;
use crate::error::BatchError;
use crate::header::{BatchHeader, MAGIC, NO_SEQUENCE, NO_TIMESTAMP, TimestampType, offsets};
use crate::lz4;
use crate::reader::broken_stream;

/// What a message of magic 0 or 1 has at least, in bytes; what its header says lies within.
pub const OLD_HEADER_BYTES: usize = 26;
/// How much the messages in a wrapper may take, in bytes, where one has to look into it: all of
/// them are gone over in one step. What such brokers took from a client was 1 MB, compressed.
pub const OLD_PLAIN_BYTES_MAX: u64 = 32 << 20;

/// The CRC-32 stands before the magic, and covers the message from there on.
const CRC_AT: usize = 12;
const ATTRIBUTES_AT: usize = 17;
const TIMESTAMP_AT: usize = 18;
/// Bits 0–2 have the codec, bit 3 says LogAppendTime.
const ATTRIBUTES_MASK: u8 = 0x0f;

impl BatchHeader {
    /// The header at the start of `bytes`, as a log holds them: of any magic. `None` while there
    /// is too little of it.
    ///
    /// An old message has no producer and no leader epoch, in magic 0 no timestamp. The offset of a
    /// wrapper is that of its last record; where it begins is not known.
    #[inline]
    pub fn stored(bytes: &[u8]) -> Option<Self> {
        match *bytes.get(offsets::MAGIC)? as i8 {
            magic @ 0..MAGIC => bytes.first_chunk().map(|bytes| old_header(magic, bytes)),
            _ => bytes.first_chunk().map(Self::read),
        }
    }

    /// The checksum of the batch or old message, with no more than the bytes from which
    /// [`BatchHeader::stored`] read this: those behind them are to be added.
    #[expect(clippy::indexing_slicing, reason = "`head` is a whole header")]
    pub fn digest(&self, head: &[u8]) -> Digest {
        let (algorithm, from) = match self.is_old() {
            true => (CrcAlgorithm::Crc32IsoHdlc, offsets::MAGIC),
            false => (CrcAlgorithm::Crc32Iscsi, offsets::ATTRIBUTES),
        };
        let mut digest = Digest::new(algorithm);
        digest.update(&head[from..]);
        digest
    }

    /// Whether it is that of an old message.
    #[inline]
    pub(crate) fn is_old(&self) -> bool {
        (0..MAGIC).contains(&self.magic)
    }
}

fn old_header(magic: i8, bytes: &[u8; OLD_HEADER_BYTES]) -> BatchHeader {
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
fn i64_at(bytes: &[u8; OLD_HEADER_BYTES], at: usize) -> i64 {
    i64::from_be_bytes(*bytes[at..].first_chunk().expect("it lies within"))
}

#[expect(clippy::indexing_slicing, reason = "the offsets are constants within the header")]
fn i32_at(bytes: &[u8; OLD_HEADER_BYTES], at: usize) -> i32 {
    i32::from_be_bytes(*bytes[at..].first_chunk().expect("it lies within"))
}

/// What an old message says, as a batch with the same codec. Its checksum is compared.
#[expect(clippy::indexing_slicing, reason = "`header` was read from these bytes")]
pub(crate) fn upgrade(bytes: &Bytes, header: BatchHeader) -> Result<Batch, BatchError> {
    let mut digest = header.digest(&bytes[..OLD_HEADER_BYTES]);
    digest.update(&bytes[OLD_HEADER_BYTES..]);
    let (stored, computed) = (header.crc, digest.finalize() as u32);
    if stored != computed {
        return Err(BatchError::Crc { stored, computed });
    }
    Message::read(bytes, header)?.upgrade()
}

/// A message taken apart.
struct Message {
    header: BatchHeader,
    key: Option<Bytes>,
    value: Option<Bytes>,
}

impl Message {
    /// The one that `bytes` are.
    fn read(bytes: &Bytes, header: BatchHeader) -> Result<Self, BatchError> {
        let mut rest =
            bytes.slice(if header.magic == 0 { TIMESTAMP_AT } else { OLD_HEADER_BYTES }..);
        let (key, value) = (field(&mut rest)?, field(&mut rest)?);
        Ok(Self { header, key, value })
    }

    /// The same as a batch.
    fn upgrade(self) -> Result<Batch, BatchError> {
        let codec = self.header.codec().map_err(BatchError::UnknownCodec)?;
        let wrapper = self.header;
        let messages = match codec {
            Codec::None => vec![self],
            _ => self.unwrap(codec)?,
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
                return Err(BatchError::OldMessage("has invalid offsets"));
            }
            let (key, value) = (key.as_deref(), value.as_deref());
            let timestamp = header.max_timestamp;
            builder.append_at(offset, &NewRecord { timestamp, key, value, ..NewRecord::default() });
        }
        Ok(builder.build())
    }

    /// The messages in a wrapper, with their offsets in the log.
    fn unwrap(self, codec: Codec) -> Result<Vec<Self>, BatchError> {
        let value = self.value.ok_or(BatchError::OldMessage("is compressed and has no value"))?;
        let stream = match codec {
            // Its writers took more into the checksum of a frame's header than they should.
            Codec::Lz4 if self.header.magic == 0 => Ok(Decompressor::Lz4(lz4::Decoder::lax(value))),
            codec => Decompressor::new(codec, value, &mut Decoders::default()),
        };
        let plain =
            stream.and_then(|it| it.read_to_end(OLD_PLAIN_BYTES_MAX)).map_err(broken_stream)?;
        if plain.len() as u64 > OLD_PLAIN_BYTES_MAX {
            return Err(BatchError::OldMessage("decompresses to more than the limit"));
        }
        let mut rest = Bytes::from(plain);
        let mut messages = Vec::new();
        while let Some(size) = next_batch_bytes(&rest)? {
            let message = rest.split_to(size);
            let header = BatchHeader::stored(&message).filter(BatchHeader::is_old);
            let header = header.filter(|header| !header.is_compressed());
            let header = header.ok_or(BatchError::OldMessage("wraps an invalid message"))?;
            messages.push(Self::read(&message, header)?);
        }
        // In magic 1 they count from 0, and the wrapper has the offset of the last one.
        if self.header.magic == 1
            && let Some(last) = messages.last()
        {
            let before = self.header.base_offset.0.wrapping_sub(last.header.base_offset.0);
            for message in &mut messages {
                let offset = &mut message.header.base_offset.0;
                *offset = offset.wrapping_add(before);
            }
        }
        Ok(messages)
    }
}

/// A length of 4 bytes, −1 for none, and as many bytes.
fn field(rest: &mut Bytes) -> Result<Option<Bytes>, BatchError> {
    let cut = BatchError::OldMessage("is truncated");
    let length = *rest.first_chunk().ok_or(cut.clone())?;
    let _ = rest.split_to(size_of::<i32>());
    match usize::try_from(i32::from_be_bytes(length)) {
        Err(_) => Ok(None),
        Ok(length) if length <= rest.len() => Ok(Some(rest.split_to(length))),
        Ok(_) => Err(cut),
    }
}
