//! The Produce requests that wait during and after a planned change of leader (decision 0101).

use std::collections::VecDeque;

use base::{Duration, Instant, Map, Token};

use super::append::ClientBatch;

/// How long an old leader waits for the new one to confirm its log. After that confirmation, a
/// retry would wait for the same high watermark, so only the request's own timeout applies.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);

/// The home shards' memory budgets bound it: records stay charged until they are written.
#[derive(Debug, Default)]
pub(super) struct Drains {
    held: Map<Token, Vec<ClientBatch>>,
    /// When each partition stops awaiting its confirmation, in order.
    deadlines: VecDeque<(Instant, Token)>,
}

impl Drains {
    pub(super) fn hold(&mut self, token: Token, batch: ClientBatch) {
        self.held.entry(token).or_default().push(batch.unpinned());
    }

    pub(super) fn take_held(&mut self, token: Token) -> Vec<ClientBatch> {
        self.held.remove(&token).unwrap_or_default()
    }

    pub(super) fn await_confirmation(&mut self, now: Instant, token: Token) {
        self.deadlines.push_back((now + CONFIRMATION_TIMEOUT, token));
    }

    #[inline]
    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.deadlines.front().map(|(at, _)| *at)
    }

    pub(super) fn next_expired(&mut self, now: Instant) -> Option<Token> {
        self.deadlines.pop_front_if(|(at, _)| *at <= now).map(|(_, token)| token)
    }
}
