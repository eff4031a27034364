//! Round-robin order of the moves that have data to copy.

use base::{Map, SortedMap, Token};

/// A queue without duplicates. Urgent moves, which delay appends, come first.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// Keyed by whether the move can wait, then by arrival.
    order: SortedMap<(bool, u64), Token>,
    positions: Map<Token, (bool, u64)>,
    next: u64,
}

impl Schedule {
    /// Adds a move at the back, unless it is already queued with this priority.
    pub(super) fn add(&mut self, token: Token, is_urgent: bool) {
        if self.positions.get(&token).is_some_and(|(can_wait, _)| *can_wait != is_urgent) {
            return;
        }
        self.remove(token);
        let position = (!is_urgent, self.next);
        self.next += 1;
        self.order.insert(position, token);
        self.positions.insert(token, position);
    }

    pub(super) fn remove(&mut self, token: Token) {
        if let Some(position) = self.positions.remove(&token) {
            self.order.remove(&position);
        }
    }

    /// Removes and returns the first `count` moves.
    pub(super) fn take(&mut self, count: usize) -> Vec<Token> {
        let next: Vec<Token> = self.order.values().take(count).copied().collect();
        next.iter().for_each(|token| self.remove(*token));
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moves_are_queued_once_and_urgent_ones_first() {
        let [a, b, c, d] = [1, 2, 3, 4].map(Token::from_bits);
        let mut schedule = Schedule::default();
        for (token, is_urgent) in [(a, false), (b, false), (a, false), (c, true), (d, false)] {
            schedule.add(token, is_urgent);
        }
        // It has become urgent.
        schedule.add(b, true);
        schedule.remove(d);
        assert_eq!(schedule.take(2), [c, b]);
        schedule.add(c, true);
        schedule.add(b, false);
        assert_eq!(schedule.take(9), [c, a, b]);
        assert_eq!(schedule.take(9), []);
    }
}
