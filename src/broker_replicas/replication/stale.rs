//! A set of partitions that is filled often and read once per Fetch.

use shard_messages::PartitionKey;

/// Adding a key is a push. Duplicates are removed before the vector would grow.
#[derive(Debug, Default)]
pub(super) struct StaleKeys(Vec<PartitionKey>);

impl StaleKeys {
    #[inline]
    pub(super) fn insert(&mut self, key: PartitionKey) {
        if self.0.last() == Some(&key) {
            return;
        }
        if self.0.len() == self.0.capacity() {
            let distinct = self.sorted().len();
            self.0.reserve(distinct);
        }
        self.0.push(key);
    }

    pub(super) fn extend(&mut self, keys: impl IntoIterator<Item = PartitionKey>) {
        keys.into_iter().for_each(|key| self.insert(key));
    }

    /// The distinct keys in ascending order.
    pub(super) fn sorted(&mut self) -> &[PartitionKey] {
        if self.0.len() > 1 {
            // The stable sort merges the ascending runs that responses leave.
            self.0.sort();
            self.0.dedup();
        }
        &self.0
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::key;

    #[test]
    fn repeated_keys_take_bounded_memory() {
        let mut keys = StaleKeys::default();
        keys.extend((0..1000).map(|index| key(2 - index % 3)));
        assert!(keys.0.capacity() <= 12);
        assert_eq!(keys.sorted(), [0, 1, 2].map(key));
    }
}
