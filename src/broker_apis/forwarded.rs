//! Forwarding to the active controller, through this node's quorum shard.

use acl::Access;
use broker_shard::handlers::apis::Refusal;
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::exchange::offload::compute;
use bytes::Bytes;
use network::{ErrorTally, PeerResponse, RequestContext};
use protocol::RequestFrame;
use shard_messages::typed::ToQuorum;

/// About the size of a short entry in a response.
const ENTRY_BYTES: usize = 8;

/// Forwards the request and its response without decoding either.
pub(crate) fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    forward(exchange, frame.clone());
    Ok(())
}

pub(crate) fn forward(exchange: &mut Exchange<'_>, frame: RequestFrame) {
    let request = ToQuorum((frame, exchange.caller()));
    exchange.send_and_wait(exchange.cx.setup.quorum, request, |exchange, response| {
        let frame = match response {
            Ok(frame) => frame,
            Err(reason) => return exchange.close(Some(&reason)),
        };
        let RequestContext { api, version, .. } = *exchange.request();
        let entries = frame.len() / ENTRY_BYTES;
        let count = move |_: Access<'_>| (ErrorTally::of_frame(api.key, version, &frame), frame);
        compute(exchange, entries, count, |it, (errors, frame)| it.respond_counted(&errors, frame));
    });
}

/// The controller's response, or the reason to close the connection.
pub(crate) fn response<R: protocol::Request>(
    reply: Result<Bytes, String>,
    version: i16,
) -> Result<R::Response, String> {
    let response = PeerResponse::of_frame(R::API_KEY, version, &reply?);
    response.and_then(|response| response.decode::<R>()).map_err(|error| error.to_string())
}
