//! Finds the cursors of a log that can serve an offset.

use std::ops::RangeInclusive;

use base::{Map, Offset, Token};

/// The offsets that each cursor can serve, by log. They are copied here, because every read
/// searches them, and visiting a thousand cursors would take as many cache misses.
#[derive(Debug, Default)]
pub(super) struct Reaches {
    by_log: Map<Token, Vec<(Token, RangeInclusive<Offset>)>>,
}

impl Reaches {
    pub(super) fn cursors(&self, log: Token) -> impl ExactSizeIterator<Item = Token> {
        self.of(log).iter().map(|(id, _)| *id)
    }

    pub(super) fn covering(&self, log: Token, offset: Offset) -> impl Iterator<Item = Token> {
        self.of(log).iter().filter(move |(_, reach)| reach.contains(&offset)).map(|(id, _)| *id)
    }

    /// Adds a cursor, or updates it.
    pub(super) fn set(&mut self, log: Token, id: Token, reach: RangeInclusive<Offset>) {
        let cursors = self.by_log.entry(log).or_default();
        match cursors.iter_mut().find(|(other, _)| *other == id) {
            Some((_, old)) => *old = reach,
            None => cursors.push((id, reach)),
        }
    }

    pub(super) fn remove(&mut self, log: Token, id: Token) {
        let others = self.by_log.entry(log).or_default();
        others.retain(|(other, _)| *other != id);
        if others.is_empty() {
            self.by_log.remove(&log);
        }
    }

    fn of(&self, log: Token) -> &[(Token, RangeInclusive<Offset>)] {
        self.by_log.get(&log).map_or(&[], Vec::as_slice)
    }
}
