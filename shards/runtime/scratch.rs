//! Working memory that the connections of a core share.

use bytes::BytesMut;

/// Each buffer is allocated on first use, and its content does not outlast a call.
#[derive(Default)]
pub(crate) struct Scratch {
    /// Ciphertext, or plain input while all receive chunks are pinned.
    pub(crate) received: BytesMut,
    /// Small parts and file contents that are sent or encrypted together.
    pub(crate) gathered: BytesMut,
    pub(crate) encrypted: Vec<u8>,
}
