//! Responses that wait for the high watermark or their deadline, whichever comes first.

use base::{Instant, Map, SortedSet, Token};

use crate::position::Position;

/// The position that a response waits for, and its number in order of arrival.
type Key = (Position, u64);

#[derive(Debug)]
pub(crate) struct DeferredResponses<R> {
    order: SortedSet<Key>,
    /// By arrival.
    responses: Map<u64, (Instant, Token, R)>,
    deadlines: SortedSet<(Instant, Key)>,
    arrivals: u64,
}

impl<R> DeferredResponses<R> {
    pub(crate) fn new() -> Self {
        Self {
            order: SortedSet::new(),
            responses: Map::default(),
            deadlines: SortedSet::new(),
            arrivals: 0,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.responses.len()
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    pub(crate) fn push(
        &mut self,
        position: Position,
        deadline: Instant,
        ticket: Token,
        response: R,
    ) {
        self.arrivals += 1;
        self.order.insert((position, self.arrivals));
        self.responses.insert(self.arrivals, (deadline, ticket, response));
        self.deadlines.insert((deadline, (position, self.arrivals)));
    }

    /// The oldest response, if it waits for no more than `committed`.
    pub(crate) fn pop_committed(&mut self, committed: Position) -> Option<(Token, R)> {
        let key = self.order.first().filter(|(position, _)| *position <= committed)?;
        self.remove(*key)
    }

    /// The oldest response that waits for a write after `position`.
    pub(crate) fn pop_after(&mut self, position: Position) -> Option<(Token, R)> {
        let key = self.order.range((position, u64::MAX)..).next()?;
        self.remove(*key)
    }

    /// The response with the earliest deadline, if that is no later than `now`.
    pub(crate) fn pop_expired(&mut self, now: Instant) -> Option<(Token, R)> {
        let (_, key) = self.deadlines.first().filter(|(deadline, _)| *deadline <= now)?;
        self.remove(*key)
    }

    fn remove(&mut self, key: Key) -> Option<(Token, R)> {
        let (deadline, ticket, response) = self.responses.remove(&key.1)?;
        self.order.remove(&key);
        let had_deadline = self.deadlines.remove(&(deadline, key));
        debug_assert!(had_deadline, "every deferred response has a deadline");
        Some((ticket, response))
    }
}
