//! Sorting that compiles to little code (decision 0039).
//!
//! The standard library compiles a whole sort for each item type and closure. These sorts share
//! one, at the price of three allocations for a long slice that is out of order.

use std::cmp::Ordering;

/// The longest slice that is sorted in place, by insertion.
const INSERTION_SORT_LEN_MAX: usize = 24;

/// The bytes of a name that one pass of [`order_of`] compares. With their number and the name's
/// position they fill a `u128`.
const DIGIT_BYTES: usize = 11;

/// The positions of `names` in the order of a stable sort, each with that of the first equal name.
///
/// A radix sort on integers is several times faster than comparing strings, and its passes
/// together read each byte once.
pub fn order_of(names: &[&[u8]]) -> Vec<(usize, usize)> {
    let count = u32::try_from(names.len()).expect("a message has fewer elements");
    let mut keys = Vec::from_iter((0..count).map(u128::from));
    let mut unsorted = vec![(0..keys.len(), 0)];
    while let Some((range, depth)) = unsorted.pop() {
        let (mut start, keys) = (range.start, &mut keys[range]);
        for key in keys.iter_mut() {
            let (position, mut bytes) = (*key as u32, [0; 16]);
            let rest = &names[position as usize][depth..];
            let len = rest.len().min(DIGIT_BYTES);
            bytes[..len].copy_from_slice(&rest[..len]);
            bytes[DIGIT_BYTES] = len as u8;
            *key = u128::from_be_bytes(bytes) | u128::from(position);
        }
        keys.sort_unstable();
        for ties in keys.chunk_by_mut(|left, right| left >> u32::BITS == right >> u32::BITS) {
            if ties.len() > 1 && ties[0].to_be_bytes()[DIGIT_BYTES] == DIGIT_BYTES as u8 {
                unsorted.push((start..start + ties.len(), depth + DIGIT_BYTES));
            } else {
                let first = u128::from(ties[0] as u32) << u64::BITS;
                ties.iter_mut().for_each(|key| *key = first | u128::from(*key as u32));
            }
            start += ties.len();
        }
    }
    keys.into_iter().map(|key| (key as usize, (key >> u64::BITS) as usize)).collect()
}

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

        #[test]
        fn names_are_ordered_as_by_a_stable_sort(
            names in proptest::collection::vec("(a{10}|a{21})?[\0aé]{0,3}", 0..40),
        ) {
            let names = Vec::from_iter(names.iter().map(String::as_bytes));
            let mut expected = Vec::from_iter(0..names.len());
            expected.sort_by_key(|position| names[*position]);
            let first = |at: usize| names.iter().position(|it| *it == names[at]).unwrap();
            let expected = Vec::from_iter(expected.into_iter().map(|it| (it, first(it))));
            assert_eq!(order_of(&names), expected);
        }
    }
}
