//! The ordered map.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::{Bound, Index, RangeBounds};

use super::leaves::{Leaves, Position};
use super::{
    Entry, IntoIter, IntoKeys, IntoValues, Iter, IterMut, Keys, OccupiedEntry, Range, VacantEntry,
    Values, ValuesMut,
};

/// A map that iterates in the order of its keys.
#[derive(Clone)]
pub struct SortedMap<K, V> {
    leaves: Leaves<(K, V)>,
}

impl<K, V> SortedMap<K, V> {
    /// An empty map, which has allocated nothing.
    pub const fn new() -> Self {
        Self { leaves: Leaves::new() }
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.leaves.len()
    }

    /// Whether there is no entry.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Removes all entries and frees their memory.
    pub fn clear(&mut self) {
        *self = Self::new();
    }

    /// The entries in ascending order.
    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter { remaining: self.len(), cursor: self.leaves.iter() }
    }

    /// The entries in ascending order.
    pub fn iter_mut(&mut self) -> IterMut<'_, K, V> {
        IterMut { remaining: self.len(), cursor: self.leaves.iter_mut() }
    }

    /// The keys in ascending order.
    pub fn keys(&self) -> Keys<'_, K, V> {
        Keys { remaining: self.len(), cursor: self.leaves.iter() }
    }

    /// The keys in ascending order.
    pub fn into_keys(self) -> IntoKeys<K, V> {
        IntoKeys { remaining: self.len(), cursor: self.leaves.into_iter() }
    }

    /// The values in the order of their keys.
    pub fn values(&self) -> Values<'_, K, V> {
        Values { remaining: self.len(), cursor: self.leaves.iter() }
    }

    /// The values in the order of their keys.
    pub fn values_mut(&mut self) -> ValuesMut<'_, K, V> {
        ValuesMut { remaining: self.len(), cursor: self.leaves.iter_mut() }
    }

    /// The values in the order of their keys.
    pub fn into_values(self) -> IntoValues<K, V> {
        IntoValues { remaining: self.len(), cursor: self.leaves.into_iter() }
    }

    /// The entry with the least key.
    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        if self.is_empty() {
            return None;
        }
        self.leaves.get(Position::default()).map(|(key, value)| (key, value))
    }

    /// The entry with the greatest key.
    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        let (key, value) = self.leaves.item(self.leaves.last()?);
        Some((key, value))
    }

    /// The place of the least key.
    pub fn first_entry(&mut self) -> Option<OccupiedEntry<'_, K, V>> {
        let at = Position::default();
        (!self.is_empty()).then_some(OccupiedEntry { leaves: &mut self.leaves, at })
    }

    /// Removes the entry with the least key.
    pub fn pop_first(&mut self) -> Option<(K, V)> {
        (!self.is_empty()).then(|| self.leaves.remove(Position::default()))
    }

    /// Removes the entry with the greatest key.
    pub fn pop_last(&mut self) -> Option<(K, V)> {
        self.leaves.last().map(|at| self.leaves.remove(at))
    }

    /// Keeps the entries for which `keep` holds, visiting them in ascending order.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        self.leaves.remove_if(&mut |(key, value)| !keep(key, value), &mut drop);
    }

    /// Removes the entries for which `matches` holds, and returns them in ascending order.
    pub fn remove_if(
        &mut self,
        mut matches: impl FnMut(&K, &mut V) -> bool,
    ) -> std::vec::IntoIter<(K, V)> {
        let mut removed = Vec::new();
        self.leaves.remove_if(&mut |(key, value)| matches(key, value), &mut |it| removed.push(it));
        removed.into_iter()
    }

    #[cfg(test)]
    pub(super) fn leaf_lengths(&self) -> Vec<usize> {
        self.leaves.leaf_lengths()
    }
}

