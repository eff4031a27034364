//! Forwarding to the active controller, through this node's quorum shard.

use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::stages::next_stage;
use bytes::Bytes;
use network::PeerResponse;
use protocol::{DecodeError, RequestFrame};
use shard_messages::typed::ToQuorum;

/// About the size of a short entry in a response.
const ENTRY_BYTES: usize = 8;

/// Forwards the request and its response without decoding either.
pub(crate) fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let request = ToQuorum((frame.clone(), exchange.caller()));
    exchange.send_and_wait(exchange.cx.setup.quorum, request, |exchange, response| {
        // Counting its errors decodes it, and the image with its changes has just arrived.
        let entries = response.as_ref().map_or(0, |frame| frame.len() / ENTRY_BYTES);
        next_stage(exchange, entries, |it| it.respond_encoded(response));
    });
    Ok(())
}

/// The controller's response, or the reason to close the connection.
pub(crate) fn response<R: protocol::Request>(
    reply: Result<Bytes, String>,
    version: i16,
) -> Result<R::Response, String> {
    let response = PeerResponse::of_frame(R::API_KEY, version, &reply?);
    response.and_then(|response| response.decode::<R>()).map_err(|error| error.to_string())
}
