//! The messages that the classic group protocol embeds.

use bytes::Bytes;
use protocol::{Message, Reader};

use crate::error::{Result, fatal};

/// Encodes a subscription or an assignment of the classic consumer protocol, in version 0.
pub fn encode_embedded(message: &impl Message) -> Result<Bytes> {
    let body = message.to_bytes(0).map_err(|error| fatal(error.to_string()))?;
    Ok([&[0, 0], &body[..]].concat().into())
}

/// Reads any version of such a message as version 0, since later ones only append fields.
pub fn decode_embedded<M: Message>(bytes: &Bytes) -> Result<M> {
    if bytes.len() < 2 {
        return Ok(M::default());
    }
    let message = M::decode(&mut Reader::new(bytes.slice(2..)), 0);
    message.map_err(|error| fatal(format!("a member sent an invalid {}: {error}", M::NAME)))
}
