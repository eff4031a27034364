//! The Envelope in which a broker forwards a client's request to the controller (KIP-590).

use std::net::IpAddr;

use acl::Caller;
use base::Principal;
use bytes::{BufMut, Bytes, BytesMut};
use protocol::{
    DefaultPrincipalData, EnvelopeRequest, EnvelopeResponse, ErrorCode, Message as _, Reader,
    RequestFrame, Writer,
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
    pub(crate) caller: Option<Caller>,
}

pub(crate) fn wrap_request(frame: &RequestFrame, caller: &Caller) -> EnvelopeRequest {
    EnvelopeRequest {
        request_data: frame.to_bytes(),
        request_principal: encode_principal(&caller.principal),
        client_host_address: match caller.address {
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
    let address = decode_address(&request.client_host_address);
    let principal = request.request_principal.and_then(decode_principal);
    let caller = principal.zip(address).map(|(principal, address)| Caller { principal, address });
    Ok(Forwarded { frame, caller })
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
    frame.put_u32(u32::try_from(response_data.len()).expect("a frame's length fits u32"));
    frame.put_slice(response_data);
    frame.freeze()
}

/// `None` if the name is too long for the protocol. The controller then rejects the Envelope.
fn encode_principal(principal: &Principal) -> Option<Bytes> {
    let principal = DefaultPrincipalData {
        r#type: principal.kind.clone(),
        token_authenticated: principal.is_token_authenticated,
        name: principal.name.clone(),
        ..DefaultPrincipalData::default()
    };
    let mut writer = Writer::with_capacity(32);
    writer.i16(PRINCIPAL_VERSION);
    principal.encode(&mut writer, PRINCIPAL_VERSION);
    writer.into_bytes().ok()
}

fn decode_principal(principal: Bytes) -> Option<Principal> {
    let mut reader = Reader::new(principal);
    let version = reader.i16().ok().filter(|version| *version == PRINCIPAL_VERSION)?;
    let data = DefaultPrincipalData::decode(&mut reader, version).ok()?;
    let is_token_authenticated = data.token_authenticated;
    Some(Principal { kind: data.r#type, name: data.name, is_token_authenticated })
}

fn decode_address(octets: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from)).ok()
}
