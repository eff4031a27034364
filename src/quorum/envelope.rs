//! The Envelope in which a broker forwards a client's request to the controller (KIP-590).

use std::net::IpAddr;

use bytes::{BufMut, Bytes, BytesMut};
use network::Principal;
use protocol::{
    DefaultPrincipalData, EnvelopeRequest, EnvelopeResponse, ErrorCode, Message as _, Reader,
    RequestFrame, Writer, static_str,
};

use crate::request::{ResponseFrame, codec_error, decode, encode};

/// The version prefix of a serialized principal (`DefaultKafkaPrincipalBuilder`).
const PRINCIPAL_VERSION: i16 = 0;
/// An upper bound on what an Envelope adds to a response.
const OVERHEAD_BYTES_MAX: usize = 64;

/// The content of an Envelope.
#[derive(Debug)]
pub(crate) struct Forwarded {
    pub(crate) frame: RequestFrame,
    /// `None` if the client's principal or address is invalid.
    pub(crate) principal: Option<Principal>,
}

pub(crate) fn wrap_request(
    frame: &RequestFrame,
    principal: &Principal,
    client: IpAddr,
) -> EnvelopeRequest {
    EnvelopeRequest {
        request_data: frame.to_bytes(),
        request_principal: Some(encode_principal(principal)),
        client_host_address: match client {
            IpAddr::V4(address) => Bytes::copy_from_slice(&address.octets()),
            IpAddr::V6(address) => Bytes::copy_from_slice(&address.octets()),
        },
        ..EnvelopeRequest::default()
    }
}

pub(crate) fn unwrap_request(envelope: &RequestFrame) -> Result<Forwarded, String> {
    let request: EnvelopeRequest = decode(envelope)?;
    let frame = RequestFrame::decode(request.request_data)
        .map_err(|error| codec_error::<EnvelopeRequest>(envelope, error))?;
    let has_address = matches!(request.client_host_address.len(), 4 | 16);
    let principal = request.request_principal.and_then(decode_principal).filter(|_| has_address);
    Ok(Forwarded { frame, principal })
}

/// The response to `envelope` that carries the length-prefixed `response`.
pub(crate) fn wrap_response(envelope: &RequestFrame, response: &Bytes) -> ResponseFrame {
    // The broker would drop the connection and forward the request again until its timeout.
    if response.len() + OVERHEAD_BYTES_MAX > network::RESPONSE_BYTES_MAX as usize {
        return error_response(envelope, ErrorCode::MESSAGE_TOO_LARGE);
    }
    let response_data = Some(response.slice(4..));
    encode::<EnvelopeRequest>(envelope, &EnvelopeResponse { response_data, ..Default::default() })
}

pub(crate) fn error_response(envelope: &RequestFrame, error_code: ErrorCode) -> ResponseFrame {
    encode::<EnvelopeRequest>(envelope, &EnvelopeResponse { error_code, ..Default::default() })
}

/// Restores the length prefix of the response in an Envelope.
pub(crate) fn unwrap_response(response_data: &Bytes) -> Bytes {
    let mut frame = BytesMut::with_capacity(4 + response_data.len());
    frame.put_u32(u32::try_from(response_data.len()).expect("it arrived in a frame"));
    frame.put_slice(response_data);
    frame.freeze()
}

fn encode_principal(principal: &Principal) -> Bytes {
    let principal = DefaultPrincipalData {
        r#type: static_str("User"),
        name: principal.name.clone(),
        ..DefaultPrincipalData::default()
    };
    let mut writer = Writer::with_capacity(32);
    writer.i16(PRINCIPAL_VERSION);
    principal.encode(&mut writer, PRINCIPAL_VERSION);
    writer.finish().expect("user names are short").into_bytes()
}

fn decode_principal(principal: Bytes) -> Option<Principal> {
    let mut reader = Reader::new(principal);
    let version = reader.i16().ok().filter(|version| *version == PRINCIPAL_VERSION)?;
    Some(Principal { name: DefaultPrincipalData::decode(&mut reader, version).ok()?.name })
}
