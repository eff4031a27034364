//! Sets the throttle time of a response that is already encoded.

use base::wire::{Message, Reader};
use bytes::Bytes;

use crate::api_key::{ApiKey, reencode_throttled};
use crate::messages::ResponseHeader;

/// Raises `throttle_time_ms` in a length-prefixed response to at least `ms`. If the response starts
/// with that field, `frame` may be only its beginning. `None` if the API has no such field.
pub fn raise_throttle_time(key: ApiKey, version: i16, frame: &Bytes, ms: i32) -> Option<Bytes> {
    let mut reader = Reader::new(frame.clone());
    reader.i32().ok()?;
    ResponseHeader::decode(&mut reader, key.response_header_version(version)).ok()?;
    let header = frame.get(..frame.len() - reader.remaining())?;
    if !key.response_starts_with_throttle_time(version) {
        return reencode_throttled(key, version, header, &mut reader, ms);
    }
    let field = ms.max(reader.i32().ok()?).to_be_bytes();
    Some(Bytes::from([header, &field[..], &reader.rest()[..]].concat()))
}
