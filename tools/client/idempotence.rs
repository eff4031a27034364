//! Which batches an idempotent producer (KIP-98) may send to a partition, without I/O.

use std::collections::VecDeque;

/// A broker remembers this many batches per producer and partition.
const WINDOW_BATCHES: usize = 5;

/// A partition's batches from the oldest unacknowledged one on, identified by base sequence.
#[derive(Clone, Debug, Default)]
pub struct BatchWindow {
    has_acknowledged: bool,
    /// After a leader change, responses come from two connections and so in any order.
    batches: VecDeque<(i32, State)>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    InFlight,
    Failed,
    Acknowledged,
}

impl BatchWindow {
    /// Whether every batch is acknowledged.
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Whether a new batch may be sent. The first goes alone: a leader accepts any sequence from
    /// an unknown producer, so a second batch could overtake it.
    #[inline]
    pub fn has_room(&self) -> bool {
        let size = if self.has_acknowledged { WINDOW_BATCHES } else { 1 };
        self.batches.len() < size && !self.has(State::Failed)
    }

    /// Puts a new batch in flight.
    #[inline]
    pub fn push(&mut self, base: i32) {
        self.batches.push_back((base, State::InFlight));
    }

    /// Completes a batch, which must be in flight.
    pub fn acknowledge(&mut self, base: i32) {
        self.set_state(base, State::Acknowledged);
        self.has_acknowledged = true;
        while self.batches.pop_front_if(|(_, state)| *state == State::Acknowledged).is_some() {}
    }

    /// Holds new batches back until this one, which must be in flight, is retried.
    pub fn fail(&mut self, base: i32) {
        self.set_state(base, State::Failed);
    }

    /// The oldest failed batch, once none is in flight.
    #[inline]
    pub fn next_retry(&self) -> Option<i32> {
        self.batches.front().filter(|_| !self.has(State::InFlight)).map(|(base, _)| *base)
    }

    /// Puts the batch of [`Self::next_retry`] in flight again.
    pub fn retry(&mut self, base: i32) {
        self.set_state(base, State::InFlight);
    }

    #[inline]
    fn has(&self, state: State) -> bool {
        self.batches.iter().any(|batch| batch.1 == state)
    }

    fn set_state(&mut self, base: i32, state: State) {
        let batch = self.batches.iter_mut().find(|(sequence, _)| *sequence == base);
        batch.expect("an unacknowledged batch is in its window").1 = state;
    }
}
