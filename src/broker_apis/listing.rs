//! Builds and encodes a response with one long array in slices, one per turn.
//!
//! Only the encoded entries are kept. The listings of a shard divide one slice among them.

use std::rc::Rc;

use base::wire::Structure;
use broker_shard::handlers::exchange::{Continuation, Exchange};
use broker_shard::handlers::stages::TURN_PAUSE;
use bytes::Bytes;
use io_api::Tunable;
use network::RequestContext;
use protocol::{EncodeError, Encoded, Request, Writer, encode_response};
use shard_messages::typed::NoRequest;

use crate::slices::{EmptyFrame, LENGTH_PREFIX_BYTES};

/// Entries or nested entries. One takes under a microsecond.
const ROWS_PER_TURN: Tunable = Tunable::new("listed rows", 1, 1024);
/// However many listings a shard has, each gets this fraction of a slice.
const SHARES_MAX: usize = 16;

/// Selects the long array of a structure.
pub(crate) type Array<S, T> = fn(&mut S) -> &mut Vec<T>;

/// The work of one turn.
pub(crate) struct Slice {
    pub(crate) writer: Writer,
    pub(crate) rows_left: usize,
    version: i16,
    is_flexible: bool,
    /// The entries of the response's array that begin in this slice.
    entries: usize,
}

impl Slice {
    /// Writes an entry of the response's array.
    pub(crate) fn push(&mut self, entry: &impl Structure) {
        entry.write_fields(&mut self.writer, self.version);
        self.entries += 1;
    }

    /// Writes the start of an entry, up to the elements of its array, which is empty so far. The
    /// caller writes `length` elements, in any slices, and then the bytes that this returns.
    pub(crate) fn begin<S: Structure, T: Default>(
        &mut self,
        entry: S,
        array: Array<S, T>,
        length: usize,
    ) -> Bytes {
        let encode = |entry: &S| {
            let mut writer = Writer::default();
            entry.write_fields(&mut writer, self.version);
            writer.into_bytes()
        };
        match split(entry, array, encode, 0, self.is_flexible) {
            Ok(EmptyFrame { head, tail, .. }) => {
                self.writer.put(&head);
                self.writer.array(length, self.is_flexible, "Entries");
                self.entries += 1;
                tail
            }
            Err(error) => {
                self.writer.fail(error);
                Bytes::new()
            }
        }
    }
}

/// Whether a response with this many rows is built at once.
pub(crate) fn fits_one_turn(exchange: &Exchange<'_>, rows: usize) -> bool {
    rows <= ROWS_PER_TURN.count(exchange.cx.setup.tuning)
}

/// Responds with those entries of `response` that are visible. They have no error codes.
pub(crate) fn respond_filtered<R: Request, T: Structure + 'static>(
    exchange: &mut Exchange<'_>,
    mut response: R::Response,
    array: Array<R::Response, T>,
    is_visible: impl Fn(&T) -> bool + 'static,
) {
    if fits_one_turn(exchange, array(&mut response).len()) {
        array(&mut response).retain(is_visible);
        return exchange.respond::<R>(response);
    }
    let mut entries = std::mem::take(array(&mut response)).into_iter();
    respond::<R, T>(exchange, response, array, move |_, slice| {
        let visible = entries.by_ref().take(slice.rows_left).filter(|entry| is_visible(entry));
        visible.for_each(|entry| slice.push(&entry));
        entries.len() == 0
    });
}

/// Responds with `response`, whose `array` is empty so far. `fill` writes the next entries, counts
/// their error codes, and returns true after the last.
pub(crate) fn respond<R: Request, T: Default>(
    exchange: &mut Exchange<'_>,
    response: R::Response,
    array: Array<R::Response, T>,
    fill: impl FnMut(&mut Exchange<'_>, &mut Slice) -> bool + 'static,
) {
    exchange.count_errors::<R>(&response);
    let RequestContext { api, correlation_id, version, .. } = *exchange.request();
    let encode = |response: &R::Response| {
        encode_response::<R>(correlation_id, version, response).map(Encoded::into_bytes)
    };
    match split(response, array, encode, LENGTH_PREFIX_BYTES, api.key.is_flexible(version)) {
        Ok(frame) => {
            let (fill, running) = (Box::new(fill), Rc::clone(&exchange.caches.listings));
            let listing = Listing { frame, fill, entries: 0, encoded: Vec::new(), running };
            Box::new(listing).on_timeout(exchange);
        }
        Err(error) => exchange.close(Some(&error.to_string())),
    }
}

/// Finds an empty array in an encoding: after the first `skip` bytes, an element first changes the
/// last byte of the array's length.
fn split<S, T: Default>(
    mut value: S,
    array: Array<S, T>,
    encode: impl Fn(&S) -> Result<Bytes, EncodeError>,
    skip: usize,
    is_flexible: bool,
) -> Result<EmptyFrame, EncodeError> {
    let empty = encode(&value)?;
    array(&mut value).push(T::default());
    let longer = encode(&value)?;
    let changed = (skip..empty.len()).find(|index| empty[*index] != longer[*index]);
    Ok(EmptyFrame::ending_at(&empty, changed.expect("the length differs") + 1, is_flexible))
}

type Fill = dyn FnMut(&mut Exchange<'_>, &mut Slice) -> bool;

struct Listing {
    frame: EmptyFrame,
    fill: Box<Fill>,
    entries: usize,
    encoded: Vec<Bytes>,
    running: Rc<()>,
}

impl Continuation for Listing {
    type Request = NoRequest;

    fn on_timeout(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        // The shard has one reference itself.
        let shares = (Rc::strong_count(&self.running) - 1).min(SHARES_MAX);
        let mut slice = Slice {
            writer: Writer::default(),
            rows_left: ROWS_PER_TURN.count(exchange.cx.setup.tuning).div_ceil(shares),
            version: exchange.request().version,
            is_flexible: self.frame.is_flexible,
            entries: 0,
        };
        let is_complete = (self.fill)(exchange, &mut slice);
        self.entries += slice.entries;
        match slice.writer.into_bytes() {
            // A copy has no spare capacity.
            Ok(bytes) => self.encoded.push(Bytes::copy_from_slice(&bytes)),
            Err(error) => return exchange.close(Some(&error.to_string())),
        }
        if is_complete {
            self.frame.respond(exchange, self.entries, self.encoded);
        } else {
            exchange.set_timer(exchange.cx.now.mono + TURN_PAUSE);
            exchange.wait(self);
        }
    }
}
