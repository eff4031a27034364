//! The SASL requests.

use bytes::Bytes;
use protocol::*;

use crate::descriptor;
use crate::descriptor::ApiDescriptor;

pub static SASL_HANDSHAKE: ApiDescriptor =
    descriptor!(SaslHandshakeRequest, Local, Handshake, Anyone);
pub static SASL_AUTHENTICATE: ApiDescriptor =
    descriptor!(SaslAuthenticateRequest, Local, Handshake, Anyone, with_message);

/// The response on a listener without SASL, or in a session that cannot re-authenticate now.
pub fn unexpected_sasl_request(frame: &RequestFrame) -> Result<Bytes, String> {
    let is_handshake = frame.api_key == Some(ApiKey::SaslHandshake);
    let api = if is_handshake { SASL_HANDSHAKE } else { SASL_AUTHENTICATE };
    api.error_response(frame, ErrorCode::ILLEGAL_SASL_STATE, Some("No login is in progress."))
}
