//! Sorting that compiles to little code (decision 0039).
//!
//! The standard library compiles a whole sort for each item type and closure. These sorts share
//! one, at the price of three allocations for a long slice that is out of order.

use std::cmp::Ordering;

/// The longest slice that is sorted in place, by insertion.
const INSERTION_SORT_LEN_MAX: usize = 24;

/// Stable sorts that share one implementation.
pub trait CompactSort<T> {
    /// As `sort_by`.
    fn compact_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// As `sort`.
    fn compact_sort(&mut self)
    where
        T: Ord,
    {
        self.compact_sort_by(T::cmp);
    }

    /// As `sort_by_key`.
    fn compact_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.compact_sort_by(|left, right| key(left).cmp(&key(right)));
    }
}

impl<T> CompactSort<T> for [T] {
    fn compact_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        sort(self, &mut compare);
    }
}

#[inline(never)]
fn sort<T>(items: &mut [T], compare: &mut dyn FnMut(&T, &T) -> Ordering) {
    for mut position in 1..items.len() {
        while position > 0 && compare(&items[position - 1], &items[position]).is_gt() {
            if items.len() > INSERTION_SORT_LEN_MAX {
                return sort_by_position(items, compare);
            }
            items.swap(position - 1, position);
            position -= 1;
        }
    }
}

fn sort_by_position<T>(items: &mut [T], compare: &mut dyn FnMut(&T, &T) -> Ordering) {
    let swaps = sorting_swaps(items.len(), &mut |left, right| compare(&items[left], &items[right]));
    for (left, right) in swaps {
        items.swap(left, right);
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
    let mut swaps = Vec::with_capacity(len);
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
            let (mut actual, mut expected) = (pairs.clone(), pairs);
            actual.compact_sort_by_key(|(key, _)| *key);
            expected.sort_by_key(|(key, _)| *key);
            assert_eq!(actual, expected);
        }
    }
}
