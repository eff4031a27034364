//! Sorting and collecting that compile to little code (decision 0039).
//!
//! The standard library compiles a whole stable sort for each closure, including one inside every
//! `collect` into a `BTreeMap`. These forms run slower, so the request path avoids them.

use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Collects pairs by inserting them one at a time.
pub trait CollectMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    /// As `collect`: the last value of a key is kept.
    fn collect_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        map.extend(self);
        map
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> CollectMap<K, V> for I {}

/// Stable sorts that share one implementation.
pub trait CompactSort<T> {
    /// As `sort_by`.
    fn compact_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// As `sort_by_key`.
    fn compact_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.compact_sort_by(|left, right| key(left).cmp(&key(right)));
    }
}

impl<T> CompactSort<T> for [T] {
    fn compact_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let swaps =
            sorting_swaps(self.len(), &mut |left, right| compare(&self[left], &self[right]));
        for (left, right) in swaps {
            self.swap(left, right);
        }
    }
}

/// The swaps that sort `len` items, given a comparison of their initial positions.
#[inline(never)]
fn sorting_swaps(
    len: usize,
    compare: &mut dyn FnMut(usize, usize) -> Ordering,
) -> Vec<(usize, usize)> {
    let mut sources: Vec<usize> = (0..len).collect();
    sources.sort_by(|left, right| compare(*left, *right));
    let mut swaps = Vec::new();
    for start in 0..len {
        // Walks one cycle of the permutation. A finished position becomes its own source.
        let mut position = start;
        loop {
            let source = std::mem::replace(&mut sources[position], position);
            if source == start {
                break;
            }
            swaps.push((position, source));
            position = source;
        }
    }
    swaps
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn results_equal_those_of_the_standard_library(
            pairs in proptest::collection::vec((0u8..8, 0u16..), 0..80),
        ) {
            assert_eq!(pairs.iter().copied().collect_map(), pairs.iter().copied().collect());
            let (mut actual, mut expected) = (pairs.clone(), pairs);
            actual.compact_sort_by_key(|(key, _)| *key);
            expected.sort_by_key(|(key, _)| *key);
            assert_eq!(actual, expected);
        }
    }
}
