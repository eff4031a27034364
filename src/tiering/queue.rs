//! The order in which partitions get their turn.

use std::collections::VecDeque;

use base::Set;

use crate::segment::Key;

/// A first-in, first-out queue that has each partition at most once.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    order: VecDeque<Key>,
    waiting: Set<Key>,
    /// The partitions with a running task, which cannot enter the queue until it ends.
    running: Set<Key>,
}

impl Queue {
    pub(crate) fn push(&mut self, key: Key) {
        if !self.running.contains(&key) && self.waiting.insert(key) {
            self.order.push_back(key);
        }
    }

    pub(crate) fn pop(&mut self) -> Option<Key> {
        let key = self.order.pop_front()?;
        self.waiting.remove(&key);
        Some(key)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    pub(crate) fn is_waiting(&self, key: Key) -> bool {
        self.waiting.contains(&key)
    }

    pub(crate) fn on_started(&mut self, key: Key) {
        self.running.insert(key);
    }

    pub(crate) fn on_ended(&mut self, key: Key) {
        self.running.remove(&key);
    }
}
