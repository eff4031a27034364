//! A hash map for keys that the steps of one request look up repeatedly.

use std::cell::Cell;
use std::hash::Hash;
use std::ops::Index;

use crate::map::Map;

/// Comparing this many keys costs less than hashing one.
const SCANNED_MAX: usize = 6;

/// Finds the key of the previous lookup without hashing, in a fifth of the instructions.
#[derive(Debug)]
pub struct RecentMap<K, V> {
    entries: Vec<(K, V)>,
    indexes: Map<K, usize>,
    /// Only a hint: the key at this index is compared, so a removal need not update it.
    recent: Cell<usize>,
}

impl<K, V> Default for RecentMap<K, V> {
    fn default() -> Self {
        Self { entries: Vec::new(), indexes: Map::default(), recent: Cell::new(0) }
    }
}

impl<K: Copy + Eq + Hash, V> RecentMap<K, V> {
    /// The number of entries.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there is no entry.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The value of a key.
    #[inline]
    pub fn get(&self, key: &K) -> Option<&V> {
        self.entries.get(self.find(key)).map(|(_, value)| value)
    }

    /// The value of a key.
    #[inline]
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let index = self.find(key);
        self.entries.get_mut(index).map(|(_, value)| value)
    }

    /// Whether the map has a key.
    #[inline]
    pub fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    /// The value of a key, which is added if it is missing.
    #[inline]
    pub fn get_or_insert_with(&mut self, key: K, new: impl FnOnce() -> V) -> &mut V {
        let index = self.find(&key);
        if index < self.len() { &mut self.entries[index].1 } else { self.push(key, new()) }
    }

    /// Sets the value of a key, and returns its previous value.
    #[inline]
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        if let Some(old) = self.get_mut(&key) {
            return Some(std::mem::replace(old, value));
        }
        self.push(key, value);
        None
    }

    /// Removes a key, and returns its value. A map that is mostly empty shrinks.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let index = self.indexes.remove(key)?;
        let (_, value) = self.entries.swap_remove(index);
        if let Some((moved, _)) = self.entries.get(index) {
            self.indexes.insert(*moved, index);
        }
        if self.len() + 1 < self.entries.capacity() / 4 {
            self.entries.shrink_to_fit();
            self.indexes.shrink_to_fit();
        }
        Some(value)
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        self.entries.clear();
        self.indexes.clear();
    }

    /// Makes room for this many more entries.
    pub fn reserve(&mut self, additional: usize) {
        self.entries.reserve(additional);
        self.indexes.reserve(additional);
    }

    /// The entries, in an order that depends only on the insertions and removals.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.entries.iter().map(|(key, value)| (key, value))
    }

    /// See [`Self::iter`].
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        self.entries.iter_mut().map(|(key, value)| (&*key, value))
    }

    /// See [`Self::iter`].
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    /// See [`Self::iter`].
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// See [`Self::iter`].
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.iter_mut().map(|(_, value)| value)
    }

    /// An index beyond the end if the key is missing.
    #[inline(always)]
    fn find(&self, key: &K) -> usize {
        match self.entries.get(self.recent.get()) {
            Some((recent, _)) if recent == key => self.recent.get(),
            _ => self.look_up(*key),
        }
    }

    #[inline(never)]
    fn look_up(&self, key: K) -> usize {
        let found = if self.len() <= SCANNED_MAX {
            self.entries.iter().position(|(other, _)| *other == key)
        } else {
            self.indexes.get(&key).copied()
        };
        found.inspect(|index| self.recent.set(*index)).unwrap_or(usize::MAX)
    }

    #[inline(never)]
    fn push(&mut self, key: K, value: V) -> &mut V {
        self.indexes.insert(key, self.entries.len());
        &mut self.entries.push_mut((key, value)).1
    }
}

impl<K: Copy + Eq + Hash, V> Index<&K> for RecentMap<K, V> {
    type Output = V;

    #[track_caller]
    fn index(&self, key: &K) -> &V {
        self.get(key).expect("the map has the key")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;

    #[test]
    fn it_agrees_with_a_plain_map() {
        let (mut map, mut model, mut random) =
            (RecentMap::default(), Map::default(), Random::new(1));
        for value in 0..5000 {
            let key = random.below(2 * SCANNED_MAX as u64);
            match random.below(4) {
                0 => assert_eq!(map.insert(key, value), model.insert(key, value)),
                1 => assert_eq!(map.remove(&key), model.remove(&key)),
                2 => assert_eq!(
                    map.get_or_insert_with(key, || value),
                    model.entry(key).or_insert(value)
                ),
                _ => assert_eq!(map.get(&key), model.get(&key)),
            }
            assert_eq!(Map::from_iter(map.iter().map(|(key, value)| (*key, *value))), model);
        }
    }

    #[test]
    fn removals_release_memory() {
        let mut map = RecentMap::default();
        (0..1000).for_each(|key| _ = map.insert(key, ()));
        (1..1000).for_each(|key| _ = map.remove(&key));
        assert!(map.entries.capacity() < 16 && map.indexes.capacity() < 16);
    }
}
