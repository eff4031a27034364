//! Multisets, for the indexes of a group.

use std::borrow::Borrow;

use base::SortedMap;
use protocol::Str;

/// A merge visits every key. It replaces lookups if it visits at most this many for each of them.
const MERGE_RATIO_MAX: usize = 8;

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

    /// [`Self::update`] for distinct keys in ascending order. Returns whether any was the first or
    /// the last.
    pub(crate) fn update_all(&mut self, keys: &[&K], is_added: bool) -> bool {
        let len = self.0.len();
        if keys.len() * MERGE_RATIO_MAX < len {
            keys.iter().for_each(|key| _ = self.update(key, is_added));
            return self.0.len() != len;
        }
        let mut old = std::mem::take(&mut self.0).into_iter().peekable();
        for &key in keys {
            while let Some((lower, count)) = old.next_if(|(it, _)| it < key) {
                self.0.push(lower, count);
            }
            let (key, count) = old.next_if(|(it, _)| it == key).unwrap_or_else(|| (key.clone(), 0));
            if is_added || count > 1 {
                self.0.push(key, if is_added { count + 1 } else { count - 1 });
            }
        }
        old.for_each(|(higher, count)| self.0.push(higher, count));
        self.0.len() != len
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
    /// `names` are sorted and distinct.
    pub(crate) fn update(&mut self, names: &[Str], is_added: bool) {
        self.version += u64::from(self.names.update_all(&Vec::from_iter(names), is_added));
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

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::cmp::Ordering;

    use super::*;

    /// Counts its comparisons.
    #[derive(Clone, Debug, PartialEq, Eq)]
    struct Key<'a>(usize, &'a Cell<usize>);

    impl Ord for Key<'_> {
        fn cmp(&self, other: &Self) -> Ordering {
            self.1.set(self.1.get() + 1);
            self.0.cmp(&other.0)
        }
    }

    impl PartialOrd for Key<'_> {
        fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
            Some(self.cmp(other))
        }
    }

    #[test]
    fn many_keys_are_merged_and_few_are_looked_up() {
        let (comparisons, mut actual, mut expected) =
            (&Cell::new(0), Counts::default(), Counts::default());
        let keys = Vec::from_iter((0..6_000).map(|it| Key(it, comparisons)));
        for (step, is_added, comparisons_max) in [
            (2, true, 3_000),
            (3, true, 12_000),
            (6, true, 12_000),
            (1_000, true, 100),
            (2, false, 12_000),
            (1_000, false, 100),
            (6, false, 12_000),
            (3, false, 12_000),
        ] {
            let keys = Vec::from_iter(keys.iter().step_by(step));
            let changes = keys.iter().filter(|key| expected.update(**key, is_added)).count();
            comparisons.set(0);
            assert_eq!(actual.update_all(&keys, is_added), changes > 0);
            assert!(comparisons.get() <= comparisons_max, "{step}: {comparisons:?}");
            assert!(actual.0 == expected.0, "{step}");
        }
        assert_eq!(actual.keys().len(), 0);
    }
}
