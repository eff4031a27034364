//! What can be wrong with a batch, and which error code Kafka answers it with.

/// The Kafka error codes that a batch can cause, by number: this crate does not know the protocol.
pub mod code {
    /// `UNKNOWN_SERVER_ERROR`: what Kafka answers where its own code threw an unexpected exception.
    pub const UNKNOWN_SERVER_ERROR: i16 = -1;
    /// `CORRUPT_MESSAGE`, retriable.
    pub const CORRUPT_MESSAGE: i16 = 2;
    /// `MESSAGE_TOO_LARGE`.
    pub const MESSAGE_TOO_LARGE: i16 = 10;
    /// `INVALID_TIMESTAMP`.
    pub const INVALID_TIMESTAMP: i16 = 32;
    /// `UNSUPPORTED_COMPRESSION_TYPE`.
    pub const UNSUPPORTED_COMPRESSION_TYPE: i16 = 76;
    /// `INVALID_RECORD`.
    pub const INVALID_RECORD: i16 = 87;
}

/// How many records of a batch are named at most when they are rejected one by one. Kafka names
/// all; a batch can have more than a hundred thousand.
pub const RECORD_ERRORS_MAX: usize = 100;

/// Why a batch cannot be read, or is not accepted from a client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The length field is below what any format needs. `CORRUPT_MESSAGE`.
    #[error("batch length {length} is below the minimum of {min} bytes")]
    LengthTooSmall {
        /// What the length field says.
        length: i32,
        /// The least that it can say.
        min: i32,
    },
    /// No format has this version. `CORRUPT_MESSAGE`.
    #[error("unknown magic byte {0}")]
    UnknownMagic(i8),
    /// The checksum does not fit the bytes. `CORRUPT_MESSAGE`.
    #[error("CRC mismatch: the batch header has {stored}, the data gives {computed}")]
    Crc {
        /// The header's checksum.
        stored: u32,
        /// That of the bytes.
        computed: u32,
    },
    /// There is no whole batch in the bytes. `INVALID_RECORD`.
    #[error("no complete record batch")]
    NoBatch,
    /// A format version that Kafka 4 no longer takes. `INVALID_RECORD`.
    #[error("message format v{0} is not accepted; use v2")]
    OldMagic(i8),
    /// A message of magic 0 or 1 in a log that makes no sense. No client is told of it.
    #[error("a legacy (v0 or v1) message {0}")]
    OldMessage(&'static str),
    /// More than one batch for a partition. `INVALID_RECORD`.
    #[error("the request has several batches for one partition")]
    SeveralBatches,
    /// A produced batch begins at 0: the broker gives the offset. `INVALID_RECORD`.
    #[error("a produced batch must start at offset 0, not {0}")]
    BaseOffset(i64),
    /// The last offset lies before the first. `INVALID_RECORD`.
    #[error("last offset delta {0} is invalid")]
    OffsetRange(i32),
    /// A batch of no or a negative number of records. `INVALID_RECORD`.
    #[error("record count {0} is not positive")]
    Count(i32),
    /// Count and offsets contradict each other. `INVALID_RECORD`.
    #[error("record count {count} disagrees with last offset delta {last_offset_delta}")]
    CountMismatch {
        /// The header's count.
        count: i32,
        /// The header's last offset delta.
        last_offset_delta: i32,
    },
    /// Clients write no control records. `INVALID_RECORD`.
    #[error("only brokers may write control batches")]
    Control,
    /// An idempotent producer numbers its records. `INVALID_RECORD`.
    #[error("producer {producer_id} sent the negative base sequence {base_sequence}")]
    Sequence {
        /// Whose batch.
        producer_id: i64,
        /// The negative sequence.
        base_sequence: i32,
    },
    /// A record's bytes make no sense. `INVALID_RECORD`.
    #[error("record {index}: {fault}")]
    Record {
        /// Which record, from 0.
        index: u32,
        /// What is wrong with it.
        fault: RecordFault,
    },
    /// Bytes follow the last record. `INVALID_RECORD`.
    #[error("trailing bytes after the last record")]
    BytesAfterRecords,
    /// Records that are whole, but not accepted. `INVALID_TIMESTAMP` when one of them was rejected
    /// for its timestamp, `INVALID_RECORD` else.
    #[error("{} records failed validation", .0.total)]
    Rejected(RecordErrors),
    /// Larger than `max.message.bytes`. `MESSAGE_TOO_LARGE`.
    #[error("a batch of {bytes} bytes is over the limit of {max}")]
    TooLarge {
        /// Size of the batch.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// Its records take more than [`crate::PLAIN_BYTES_MAX`] without compression.
    /// `MESSAGE_TOO_LARGE`, upon which Kafka's producer sends them in smaller batches.
    #[error("the batch decompresses to more than {} bytes", crate::PLAIN_BYTES_MAX)]
    TooLargePlain,
    /// Zstandard in a Produce request below version 7. `UNSUPPORTED_COMPRESSION_TYPE`.
    #[error("zstd requires Produce version 7 or later")]
    ZstdNotAllowed,
    /// A codec number that nobody has given out. `UNKNOWN_SERVER_ERROR`, as Kafka answers.
    #[error("compression codec {0} is undefined")]
    UnknownCodec(u8),
    /// The compressed stream is broken. `UNKNOWN_SERVER_ERROR`, as Kafka answers.
    #[error("corrupt compressed data: {0}")]
    Compression(String),
}

impl BatchError {
    /// The code that Kafka answers a Produce request with; see [`code`].
    pub fn code(&self) -> i16 {
        match self {
            BatchError::LengthTooSmall { .. }
            | BatchError::UnknownMagic(_)
            | BatchError::Crc { .. } => code::CORRUPT_MESSAGE,
            BatchError::NoBatch
            | BatchError::OldMagic(_)
            | BatchError::OldMessage(_)
            | BatchError::SeveralBatches
            | BatchError::BaseOffset(_)
            | BatchError::OffsetRange(_)
            | BatchError::Count(_)
            | BatchError::CountMismatch { .. }
            | BatchError::Control
            | BatchError::Sequence { .. }
            | BatchError::Record { .. }
            | BatchError::BytesAfterRecords => code::INVALID_RECORD,
            BatchError::Rejected(errors) if errors.any_timestamp => code::INVALID_TIMESTAMP,
            BatchError::Rejected(_) => code::INVALID_RECORD,
            BatchError::TooLarge { .. } | BatchError::TooLargePlain => code::MESSAGE_TOO_LARGE,
            BatchError::ZstdNotAllowed => code::UNSUPPORTED_COMPRESSION_TYPE,
            BatchError::UnknownCodec(_) | BatchError::Compression(_) => code::UNKNOWN_SERVER_ERROR,
        }
    }
}

/// What is wrong with the bytes of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordFault {
    /// The bytes end within the record.
    #[error("the record reaches past the end of the batch")]
    Truncated,
    /// A number of variable length does not end.
    #[error("malformed varint")]
    Varint,
    /// The size is negative.
    #[error("negative length {0}")]
    NegativeSize(i32),
    /// The size is above `max.decompressed.message.bytes` (or another limit of the reader).
    #[error("{bytes} bytes is over the limit of {max} per record")]
    TooLarge {
        /// Size of the record's body.
        bytes: i32,
        /// The limit.
        max: usize,
    },
    /// The fields take more or fewer bytes than the size says.
    #[error("the fields do not add up to the declared length of {0} bytes")]
    SizeMismatch(i32),
    /// A negative number of headers, or more than could follow.
    #[error("impossible header count {0}")]
    HeaderCount(i32),
    /// A header without a key.
    #[error("a header key has length {0}")]
    HeaderKeySize(i32),
}

