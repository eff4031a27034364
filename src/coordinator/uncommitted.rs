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
    previous: SortedMap<K, Previous<V>>,
    changes: VecDeque<(Position, K)>,
}

/// The value before each uncommitted change of a key. `None` is no entry.
#[derive(Debug)]
struct Previous<V> {
    committed: Option<V>,
    /// Oldest first. Most keys have only one change, which then needs no allocation.
    later: VecDeque<Option<V>>,
}

impl<K, V> Default for Uncommitted<K, V> {
    fn default() -> Self {
        Self { previous: SortedMap::new(), changes: VecDeque::new() }
    }
}

impl<K: Ord + Clone, V> Uncommitted<K, V> {
    /// The write that ends at `position` has replaced `previous`.
    pub fn record(&mut self, position: Position, key: K, previous: Option<V>) {
        match self.previous.entry(key.clone()) {
            Entry::Occupied(mut values) => values.get_mut().later.push_back(previous),
            Entry::Vacant(place) => {
                place.insert(Previous { committed: previous, later: VecDeque::new() });
            }
        }
        debug_assert!(
            self.changes.back().is_none_or(|(last, _)| *last <= position),
            "changes are recorded in the order of their writes"
        );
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
                Entry::Occupied(mut values) => match values.get_mut().later.pop_front() {
                    Some(next) => values.get_mut().committed = next,
                    None => drop(values.remove()),
                },
                Entry::Vacant(_) => unreachable!("every change has a previous value"),
            }
        }
    }

    /// Removes the newest change after `position`. Returns its key and the value to restore.
    pub fn undo_after(&mut self, position: Position) -> Option<(K, Option<V>)> {
        let (_, key) = self.changes.pop_back_if(|(at, _)| *at > position)?;
        let values = self.previous.get_mut(&key).expect("every change has a previous value");
        let later = values.later.pop_back();
        let previous = later.unwrap_or_else(|| self.previous.remove(&key)?.committed);
        Some((key, previous))
    }

    /// Whether `key` has an uncommitted change.
    pub fn is_changed(&self, key: &K) -> bool {
        self.previous.contains_key(key)
    }

    /// The committed value of `key`, whose latest value is `latest`.
    pub fn committed<'a>(&'a self, key: &K, latest: Option<&'a V>) -> Option<&'a V> {
        self.previous.get(key).map_or(latest, |values| values.committed.as_ref())
    }

    /// The changed keys from `first` on, in order, with their committed values.
    pub fn changed_from(&self, first: K) -> impl Iterator<Item = (&K, Option<&V>)> {
        let changed = self.previous.range(first..);
        changed.map(|(key, values)| (key, values.committed.as_ref()))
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

    #[test]
    fn the_changes_of_a_key_commit_from_the_oldest_and_are_undone_from_the_newest() {
        let mut log = Uncommitted::default();
        for (position, previous) in [(1, None), (2, Some('a')), (3, Some('b'))] {
            log.record(Position(position), 7, previous);
        }
        assert_eq!(log.committed(&7, Some(&'c')), None);
        log.commit(Position(1));
        assert_eq!(log.committed(&7, Some(&'c')), Some(&'a'));
        assert_eq!(log.undo_after(Position(1)), Some((7, Some('b'))));
        assert_eq!(log.undo_after(Position(1)), Some((7, Some('a'))));
        assert!(!log.is_changed(&7));
    }
}
