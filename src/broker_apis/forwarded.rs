//! Forwarding to the active controller, through this node's quorum shard.

use broker::handlers::exchange::Exchange;
use broker::handlers::stages::next_stage;
use bytes::Bytes;
use intercom::{QuorumReply, QuorumRequest, Reply, Request};
use network::PeerResponse;
use protocol::{DecodeError, RequestFrame};

/// About the size of a short entry in a response.
const ENTRY_BYTES: usize = 8;

/// Forwards the request and its response without decoding either.
pub(crate) fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let request = QuorumRequest::Api(frame.clone(), exchange.caller());
    exchange.send_to_quorum(request, |exchange, reply| {
        // Counting its errors decodes it, and the image with its changes has just arrived.
        let response = frame_of(reply);
        let entries = response.as_ref().map_or(0, |frame| frame.len() / ENTRY_BYTES);
        next_stage(exchange, entries, Box::new(|it| it.respond_encoded(response)));
    });
    Ok(())
}

/// Forwards a part of a request. [`response`] decodes the reply.
pub(crate) fn send(exchange: &mut Exchange<'_>, part: RequestFrame) {
    let request = QuorumRequest::Api(part, exchange.caller());
    exchange.send(exchange.cx.setup.quorum, Request::Quorum(Box::new(request)));
}

/// The controller's response, or the reason to close the connection.
pub(crate) fn response<R: protocol::Request>(
    reply: Reply,
    version: i16,
) -> Result<R::Response, String> {
    let Reply::Quorum(reply) = reply else { base::unexpected(&reply) };
    let response = PeerResponse::of_frame(R::API_KEY, version, &frame_of(*reply)?);
    response.and_then(|response| response.decode::<R>()).map_err(|error| error.to_string())
}

fn frame_of(reply: QuorumReply) -> Result<Bytes, String> {
    let QuorumReply::Api(response) = reply else { base::unexpected(&reply) };
    response
}
