//! Error responses to requests that the controller did not process.

use bytes::Bytes;
use controller::ApiError;
use protocol::RequestFrame;

/// The response frame, or the reason to close the connection.
pub(crate) fn refusal(frame: &RequestFrame, error: &ApiError) -> Result<Bytes, String> {
    let api = frame.api_key.and_then(network::apis::controller_api);
    let api = api.ok_or_else(|| format!("{}: {}", frame.api_code, error.code))?;
    api.error_response(frame, error.code, error.message.as_deref())
}
