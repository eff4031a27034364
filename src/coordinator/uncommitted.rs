//! The committed values of entries that uncommitted records have changed.

use base::sorted::Entry;
use std::collections::VecDeque;

use base::SortedMap;

use crate::position::Position;

/// More committed changes than this are dropped at once, if that leaves fewer than it drops.
const BULK_CHANGES: usize = 128;

/// An undo log. It lets a state machine whose maps hold the latest state serve reads from
/// committed state and roll back writes.
///
/// The machine records the previous value at every write. A read looks here first and falls back
/// to the machine's map. Memory is proportional to the number of uncommitted records.
#[derive(Debug)]
pub struct Uncommitted<K, V> {
    /// The value before each uncommitted change of a key, oldest first. `None` is no entry.
    previous: SortedMap<K, VecDeque<Option<V>>>,
    changes: VecDeque<(Position, K)>,
}

impl<K, V> Default for Uncommitted<K, V> {
    fn default() -> Self {
        Self { previous: SortedMap::new(), changes: VecDeque::new() }
    }
}

impl<K: Ord + Clone, V> Uncommitted<K, V> {
    /// The write that ends at `position` has replaced `previous`.
    pub fn record(&mut self, position: Position, key: K, previous: Option<V>) {
        let values = self.previous.entry(key.clone());
        values.or_insert_with(|| VecDeque::with_capacity(1)).push_back(previous);
        self.changes.push_back((position, key));
    }

    /// Everything up to `position` is committed.
    pub fn commit(&mut self, position: Position) {
        let bulk = BULK_CHANGES.max(self.changes.len() * 2 / 3);
        if self.changes.get(bulk).is_some_and(|it| it.0 <= position) {
            let mut later = Vec::new();
            while let Some(&(at, _)) = self.changes.back()
                && let Some((key, previous)) = self.undo_after(position)
            {
                later.push((at, key, previous));
            }
            *self = Self::default();
            while let Some((at, key, previous)) = later.pop() {
                self.record(at, key, previous);
            }
        }
        while let Some((_, key)) = self.changes.pop_front_if(|(at, _)| *at <= position) {
            match self.previous.entry(key) {
                Entry::Occupied(values) if values.get().len() == 1 => drop(values.remove()),
                Entry::Occupied(mut values) => drop(values.get_mut().pop_front()),
                Entry::Vacant(_) => unreachable!("every change has a previous value"),
            }
        }
    }

    /// Removes the newest change after `position`. Returns its key and the value to restore.
    pub fn undo_after(&mut self, position: Position) -> Option<(K, Option<V>)> {
        let (_, key) = self.changes.pop_back_if(|(at, _)| *at > position)?;
        let values = self.previous.get_mut(&key).expect("every change has a previous value");
        let previous = values.pop_back().flatten();
        if values.is_empty() {
            self.previous.remove(&key);
        }
        Some((key, previous))
    }

    /// Whether `key` has an uncommitted change.
    pub fn is_changed(&self, key: &K) -> bool {
        self.previous.contains_key(key)
    }

    /// The committed value of `key`, whose latest value is `latest`.
    pub fn committed<'a>(&'a self, key: &K, latest: Option<&'a V>) -> Option<&'a V> {
        self.previous.get(key).and_then(VecDeque::front).map_or(latest, Option::as_ref)
    }

    /// The changed keys from `first` on, in order, with their committed values.
    pub fn changed_from(&self, first: K) -> impl Iterator<Item = (&K, Option<&V>)> {
        let changed = self.previous.range(first..);
        changed.map(|(key, values)| (key, values.front().and_then(Option::as_ref)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bulk_commit_keeps_the_later_changes_in_order() {
        let mut log = Uncommitted::default();
        (0..1_000).for_each(|key| log.record(Position(1), key, None));
        log.record(Position(2), 7, Some('a'));
        log.record(Position(3), 7, Some('b'));
        log.commit(Position(1));
        assert!(log.changes.capacity() < BULK_CHANGES, "the changes were dropped at once");
        assert_eq!(Vec::from_iter(log.changed_from(0)), [(&7, Some(&'a'))]);
        assert_eq!(log.undo_after(Position(2)), Some((7, Some('b'))));
        assert_eq!(log.undo_after(Position(2)), None);
    }
}