/// Records that were rejected one by one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordErrors {
    /// How many.
    pub total: u32,
    /// Whether one of them was for its timestamp.
    pub any_timestamp: bool,
    /// The first of them, [`RECORD_ERRORS_MAX`] at most, for the response's `record_errors`.
    pub first: Vec<RecordError>,
}

impl RecordErrors {
    #[cold]
    pub(crate) fn push(&mut self, error: RecordError) {
        self.total += 1;
        self.any_timestamp |= !matches!(error.why, RejectedRecord::NoKey);
        if self.first.len() < RECORD_ERRORS_MAX {
            self.first.push(error);
        }
    }

    /// The `error_message` of a response about `partition`. It lists up to three records.
    pub fn message(&self, partition: &str) -> String {
        let shown = self.first.iter().take(3).map(|it| format!("record {}: {}", it.index, it.why));
        let shown = shown.collect::<Vec<_>>().join("; ");
        format!("{} record(s) for {partition} failed validation ({shown})", self.total)
    }
}

/// One rejected record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordError {
    /// Which record of the batch, from 0.
    pub index: u32,
    /// Why.
    pub why: RejectedRecord,
}

/// Why a record that can be read is not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RejectedRecord {
    /// A compacted topic finds a record by its key.
    #[error("a compacted topic requires a key")]
    NoKey,
    /// Too far from the broker's time (`message.timestamp.before.max.ms`, `.after.max.ms`).
    #[error(
        "timestamp {timestamp} at offset {offset} is outside the accepted range {from} to {to}"
    )]
    Timestamp {
        /// The record's.
        timestamp: i64,
        /// Its offset within the batch.
        offset: i64,
        /// The earliest that is accepted.
        from: i64,
        /// The latest that is accepted.
        to: i64,
    },
    /// Only a broker marks a batch as LogAppendTime.
    #[error("only brokers may mark a batch as LogAppendTime")]
    LogAppendTime,
}

impl RejectedRecord {
    /// The message of this record's entry in a response about `partition`.
    pub fn message(&self, partition: &str) -> String {
        format!("{self} (partition {partition})")
    }
}
