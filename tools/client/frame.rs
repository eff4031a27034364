//! Response frames, for [`Client`](crate::Client) and for callers that poll their own sockets.

use bytes::Bytes;
use protocol::{ApiKey, Message, Reader, Request, ResponseHeader};

use crate::error::{Error, Result};

/// The largest accepted response.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// The start of the record with which a TLS server rejects plaintext: its type and major version.
const TLS_ALERT: [u8; 2] = [21, 3];

/// The size of the frame that follows a length prefix.
pub fn response_length(prefix: [u8; 4]) -> Result<usize> {
    match u32::from_be_bytes(prefix) as usize {
        length @ ..=RESPONSE_BYTES_MAX => Ok(length),
        _ if prefix.starts_with(&TLS_ALERT) => Err(Error::decode("the listener uses TLS")),
        length => Err(Error::decode(format!("invalid response length {length}"))),
    }
}

/// Checks that a frame without its length prefix responds to the request with this id.
pub fn check_correlation(frame: &[u8], correlation_id: i32) -> Result<()> {
    match frame.starts_with(&correlation_id.to_be_bytes()) {
        true => Ok(()),
        false => Err(Error::decode("a response has the wrong correlation id")),
    }
}

/// Decodes a frame without its length prefix into the correlation id and the response.
pub fn read_response<R: Request>(frame: Bytes, version: i16) -> Result<(i32, R::Response)> {
    let (correlation_id, mut body) = read_header(R::API_KEY, version, frame)?;
    Ok((correlation_id, read_body::<R>(&mut body, version)?))
}

pub(crate) fn read_body<R: Request>(body: &mut Reader, version: i16) -> Result<R::Response> {
    R::Response::decode(body, version).map_err(|error| Error::decode(error).context(R::API_KEY))
}

/// The correlation id, and a reader at the start of the body.
pub fn read_header(api: ApiKey, version: i16, frame: Bytes) -> Result<(i32, Reader)> {
    let mut reader = Reader::new(frame);
    let header = ResponseHeader::decode(&mut reader, api.response_header_version(version));
    Ok((header.map_err(|error| Error::decode(error).context(api))?.correlation_id, reader))
}
