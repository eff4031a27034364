//! Working memory that the connections of a core share.

use bytes::BytesMut;

use crate::sending::GatheredPart;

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
