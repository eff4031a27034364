//! Codec state that is reused between batches. For a small batch, creating it costs more than
//! using it.

use std::fmt;

use crate::{gzip, zstandard};

/// The largest buffer, and the largest Zstandard context, that is kept. It fits the largest LZ4
/// block and a Zstandard window of 4 MB.
pub(crate) const KEPT_BYTES_MAX: usize = 5 << 20;

/// At most one decoder per codec, one output buffer and one Zstandard encoder. They are created on
/// first use, take about 16 MB at most and reference no batch.
#[derive(Default)]
pub struct IdleCodecs {
    /// Holds stale bytes, so that it need not be zeroed again.
    pub(crate) buffer: Vec<u8>,
    pub(crate) gzip: Option<gzip::Decoder>,
    pub(crate) zstd: Option<zstandard::Context>,
    pub(crate) zstd_encoder: Option<zstd::zstd_safe::CCtx<'static>>,
}

impl fmt::Debug for IdleCodecs {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("IdleCodecs").finish_non_exhaustive()
    }
}
