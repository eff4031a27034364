//! What an incremental Fetch does differently in a stream: it responds within a window, may do so
//! repeatedly, and ends with the follower's next request (decision 0068).

use base::{Instant, SortedSet};
use broker_codecs::{Fetch, FetchKey};
use shard_messages::{ReadCause, Readiness};

use super::incremental::{Results, current, fail};
use super::locate_as;
use crate::handlers::exchange::Exchange;
use crate::handlers::pending_fetch::{
    Delivery, IncrementalFetch, OwnerState, Pause, StreamedFetch, Wait,
};

/// A response of this size gains little from waiting for more records.
const COALESCED_BYTES: u32 = 64 << 10;

/// A stream restarts a partition that a request both lists and forgets. Returns those, and the
/// other forgotten ones.
#[cold]
pub(super) fn split_forgotten(request: &Fetch) -> (Vec<FetchKey>, Vec<FetchKey>) {
    let listed: SortedSet<&FetchKey> = request.partitions.iter().map(|(key, _)| key).collect();
    request.forgotten.iter().cloned().partition(|key| listed.contains(key))
}

impl StreamedFetch {
    pub(super) fn new(now: Instant, Wait { bytes_min, until }: Wait, received: u32) -> Self {
        let (wait, stays_open) = (until.since(now), bytes_min > 0);
        Self { bytes_min, wait, received, stays_open, has_changes: false, pause: Pause::None }
    }
}

impl IncrementalFetch {
    fn stream(&mut self) -> &mut StreamedFetch {
        let Delivery::Streamed(stream) = &mut self.delivery else { panic!("it is no stream") };
        stream
    }

    /// Whether a response with these results has to wait. If so, a timer is set.
    pub(super) fn pauses(&mut self, exchange: &mut Exchange<'_>, readiness: Readiness) -> bool {
        let (now, Wait { bytes_min, until }) = (exchange.cx.now.mono, self.wait);
        let window = &current(exchange, self.session).window;
        let paused_until = window.paused_until().min(until);
        if bytes_min == 0 {
            false
        } else if window.is_full() || self.stream().pause == Pause::WindowFull {
            self.await_room(exchange);
            true
        } else if now >= paused_until
            || (readiness.reaches(COALESCED_BYTES) && readiness != Readiness::IMMEDIATE)
        {
            false
        } else {
            if std::mem::replace(&mut self.stream().pause, Pause::Coalescing) != Pause::Coalescing {
                exchange.set_timer(paused_until);
            }
            true
        }
    }

    fn await_room(&mut self, exchange: &mut Exchange<'_>) {
        self.stream().pause = Pause::WindowFull;
        exchange.set_timer(self.wait.until);
    }

    /// Whether the timer that has fired is that of a pause, which ends.
    pub(super) fn ends_pause(&mut self, exchange: &Exchange<'_>) -> bool {
        let Delivery::Streamed(stream) = &mut self.delivery else { return false };
        let pause = std::mem::replace(&mut stream.pause, Pause::None);
        pause == Pause::Coalescing && exchange.cx.now.mono < self.wait.until
    }

    /// At a timeout: a follower that has stopped confirming responses gets only one more.
    pub(super) fn end_if_ignored(&mut self, exchange: &mut Exchange<'_>) {
        let now = exchange.cx.now.mono;
        if let Delivery::Streamed(stream) = self.delivery
            && self.session(exchange).is_ok_and(|it| it.window.is_ignored(now, stream.wait))
        {
            self.stream().stays_open = false;
        }
    }

    /// Tells the owners what has been sent, and has them read on from there.
    pub(super) fn reread_stream(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        if let Err(error) = self.session(exchange) {
            return fail(exchange, error);
        }
        if self.owners.any(OwnerState::Awaited) {
            return exchange.wait(self);
        }
        self.route_sent(exchange);
        self.owners.set(current(exchange, self.session).owners_to_reread(), OwnerState::Awaited);
        self.send(exchange, ReadCause::Reread);
    }

    /// Queues the new positions. Their owners must then be sent a request.
    pub(super) fn route_sent(&mut self, exchange: &mut Exchange<'_>) {
        let (sessions, cx, access) = exchange.sessions();
        let session = sessions.get(self.session).expect("the session was found in this step");
        self.rejected = session.route(|key| locate_as(cx, access, &self.mode, key));
        self.owners.clear();
        self.stream().has_changes = false;
    }

    /// Drops the records that exceed the window. They are never cut, so that their end stays known.
    /// Returns false if the request has to wait, because even the first ones do not fit.
    pub(super) fn fit_into_window(
        &mut self,
        exchange: &mut Exchange<'_>,
        results: &mut Results,
    ) -> bool {
        let in_flight = current(exchange, self.session).window.bytes();
        let mut room = self.mode.bytes_max.saturating_sub(in_flight.unwrap_or(0));
        let (mut is_first, mut has_backlog) = (true, false);
        for (_, fetched) in results.iter_mut() {
            let bytes = fetched.bytes;
            // As in any Fetch, the first batch is sent however large it is (KIP-74).
            if bytes > room && !(is_first && in_flight.is_none()) {
                if is_first && self.wait.bytes_min > 0 {
                    self.await_room(exchange);
                    return false;
                }
                fetched.truncate(0);
            }
            has_backlog |=
                fetched.readiness > Readiness::bytes(fetched.bytes) || bytes >= COALESCED_BYTES;
            (room, is_first) = (room.saturating_sub(bytes), is_first && bytes == 0);
        }
        self.stream().has_changes |= has_backlog;
        true
    }

    /// Waits for the next response, after one with this many bytes of records.
    pub(super) fn continue_stream(mut self: Box<Self>, exchange: &mut Exchange<'_>, bytes: u32) {
        let stream = *self.stream();
        self.stream().pause = Pause::None;
        self.cause = ReadCause::Reread;
        self.wait = Wait { bytes_min: stream.bytes_min, until: exchange.cx.now.mono + stream.wait };
        exchange.set_timer(self.wait.until);
        if stream.has_changes && bytes >= COALESCED_BYTES {
            // The read may have left a backlog, which no further append announces.
            return self.reread_stream(exchange);
        }
        self.complete_or_wait(exchange);
    }
}
