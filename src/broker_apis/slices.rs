//! Serves a request that is a long list of independent entries as a series of short lists.
//!
//! A handler routes, answers and encodes one slice at a time, in separate turns. Only the encoded
//! results are kept. The response must end with the array of these results.

use std::vec::IntoIter;

use broker_shard::handlers::exchange::offload::free;
use broker_shard::handlers::exchange::{Continuation, Exchange};
use broker_shard::handlers::stages::TURN_PAUSE;
use bytes::Bytes;
use io_api::{Part, Tunable};
use network::RequestContext;
use protocol::{EncodeError, Encoded, Reader, Request, Writer, encode_response};
use shard_messages::typed::NoRequest;

/// The usual length of a slice.
pub(crate) const ENTRIES_PER_SLICE: Tunable = Tunable::new("request entries", 1, 256);
pub(crate) const LENGTH_PREFIX_BYTES: usize = size_of::<i32>();

/// Handles a slice. It ends with [`Slices::respond`], at once or after a fan-out.
type Handle<T, S> = fn(&mut Exchange<'_>, Vec<T>, Box<Slices<T, S>>);

/// The rest of a request whose entries are `T`.
pub(crate) struct Slices<T, S> {
    /// What the handler keeps between slices.
    pub(crate) state: S,
    handle: Handle<T, S>,
    remaining: IntoIter<T>,
    slice_len: usize,
    /// The number of results so far, and their bytes.
    count: usize,
    encoded: Vec<Bytes>,
    /// The response without results. The first slice sets it.
    frame: Option<EmptyFrame>,
}

impl<T: Send + 'static, S: Send + 'static> Slices<T, S> {
    pub(crate) fn start(
        exchange: &mut Exchange<'_>,
        entries: Vec<T>,
        slice_len: Tunable,
        state: S,
        handle: Handle<T, S>,
    ) {
        let slice_len = slice_len.count(exchange.cx.setup.tuning);
        let (remaining, encoded) = (entries.into_iter(), Vec::new());
        let slices = Self { state, handle, remaining, slice_len, count: 0, encoded, frame: None };
        Box::new(slices).handle_next(exchange);
    }

    /// Takes the response to the current slice, and sends all results after the last.
    pub(crate) fn respond<R: Request<Response: Default>>(
        mut self: Box<Self>,
        exchange: &mut Exchange<'_>,
        response: R::Response,
    ) {
        if self.remaining.len() == 0 && self.encoded.is_empty() {
            return exchange.respond::<R>(response);
        }
        exchange.count_errors::<R>(&response);
        match self.add::<R>(exchange.request(), &response) {
            Err(error) => exchange.close(Some(&error.to_string())),
            Ok(frame) if self.remaining.len() == 0 => {
                frame.respond(exchange, self.count, self.encoded);
                free(exchange, self.count, (self.state, self.remaining));
            }
            Ok(frame) => {
                self.frame = Some(frame);
                exchange.set_timer(exchange.cx.now.mono + TURN_PAUSE);
                exchange.wait(self);
            }
        }
    }

    /// Keeps the encoded results of a slice, and takes the frame around them.
    fn add<R: Request<Response: Default>>(
        &mut self,
        &RequestContext { correlation_id, version, .. }: &RequestContext,
        response: &R::Response,
    ) -> Result<EmptyFrame, EncodeError> {
        let encode = |it: &R::Response| {
            encode_response::<R>(correlation_id, version, it).map(Encoded::into_bytes)
        };
        let empty = match self.frame.take() {
            Some(frame) => frame,
            None => EmptyFrame::new(&encode(&Default::default())?, R::API_KEY.is_flexible(version)),
        };
        let frame = encode(response)?;
        let mut array = Reader::new(frame.slice(empty.head.len()..frame.len() - empty.tail.len()));
        self.count += array.array(empty.is_flexible, "Results").expect("it was just encoded");
        self.encoded.push(array.rest());
        Ok(empty)
    }

    fn handle_next(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        let slice = self.remaining.by_ref().take(self.slice_len).collect();
        (self.handle)(exchange, slice, self);
    }
}

impl<T: Send + 'static, S: Send + 'static> Continuation for Slices<T, S> {
    type Request = NoRequest;

    fn on_timeout(self: Box<Self>, exchange: &mut Exchange<'_>) {
        self.handle_next(exchange);
    }
}

/// What precedes and follows the array in a frame.
pub(crate) struct EmptyFrame {
    pub(crate) head: Bytes,
    pub(crate) tail: Bytes,
    pub(crate) is_flexible: bool,
}

impl EmptyFrame {
    /// Splits a frame whose last field is the array.
    fn new(frame: &Bytes, is_flexible: bool) -> Self {
        // A flexible version ends with the number of its tagged fields.
        Self::ending_at(frame, frame.len() - usize::from(is_flexible), is_flexible)
    }

    /// Splits a frame whose empty array ends at this position.
    pub(crate) fn ending_at(frame: &Bytes, end: usize, is_flexible: bool) -> Self {
        let mut array = Writer::counting();
        array.array(0, is_flexible, "Results");
        Self { head: frame.slice(..end - array.len()), tail: frame.slice(end..), is_flexible }
    }

    /// Sends the frame with `count` elements in its array.
    pub(crate) fn respond(self, exchange: &mut Exchange<'_>, count: usize, encoded: Vec<Bytes>) {
        let api = exchange.request().api.key;
        match self.into_parts(count, encoded) {
            Some(parts) => exchange.respond_in_parts(parts),
            None => exchange.close(Some(&format!("the {api} response exceeds the frame size"))),
        }
    }

    fn into_parts(self, count: usize, encoded: Vec<Bytes>) -> Option<Vec<Part>> {
        let Self { head, tail, is_flexible } = self;
        let mut start = Writer::with_capacity(head.len());
        start.put(&head[LENGTH_PREFIX_BYTES..]);
        start.array(count, is_flexible, "Results");
        let start = start.into_bytes().ok()?;
        let bytes: usize = encoded.iter().map(Bytes::len).sum();
        let length = i32::try_from(start.len() + bytes + tail.len()).ok()?;
        // The server writes the throttle time into the first part.
        let first = Bytes::from([&length.to_be_bytes()[..], &start].concat());
        let parts = [first].into_iter().chain(encoded).chain([tail]);
        Some(parts.filter(|part| !part.is_empty()).map(Part::Bytes).collect())
    }
}
