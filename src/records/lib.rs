//! Record batches, format version 2 (magic 2): the unit that clients send, that logs keep and that
//! consumers get, byte for byte the same in all three places.
//!
//! Reads them in place from [`bytes::Bytes`], checks what a client sent, makes the 61-byte header
//! with what the broker changes, builds batches, and knows the four compression codecs. Messages of
//! the older formats are read where a log still holds them.
//!
//! Depends on: `base`. Deliberately absent: writing the older formats (Apache Kafka 4 takes them
//! from no client), the wire protocol (errors name Kafka's codes by number), files and segments,
//! and the state of producers (sequences are only checked for shape).
#![deny(clippy::indexing_slicing)]

mod batch;
mod builder;
mod check;
mod codec;
mod control;
mod decoders;
mod error;
pub mod files;
mod gzip;
mod head;
mod header;
mod lz4;
mod old;
mod output;
mod reader;
mod rebuild;
mod record;
mod retain;
mod search;
mod snappy;
mod stored;
mod walk;
mod zstandard;

pub use batch::{Batch, MaxTimestamp, Stamp, crc_of};
pub use builder::{BatchBuilder, NewRecord};
pub use check::{CheckedRecords, PLAIN_BYTES_MAX, ProduceRules, RecordsCheck, single_batch};
pub use codec::{
    Codec, Compression, GZIP_LEVEL_DEFAULT, GZIP_LEVEL_MAX, GZIP_LEVEL_MIN, LZ4_LEVEL_DEFAULT,
    LZ4_LEVEL_MAX, LZ4_LEVEL_MIN, ZSTD_LEVEL_DEFAULT, ZSTD_LEVEL_MAX, ZSTD_LEVEL_MIN,
};
pub use control::{
    CONTROL_KEY_BYTES, ControlKey, ControlType, END_TRANSACTION_VALUE_BYTES, EndTransaction,
    end_transaction_marker,
};
pub use decoders::Decoders;
pub use error::{
    BatchError, RECORD_ERRORS_MAX, RecordError, RecordErrors, RecordFault, RejectedRecord, code,
};
pub use header::{
    BatchHeader, HEADER_BYTES, LOG_OVERHEAD_BYTES, MAGIC, NO_SEQUENCE, NO_TIMESTAMP, TimestampType,
    decrement_sequence, increment_sequence, offsets,
};
pub use old::{OLD_HEADER_BYTES, OLD_PLAIN_BYTES_MAX};
pub use reader::RecordReader;
pub use rebuild::{Rebuild, rebuild};
pub use record::{Headers, Record, RecordHeader};
pub use retain::{Keyed, RETAINED_BYTES_MAX, RecordKeys, RetainedRecords, without_records};
pub use search::{RecordSearch, Searched};
pub use stored::{Batches, StoredBatch};
pub use zstandard::ZSTD_WINDOW_LOG_MAX;

#[cfg(test)]
mod tests {
    mod proof;
    mod reuse;
}
