//! Parses, validates, builds and compresses v2 record batches.
//!
//! Batches are read in place from [`bytes::Bytes`]. Legacy v0 and v1 messages in a log are
//! readable.
//!
//! Long operations pause when they have used a budget of *work*, whose unit is about a nanosecond.
//!
//! Depends on `base`. Deliberately absent: writing the legacy formats, wire types, log segments and
//! producer state.
#![deny(clippy::indexing_slicing)]

mod batch;
mod block_writer;
mod builder;
mod codec;
mod control;
mod error;
pub mod files;
mod gzip;
mod head;
mod header;
mod idle;
mod legacy;
mod lz4;
mod output;
mod reader;
mod rebuild;
mod record;
mod retain;
mod scan;
mod search;
mod snappy;
mod stored;
mod validation;
mod work;
mod zstandard;
mod zstd_encoder;

pub use batch::{Batch, Crc, MaxTimestamp, Stamp, crc_of};
pub use builder::{BatchBuilder, NewRecord};
pub use codec::{Codec, Compression, GZIP_LEVEL_DEFAULT, ZSTD_LEVEL_DEFAULT, ZSTD_LEVEL_MAX};
pub use control::{
    CONTROL_KEY_BYTES, ControlKey, ControlType, END_TRANSACTION_VALUE_BYTES, EndTransaction,
    end_transaction_marker,
};
pub use error::{
    BatchError, RECORD_ERRORS_MAX, RecordError, RecordErrors, RecordFault, RejectedRecord, code,
};
pub use header::{
    BatchHeader, HEADER_BYTES, LOG_OVERHEAD_BYTES, MAGIC, NO_SEQUENCE, NO_TIMESTAMP, TimestampType,
    decrement_sequence, increment_sequence, offsets,
};
pub use idle::IdleCodecs;
pub use legacy::{LEGACY_DECOMPRESSED_BYTES_MAX, LEGACY_HEADER_BYTES};
pub use reader::RecordReader;
pub use rebuild::{Rebuild, rebuild};
pub use record::{Headers, Record, RecordHeader};
pub use retain::{KeyScanStep, RETAINED_BYTES_MAX, RecordKeys, RetainedRecords, without_records};
pub use search::{RecordSearch, SearchStep};
pub use stored::{Batches, StoredBatch};
pub use validation::{
    CheckedRecords, DECOMPRESSED_BYTES_MAX, ProduceRules, RecordsCheck, single_batch,
};
pub use zstandard::ZSTD_WINDOW_LOG_MAX;

#[cfg(test)]
mod tests {
    mod against_kafka;
    pub(crate) mod checks;
    mod reuse;
    mod slices;
}
