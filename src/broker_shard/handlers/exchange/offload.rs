//! Moves the pure work on a large request or response to another thread (decision 0043).
//!
//! Each request has at most one computation, and stays charged until that has ended. The memory
//! budget therefore limits the driver's queue. What is only freed there is no longer charged, but
//! it precedes the computations of later requests.

use std::any::Any;

use acl::Access;
use base::{ShardId, Token};
use io_api::{Computation, Effect, Tunable};
use shard_messages::Fetched;
use shard_messages::typed::NoRequest;

use super::{Continuation, Exchange};

/// Decoding or encoding this many elements takes about a millisecond.
pub(crate) const INLINE_ELEMENTS_MAX: Tunable = Tunable::new("inline elements", 4, 16_384);

/// Passes the result of `work` on this many elements to `then`: at once if they are few, and
/// otherwise once another thread has done it. Timers and replies are ignored until then.
#[inline]
pub fn compute<T: Send + 'static>(
    exchange: &mut Exchange<'_>,
    elements: usize,
    work: impl FnOnce(Access<'_>) -> T + Send + 'static,
    then: impl FnOnce(&mut Exchange<'_>, T) + 'static,
) {
    if is_large(exchange, elements) {
        return offload(exchange, elements, work, then);
    }
    let result = work(exchange.access());
    then(exchange, result);
}

/// Whether work on this many elements belongs on another thread.
#[inline]
pub fn is_large(exchange: &Exchange<'_>, elements: usize) -> bool {
    elements > exchange.caches.inline_elements_max
}

/// Frees a value with this many elements, on another thread if they are many. The request does not
/// wait for that, and may have ended.
#[inline]
pub fn free(exchange: &mut Exchange<'_>, elements: usize, value: impl Send + 'static) {
    if is_large(exchange, elements) {
        let work = Computation::new(Token::NONE, move || drop(value));
        exchange.cx.effects.push(Effect::Compute(work));
    }
}

/// [`compute`] on another thread, however few the elements are.
#[cold]
pub fn offload<T: Send + 'static>(
    exchange: &mut Exchange<'_>,
    elements: usize,
    work: impl FnOnce(Access<'_>) -> T + Send + 'static,
    then: impl FnOnce(&mut Exchange<'_>, T) + 'static,
) {
    let (grants, log) = (exchange.access().grants(), exchange.caches.audit.clone());
    let (now, api) = (exchange.cx.now.mono, exchange.request().api.key);
    let work = move || work(grants.access().audited(&log, now, api));
    exchange.requests.start_computation(exchange.id, elements);
    exchange.cx.effects.push(Effect::Compute(Computation::new(exchange.id, work)));
    exchange.wait(Box::new(Computing(Box::new(|exchange, result| {
        then(exchange, *result.downcast().expect("the work has returned it"));
    }))));
}

type Then = dyn FnOnce(&mut Exchange<'_>, Box<dyn Any + Send>);

struct Computing(Box<Then>);

impl Continuation for Computing {
    type Request = NoRequest;

    fn on_computed(self: Box<Self>, exchange: &mut Exchange<'_>, result: Box<dyn Any + Send>) {
        (self.0)(exchange, result);
    }

    fn on_timeout(self: Box<Self>, exchange: &mut Exchange<'_>) {
        exchange.wait(self);
    }

    fn on_reply(self: Box<Self>, exchange: &mut Exchange<'_>, _: ShardId, (): ()) {
        exchange.wait(self);
    }

    fn on_update(self: Box<Self>, exchange: &mut Exchange<'_>, _: ShardId, _: Vec<Fetched>) {
        exchange.wait(self);
    }

    fn on_tls_validated(self: Box<Self>, exchange: &mut Exchange<'_>, _: Result<(), String>) {
        exchange.wait(self);
    }

    fn on_metadata(self: Box<Self>, exchange: &mut Exchange<'_>) {
        exchange.wait(self);
    }
}
