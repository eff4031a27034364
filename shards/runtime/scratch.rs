//! Working memory that the connections of a core share.

use std::sync::Arc;

use bytes::BytesMut;
use uring::OpenFile;

/// Each buffer is allocated on first use, and its content does not outlast a turn.
#[derive(Default)]
pub(crate) struct Scratch {
    /// Ciphertext, or plain input while all receive chunks are pinned.
    pub(crate) received: BytesMut,
    /// Small parts and file contents that are sent or encrypted together.
    pub(crate) gathered: BytesMut,
    /// What `gathered` holds for the turn's next plain send.
    pub(crate) layout: Vec<GatheredPart>,
    pub(crate) encrypted: Vec<u8>,
}

/// A part in the buffer of the last send.
pub(crate) struct GatheredPart {
    pub(crate) length: usize,
    /// The file and the position of a slice.
    pub(crate) source: Option<(Arc<OpenFile>, u64)>,
}

impl GatheredPart {
    pub(crate) fn key(&self) -> (usize, Option<(*const OpenFile, u64)>) {
        (self.length, self.source.as_ref().map(|(file, position)| (Arc::as_ptr(file), *position)))
    }
}
