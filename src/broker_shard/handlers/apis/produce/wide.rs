//! A Produce with more partitions than one turn can route. Another thread splits it into pieces,
//! which run one after the other, and joins their responses.
//!
//! The pieces cannot overlap: a batch must be sent in the step that finds its owner, and an owner's
//! reply does not say to which piece it belongs.

use std::vec::IntoIter;

use acl::Access;
use base::{Instant, ShardId};
use broker_codecs::Produce;
use protocol::{ErrorCode, ProduceRequest, ProduceResponse, RequestFrame};
use shard_messages::{AppendRequest, Appended};

use super::{ALL_IN_SYNC, count_batches, is_written, rejection, rejection_of_request};
use crate::handlers::exchange::offload::offload;
use crate::handlers::exchange::{Continuation, Exchange, ReplyTo};
use crate::handlers::fan_out::time_out;
use crate::handlers::leader_hints;
use crate::handlers::pending_produce::PendingProduce;

struct WideProduce {
    current: PendingProduce,
    rest: IntoIter<Produce>,
    started: Instant,
    /// The outcome of all further batches.
    refused: Option<Appended>,
    /// Whether some batch will not be written.
    has_failure: bool,
    /// Empty with `acks=0`.
    response: ProduceResponse,
}

#[cold]
pub(super) fn start(exchange: &mut Exchange<'_>, frame: &RequestFrame) {
    // A later request of the connection would overtake it.
    exchange.stop_pipelining();
    let (frame, started) = (frame.clone(), exchange.cx.now.mono);
    // Routing a partition and building its result take twice as long as decoding and encoding it.
    let (elements, piece_elements) =
        (frame.elements_bound(), exchange.caches.inline_elements_max / 2);
    let split = move |access: Access<'_>| {
        let mut request = Produce::default();
        request.decode(&frame)?;
        let refused = rejection_of_request(&request, || access);
        Ok((refused, request.into_pieces(piece_elements).into_iter(), frame.decoded_elements()))
    };
    offload(exchange, elements, split, move |exchange, result| match result {
        Ok((refused, rest, elements)) => {
            exchange.charge_decoded(elements);
            let (current, has_failure, response) = Default::default();
            let wide = WideProduce { current, rest, started, refused, has_failure, response };
            Box::new(wide).start_piece(exchange);
        }
        Err(error) => exchange.close_malformed(error),
    });
}

impl Continuation for WideProduce {
    type Request = AppendRequest;

    fn on_reply(
        mut self: Box<Self>,
        exchange: &mut Exchange<'_>,
        from: ShardId,
        mut result: ReplyTo<Self>,
    ) {
        self.current.appends.on_reply(from, &mut result.partitions);
        self.advance(exchange);
    }

    fn on_timeout(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        let timed_out = || rejection(ErrorCode::REQUEST_TIMED_OUT);
        // Replies to this piece may still come, so no other is sent.
        self.refused = Some(timed_out());
        self.has_failure |= self.rest.len() > 0;
        time_out(exchange, &mut self.current.appends, timed_out);
        self.advance(exchange);
    }
}

impl WideProduce {
    fn start_piece(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        let Some(request) = self.rest.next() else { return self.respond(exchange) };
        count_batches(exchange, &request);
        let spent_ms = exchange.cx.now.mono.since(self.started).as_millis();
        let left_ms = request.timeout_ms.saturating_sub(spent_ms.try_into().unwrap_or(i32::MAX));
        exchange.set_timeout(left_ms, request.acks == ALL_IN_SYNC);
        self.current.request = request;
        self.current.route(exchange, exchange.request().version, self.refused.clone());
        for (owner, partitions) in self.current.appends.take_parts() {
            exchange.send::<Self>(owner, AppendRequest { partitions });
        }
        self.advance(exchange);
    }

    fn advance(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        let PendingProduce { request, appends } = &self.current;
        if !appends.is_complete() {
            return exchange.wait(self);
        }
        if exchange.cx.setup.report_interval.is_some() {
            self.current.count_traffic(exchange);
        }
        self.has_failure |= !appends.outcomes().all(is_written);
        let mut response = request.response(&mut appends.outcomes());
        leader_hints::add_to_produce(exchange, &mut response);
        if request.acks == 0 {
            exchange.count_errors::<ProduceRequest>(&std::mem::take(&mut response));
        }
        let join = move |_: Access<'_>| {
            self.current.appends.reset();
            append(&mut self.response, response);
            self
        };
        offload(exchange, 0, join, |exchange, wide| wide.start_piece(exchange));
    }

    fn respond(self, exchange: &mut Exchange<'_>) {
        match (self.current.request.acks, self.has_failure) {
            (0, false) => exchange.complete_without_response(),
            (0, true) => exchange.close(None),
            _ => exchange.respond::<ProduceRequest>(self.response),
        }
    }
}

/// Adds the response to the next piece, whose first topic may continue the last one.
fn append(all: &mut ProduceResponse, piece: ProduceResponse) {
    let mut topics = piece.responses.into_iter().peekable();
    if let Some(last) = all.responses.last_mut()
        && let Some(rest) =
            topics.next_if(|it| it.name == last.name && it.topic_id == last.topic_id)
    {
        last.partition_responses.extend(rest.partition_responses);
    }
    all.responses.extend(topics);
    for endpoint in piece.node_endpoints {
        if all.node_endpoints.iter().all(|it| it.node_id != endpoint.node_id) {
            all.node_endpoints.push(endpoint);
        }
    }
}