impl<K: Ord, V> SortedMap<K, V> {
    /// The value of a key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.get_key_value(key).map(|(_, value)| value)
    }

    /// The stored key that equals `key`, and its value.
    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let (key, value) = self.leaves.item(self.search(key).ok()?);
        Some((key, value))
    }

    /// Any key for which `compare` returns `Equal`. It must agree with the order of the keys.
    pub fn find_key(&self, compare: impl Fn(&K) -> Ordering) -> Option<&K> {
        let at = self.leaves.search(|(stored, _)| compare(stored)).ok()?;
        Some(&self.leaves.item(at).0)
    }

    /// The value of a key.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        if self.is_empty() {
            return None;
        }
        let at = self.search(key).ok()?;
        Some(&mut self.leaves.item_mut(at).1)
    }

    /// Whether the map has a key.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        !self.is_empty() && self.search(key).is_ok()
    }

    /// The place of a key.
    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        match self.search(&key) {
            Ok(at) => Entry::Occupied(OccupiedEntry { leaves: &mut self.leaves, at }),
            Err(at) => Entry::Vacant(VacantEntry { leaves: &mut self.leaves, at, key }),
        }
    }

    /// Sets the value of a key, and returns its previous value. A stored key stays.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.search(&key) {
            Ok(at) => Some(std::mem::replace(&mut self.leaves.item_mut(at).1, value)),
            Err(at) => {
                self.leaves.insert(at, (key, value));
                None
            }
        }
    }

    /// Adds an entry without a search.
    ///
    /// # Panics
    /// Unless its key is greater than all others.
    pub fn push(&mut self, key: K, value: V) {
        assert!(self.last_key_value().is_none_or(|(last, _)| *last < key), "keys must ascend");
        self.leaves.insert(self.leaves.end(), (key, value));
    }

    /// Removes a key, and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.remove_entry(key).map(|(_, value)| value)
    }

    /// Removes a key, and returns the stored key and its value.
    pub fn remove_entry<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        if self.is_empty() {
            return None;
        }
        self.search(key).ok().map(|at| self.leaves.remove(at))
    }

    /// The entries within `bounds`, in ascending order; none if the bounds are reversed.
    pub fn range<Q: Ord + ?Sized, R: RangeBounds<Q>>(&self, bounds: R) -> Range<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let before = |key| self.search(key).unwrap_or_else(|gap| gap);
        let after = |key| match self.search(key) {
            Ok(at) => Position { index: at.index + 1, ..at },
            Err(gap) => gap,
        };
        let start = match bounds.start_bound() {
            Bound::Included(key) => before(key),
            Bound::Excluded(key) => after(key),
            Bound::Unbounded => Position::default(),
        };
        let end = match bounds.end_bound() {
            Bound::Included(key) => after(key),
            Bound::Excluded(key) => before(key),
            Bound::Unbounded => self.leaves.end(),
        };
        Range(self.leaves.between(start, end))
    }

    /// The position of `key`, or the position at which it belongs.
    #[inline(never)]
    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Position, Position>
    where
        K: Borrow<Q>,
    {
        self.leaves.search(|(stored, _)| stored.borrow().cmp(key))
    }
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SortedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for SortedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().eq(other)
    }
}

impl<K: Eq, V: Eq> Eq for SortedMap<K, V> {}

impl<K: Ord, V: Ord> PartialOrd for SortedMap<K, V> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<K: Ord, V: Ord> Ord for SortedMap<K, V> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.iter().cmp(other)
    }
}

impl<K: Hash, V: Hash> Hash for SortedMap<K, V> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_usize(self.len());
        self.iter().for_each(|entry| entry.hash(state));
    }
}

impl<K: Ord + Borrow<Q>, Q: Ord + ?Sized, V> Index<&Q> for SortedMap<K, V> {
    type Output = V;

    #[track_caller]
    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("the map has the key")
    }
}

impl<K: Ord, V> Extend<(K, V)> for SortedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for SortedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for SortedMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        entries.into_iter().collect()
    }
}

impl<K, V> IntoIterator for SortedMap<K, V> {
    type Item = (K, V);
    type IntoIter = IntoIter<K, V>;

    fn into_iter(self) -> IntoIter<K, V> {
        IntoIter { remaining: self.len(), cursor: self.leaves.into_iter() }
    }
}

impl<'a, K, V> IntoIterator for &'a SortedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Iter<'a, K, V> {
        self.iter()
    }
}

impl<'a, K, V> IntoIterator for &'a mut SortedMap<K, V> {
    type Item = (&'a K, &'a mut V);
    type IntoIter = IterMut<'a, K, V>;

    fn into_iter(self) -> IterMut<'a, K, V> {
        self.iter_mut()
    }
}
