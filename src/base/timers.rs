//! Multiplexes a state machine's timers onto the driver's single wake-up.

use smart_default::SmartDefault;

use crate::{Instant, Slab, SortedMap, Token};

/// A handle for cancelling a timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TimerId {
    at: Instant,
    sequence: u64,
}

/// A timer queue. Timers with equal deadlines expire in the order in which they were set.
#[derive(Clone, Debug, SmartDefault)]
pub struct Timers<T> {
    /// Holds tokens, so that all users share the code of one map (decision 0039).
    queue: SortedMap<TimerId, Token>,
    #[default(Slab::new(u32::MAX as usize - 1))]
    values: Slab<T>,
    next_sequence: u64,
}

impl<T> Timers<T> {
    /// Sets a timer.
    pub fn set(&mut self, at: Instant, value: T) -> TimerId {
        let id = TimerId { at, sequence: self.next_sequence };
        self.next_sequence += 1;
        let Ok(token) = self.values.insert(value) else { panic!("four billion timers are set") };
        self.queue.insert(id, token);
        id
    }

    /// Cancels a timer. Returns `None` if it has already expired or been cancelled.
    pub fn cancel(&mut self, id: TimerId) -> Option<T> {
        self.values.remove(self.queue.remove(&id)?)
    }

    /// The earliest deadline.
    #[inline]
    pub fn next_at(&self) -> Option<Instant> {
        self.queue.first_key_value().map(|(id, _)| id.at)
    }

    /// The timers that are due at `now`, in order.
    pub fn due(&self, now: Instant) -> impl Iterator<Item = &T> {
        let due = self.queue.iter().take_while(move |(id, _)| id.at <= now);
        due.filter_map(|(_, token)| self.values.get(*token))
    }

    /// Removes the earliest timer if it is due at `now`.
    pub fn expired(&mut self, now: Instant) -> Option<T> {
        let entry = self.queue.first_entry()?;
        if entry.key().at > now { None } else { self.values.remove(entry.remove()) }
    }

    /// The number of pending timers.
    pub fn len(&self) -> usize {
        self.queue.len()
    }

    /// Whether no timer is pending.
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_expire_in_order_and_once() {
        let mut timers = Timers::default();
        let at = Instant::from_nanos;
        timers.set(at(20), "later");
        timers.set(at(10), "first");
        timers.set(at(10), "second");
        let cancelled = timers.set(at(5), "cancelled");
        assert_eq!(timers.next_at(), Some(at(5)));
        assert_eq!(timers.cancel(cancelled), Some("cancelled"));
        assert_eq!(timers.cancel(cancelled), None);
        assert_eq!(timers.expired(at(9)), None);
        assert_eq!(timers.expired(at(15)), Some("first"));
        assert_eq!(timers.expired(at(15)), Some("second"));
        assert_eq!(timers.expired(at(15)), None);
        assert_eq!((timers.next_at(), timers.len()), (Some(at(20)), 1));
    }
}
