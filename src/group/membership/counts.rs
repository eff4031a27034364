//! Multisets, for the indexes of a group.

use std::borrow::Borrow;

use base::SortedMap;
use protocol::Str;

/// A multiset.
#[derive(Clone, Debug)]
pub(crate) struct Counts<K>(SortedMap<K, usize>);

impl<K> Default for Counts<K> {
    fn default() -> Self {
        Self(SortedMap::new())
    }
}

impl<K: Ord + Clone> Counts<K> {
    /// Adds or removes one occurrence. Returns whether it was the first or the last.
    pub(crate) fn update(&mut self, key: &K, is_added: bool) -> bool {
        let count = self.0.entry(key.clone()).or_default();
        *count = if is_added { *count + 1 } else { *count - 1 };
        if is_added { *count == 1 } else { *count == 0 && self.0.remove(key).is_some() }
    }

    pub(crate) fn of<Q: Ord + ?Sized>(&self, key: &Q) -> usize
    where
        K: Borrow<Q>,
    {
        self.0.get(key).copied().unwrap_or(0)
    }

    /// The stored key that equals `key`.
    pub(crate) fn get(&self, key: &K) -> Option<&K> {
        self.0.get_key_value(key).map(|(key, _)| key)
    }

    /// The distinct keys in order.
    pub(crate) fn keys(&self) -> impl ExactSizeIterator<Item = &K> {
        self.0.keys()
    }
}

/// The names of the topics that a group depends on, including those that do not exist.
#[derive(Clone, Debug, Default)]
pub(crate) struct Topics {
    names: Counts<Str>,
    version: u64,
}

impl Topics {
    pub(crate) fn update(&mut self, names: &[Str], is_added: bool) {
        for name in names {
            self.version += u64::from(self.names.update(name, is_added));
        }
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.names.of(name) > 0
    }

    /// In order.
    pub(crate) fn names(&self) -> impl ExactSizeIterator<Item = &Str> {
        self.names.keys()
    }

    /// Changes whenever [`Self::names`] does.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }
}
