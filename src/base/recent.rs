//! A hash map for keys that the steps of one request look up repeatedly.

use std::hash::Hash;
use std::ops::Index;

use smart_default::SmartDefault;

use crate::hints::Hints;
use crate::map::Map;

/// Finds most keys that were used before in a third of the instructions of a [`Map`].
#[derive(Debug, SmartDefault)]
pub struct RecentMap<K, V> {
    entries: Vec<(K, V)>,
    indexes: Map<K, usize>,
    /// The key at a guessed index is compared, so a removal need not update them.
    hints: Hints,
}

/// A key with its likely index in a [`RecentMap`], which spares the hash. A wrong index costs only
/// time.
#[derive(Clone, Copy, Debug)]
pub struct Bookmark<K> {
    /// The key.
    pub key: K,
    /// Where it was last found.
    pub index: u32,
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
        match self.entries.get(self.hints.guess(key)) {
            Some((guessed, value)) if guessed == key => Some(value),
            _ => self.entries.get(self.look_up(*key)).map(|(_, value)| value),
        }
    }

    /// The value of a key.
    #[inline]
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let index = self.find(key);
        self.entries.get_mut(index).map(|(_, value)| value)
    }

    /// A bookmark for a key, which need not be in the map.
    #[inline(always)]
    pub fn bookmark(&self, key: K) -> Bookmark<K> {
        Bookmark { key, index: self.find(&key) as u32 }
    }

    /// The value of a bookmark's key.
    #[inline(always)]
    pub fn marked(&self, mark: &Bookmark<K>) -> Option<&V> {
        match self.entries.get(mark.index as usize) {
            Some((key, value)) if *key == mark.key => Some(value),
            _ => self.entries.get(self.look_up(mark.key)).map(|(_, value)| value),
        }
    }

    /// The value of a bookmark's key. It corrects the bookmark's index.
    #[inline(always)]
    pub fn marked_mut(&mut self, mark: &mut Bookmark<K>) -> Option<&mut V> {
        let guess = mark.index as usize;
        if self.entries.get(guess).is_some_and(|(key, _)| *key == mark.key) {
            return Some(&mut self.entries[guess].1);
        }
        let index = self.look_up(mark.key);
        mark.index = index as u32;
        self.entries.get_mut(index).map(|(_, value)| value)
    }

    /// The index of a key for [`Self::at`]. A removal changes it.
    pub fn index_of(&self, key: &K) -> Option<usize> {
        self.indexes.get(key).copied()
    }

    /// The entry at an index.
    #[inline]
    pub fn at(&mut self, index: usize) -> Option<(K, &mut V)> {
        self.entries.get_mut(index).map(|(key, value)| (*key, value))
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
            self.hints.fit(self.entries.len());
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
        let guess = self.hints.guess(key);
        match self.entries.get(guess) {
            Some((guessed, _)) if guessed == key => guess,
            _ => self.look_up(*key),
        }
    }

    #[inline(never)]
    fn look_up(&self, key: K) -> usize {
        self.index_of(&key).inspect(|index| self.hints.set(&key, *index)).unwrap_or(usize::MAX)
    }

    #[inline(never)]
    fn push(&mut self, key: K, value: V) -> &mut V {
        self.indexes.insert(key, self.entries.len());
        self.hints.fit(self.entries.len() + 1);
        self.hints.set(&key, self.entries.len());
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
    fn a_bookmark_follows_its_key_when_entries_move() {
        let mut map = RecentMap::<u32, u32>::default();
        for key in 0..3 {
            map.insert(key, key * 10);
        }
        let (mut removed, mut moved) = (map.bookmark(0), map.bookmark(2));
        map.remove(&0);
        map.insert(3, 30);
        assert_eq!((map.marked(&removed), map.marked(&moved)), (None, Some(&20)));
        assert_eq!(map.marked_mut(&mut removed), None);
        assert_eq!(map.marked_mut(&mut moved), Some(&mut 20));
        assert_eq!(Some(moved.index as usize), map.index_of(&2));
    }

    #[test]
    fn it_agrees_with_a_plain_map() {
        let (mut map, mut model, mut random) =
            (RecentMap::default(), Map::default(), Random::new(1));
        for value in 0..5000 {
            let key = random.below(12);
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
