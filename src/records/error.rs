//! Batch errors and their Kafka error codes.

/// Numeric Kafka error codes, because this crate does not depend on `protocol`.
pub mod code {
    /// `UNKNOWN_SERVER_ERROR`, which Kafka returns for an unexpected exception.
    pub const UNKNOWN_SERVER_ERROR: i16 = -1;
    /// `CORRUPT_MESSAGE`, retriable.
    pub const CORRUPT_MESSAGE: i16 = 2;
    /// `MESSAGE_TOO_LARGE`.
    pub const MESSAGE_TOO_LARGE: i16 = 10;
    /// `INVALID_TIMESTAMP`.
    pub const INVALID_TIMESTAMP: i16 = 32;
    /// `INVALID_RECORD`.
    pub const INVALID_RECORD: i16 = 87;
}

/// The limit on a response's record errors. Kafka lists all, which can be over 100,000.
pub const RECORD_ERRORS_MAX: usize = 100;

/// Why a batch cannot be read, or is not accepted from a client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The length field is below the format's minimum. `CORRUPT_MESSAGE`.
    #[error("batch length {length} is below the minimum of {min} bytes")]
    LengthTooSmall {
        /// The length field.
        length: i32,
        /// The minimum.
        min: i32,
    },
    /// No format has this version. `CORRUPT_MESSAGE`.
    #[error("unknown magic byte {0}")]
    UnknownMagic(i8),
    /// The CRC does not match. `CORRUPT_MESSAGE`.
    #[error("CRC mismatch: the batch header has {stored}, the data gives {computed}")]
    Crc {
        /// The header's checksum.
        stored: u32,
        /// The checksum of the data.
        computed: u32,
    },
    /// The bytes hold no complete batch. `INVALID_RECORD`.
    #[error("no complete record batch")]
    NoBatch,
    /// A format version that Kafka 4 no longer accepts. `INVALID_RECORD`.
    #[error("message format v{0} is not accepted; use v2")]
    LegacyMagic(i8),
    /// A log has a malformed v0 or v1 message. Clients never get this error.
    #[error("a legacy (v0 or v1) message {0}")]
    LegacyMessage(&'static str),
    /// More than one batch for a partition. `INVALID_RECORD`.
    #[error("the request has several batches for one partition")]
    SeveralBatches,
    /// The base offset of a produced batch is not 0. `INVALID_RECORD`.
    #[error("a produced batch must start at offset 0, not {0}")]
    BaseOffset(i64),
    /// The last offset delta is negative. `INVALID_RECORD`.
    #[error("last offset delta {0} is invalid")]
    OffsetRange(i32),
    /// The record count is not positive. `INVALID_RECORD`.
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
    /// A client sent a control batch. `INVALID_RECORD`.
    #[error("only brokers may write control batches")]
    Control,
    /// The batch has a producer id but no sequence. `INVALID_RECORD`.
    #[error("producer {producer_id} sent the negative base sequence {base_sequence}")]
    Sequence {
        /// The producer id.
        producer_id: i64,
        /// The negative sequence.
        base_sequence: i32,
    },
    /// A record is malformed. `INVALID_RECORD`.
    #[error("record {index}: {fault}")]
    Record {
        /// The record's index in the batch.
        index: u32,
        /// The cause.
        fault: RecordFault,
    },
    /// Bytes follow the last record. `INVALID_RECORD`.
    #[error("trailing bytes after the last record")]
    BytesAfterRecords,
    /// Well-formed records break the topic's rules. `INVALID_TIMESTAMP` or `INVALID_RECORD`.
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
    /// Exceeds [`crate::DECOMPRESSED_BYTES_MAX`]. `MESSAGE_TOO_LARGE`, so the producer splits it.
    #[error("the batch decompresses to more than {} bytes", crate::DECOMPRESSED_BYTES_MAX)]
    DecompressedTooLarge,
    /// An undefined codec id. `UNKNOWN_SERVER_ERROR`, as in Kafka.
    #[error("compression codec {0} is undefined")]
    UnknownCodec(u8),
    /// The compressed stream is corrupt. `UNKNOWN_SERVER_ERROR`, as in Kafka.
    #[error("corrupt compressed data: {0}")]
    Compression(String),
}

impl BatchError {
    /// The error [`code`] for a Produce response.
    pub fn code(&self) -> i16 {
        match self {
            BatchError::LengthTooSmall { .. }
            | BatchError::UnknownMagic(_)
            | BatchError::Crc { .. } => code::CORRUPT_MESSAGE,
            BatchError::NoBatch
            | BatchError::LegacyMagic(_)
            | BatchError::LegacyMessage(_)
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
            BatchError::TooLarge { .. } | BatchError::DecompressedTooLarge => {
                code::MESSAGE_TOO_LARGE
            }
            BatchError::UnknownCodec(_) | BatchError::Compression(_) => code::UNKNOWN_SERVER_ERROR,
        }
    }
}

/// Why a record is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordFault {
    /// The bytes end within the record.
    #[error("the record reaches past the end of the batch")]
    Truncated,
    /// A varint is too long.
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
    /// The fields do not add up to the declared size.
    #[error("the fields do not add up to the declared length of {0} bytes")]
    SizeMismatch(i32),
    /// A negative number of headers, or more than could follow.
    #[error("impossible header count {0}")]
    HeaderCount(i32),
    /// A header without a key.
    #[error("a header key has length {0}")]
    HeaderKeySize(i32),
}

/// The rejected records of a batch (KIP-467).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordErrors {
    /// The number of rejected records.
    pub total: u32,
    /// Whether any was rejected for its timestamp.
    pub any_timestamp: bool,
    /// The first of them, [`RECORD_ERRORS_MAX`] at most, for the response's `record_errors`.
    pub first: Vec<RecordError>,
}

impl RecordErrors {
    #[cold]
    pub(crate) fn push(&mut self, error: RecordError) {
        self.total += 1;
        self.any_timestamp |= !matches!(error.reason, RejectedRecord::NoKey);
        if self.first.len() < RECORD_ERRORS_MAX {
            self.first.push(error);
        }
    }

    /// The `error_message` of a response about `partition`. It lists up to three records.
    pub fn message(&self, partition: &str) -> String {
        let shown =
            self.first.iter().take(3).map(|it| format!("record {}: {}", it.index, it.reason));
        let shown = shown.collect::<Vec<_>>().join("; ");
        format!("{} record(s) for {partition} failed validation ({shown})", self.total)
    }
}

/// One rejected record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordError {
    /// The record's index in the batch.
    pub index: u32,
    /// The rule that the record breaks.
    pub reason: RejectedRecord,
}

/// Why a well-formed record is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RejectedRecord {
    /// The topic is compacted and the record has no key.
    #[error("a compacted topic requires a key")]
    NoKey,
    /// Too far from the broker's time (`message.timestamp.before.max.ms`, `.after.max.ms`).
    #[error(
        "timestamp {timestamp} at offset {offset} is outside the accepted range {from} to {to}"
    )]
    Timestamp {
        /// The record's timestamp.
        timestamp: i64,
        /// Its offset within the batch.
        offset: i64,
        /// The earliest accepted timestamp.
        from: i64,
        /// The latest accepted timestamp.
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
