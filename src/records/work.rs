//! Estimates how long reading and writing records takes, so that callers need no clock.
//!
//! One unit of *work* is about a nanosecond of a server core. The figures are measured on JSON and
//! source code, and `cargo xtask bench holds --batches` checks them.

use crate::codec::{Codec, Compression};

/// Starting on a compressed batch with an idle decoder.
pub(crate) const BATCH: usize = 2_000;
/// Parsing a record in one step.
pub(crate) const RECORD: usize = 26;
/// Parsing one field of a record, in a scan that can pause after each.
pub(crate) const FIELD: usize = 15;
/// Parsing and encoding the fields before a record's key.
pub(crate) const RECORD_COPY: usize = 50;

impl Codec {
    /// Decompressing to one byte.
    pub(crate) fn byte_work(self) -> usize {
        match self {
            Codec::None | Codec::Snappy | Codec::Lz4 | Codec::Zstd => 1,
            Codec::Gzip => 2,
        }
    }

    /// Starting on a batch with a new decoder.
    pub(crate) fn new_decoder_work(self) -> usize {
        match self {
            Codec::None => 0,
            Codec::Snappy | Codec::Lz4 => BATCH,
            Codec::Gzip | Codec::Zstd => 10_000,
        }
    }
}

impl Compression {
    /// The work of compressing a batch whose records have this size.
    pub fn work(self, plain_bytes: usize) -> usize {
        let setup = match self {
            Compression::None => 0,
            Compression::Snappy | Compression::Lz4 => BATCH,
            Compression::Gzip { .. } | Compression::Zstd { .. } => 20_000,
        };
        plain_bytes.saturating_mul(self.byte_work()).saturating_add(setup)
    }

    /// Compressing one byte.
    pub(crate) fn byte_work(self) -> usize {
        match self {
            Compression::None => 1,
            Compression::Snappy | Compression::Lz4 => 3,
            Compression::Gzip { level } => match level {
                7 => 64,
                8 | 9 => 256,
                _ => 24,
            },
            Compression::Zstd { level } => match level {
                ..=2 => 4,
                3..=4 => 6,
                5..=10 => 32,
                11..=12 => 100,
                13..=15 => 128,
                16.. => 400,
            },
        }
    }
}
