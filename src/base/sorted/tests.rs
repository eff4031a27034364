use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use proptest::prelude::*;

use super::leaves::LEAF_LEN_MAX;
use super::*;
use crate::Random;

type Pair = (SortedMap<u64, u64>, BTreeMap<u64, u64>);

/// Applies one random change to both maps. `insertions` of 100 changes add a key.
fn change((map, model): &mut Pair, random: &mut Random, keys: u64, insertions: u64) {
    let (key, value) = (random.below(keys), random.below(1000));
    if random.below(100) < insertions {
        match random.below(3) {
            0 => assert_eq!(map.insert(key, value), model.insert(key, value)),
            1 => assert_eq!(
                map.entry(key).and_modify(|it| *it += 1).or_insert(value),
                model.entry(key).and_modify(|it| *it += 1).or_insert(value),
            ),
            _ => {
                let next = model.last_key_value().map_or(0, |(last, _)| last + 1);
                assert_eq!(map.insert(next, value), model.insert(next, value));
            }
        }
        return;
    }
    let stored = model.range(key..).next().map_or(key, |(key, _)| *key);
    match random.below(200) {
        0 => {
            let matches = |it: &u64, _: &mut u64| (key..key + 400).contains(it) && it % 50 < value;
            assert!(map.remove_if(matches).eq(model.extract_if(.., matches)));
        }
        1 => {
            map.retain(|_, it| *it != value);
            model.retain(|_, it| *it != value);
        }
        2..20 => assert_eq!(map.pop_first(), model.pop_first()),
        20..40 => assert_eq!(map.pop_last(), model.pop_last()),
        40..60 => assert_eq!(map.remove(&key), model.remove(&key)),
        _ => assert_eq!(map.remove_entry(&stored), model.remove_entry(&stored)),
    }
}

fn bound(random: &mut Random, key: u64) -> Bound<u64> {
    [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded][random.below(3) as usize]
}

fn compare((map, model): &Pair, random: &mut Random, keys: u64) {
    assert_eq!((map.len(), map.iter().len()), (model.len(), model.len()));
    assert!(map.iter().eq(model) && map.values().rev().eq(model.values().rev()));
    assert_eq!(map.first_key_value(), model.first_key_value());
    assert_eq!(map.last_key_value(), model.last_key_value());
    for _ in 0..4 {
        let low = random.below(keys);
        let high = low + 1 + random.below(keys / 2);
        assert_eq!(map.get(&low), model.get(&low));
        let bounds = (bound(random, low), bound(random, high));
        let (mut actual, mut expected) = (map.range(bounds), model.range(bounds));
        loop {
            let (actual, expected) = match random.below(2) {
                0 => (actual.next(), expected.next()),
                _ => (actual.next_back(), expected.next_back()),
            };
            assert_eq!(actual, expected);
            if expected.is_none() {
                break;
            }
        }
    }
    let lengths = map.leaf_lengths();
    assert!(lengths.len() == 1 || lengths.iter().all(|len| (1..=LEAF_LEN_MAX).contains(len)));
    assert!(lengths.len() <= 2 + map.len() / (LEAF_LEN_MAX / 8), "sparse leaves: {lengths:?}");
}

#[test]
fn a_map_that_grows_and_shrinks_equals_a_b_tree() {
    for (seed, keys) in [4, 200, 2_000, 2_000, 20_000].into_iter().enumerate() {
        let (mut random, mut pair) = (Random::new(seed as u64), Pair::default());
        for insertions in [95, 50, 5, 90, 0] {
            for step in 0..2_000 {
                change(&mut pair, &mut random, keys, insertions);
                if step % 40 == 0 {
                    compare(&pair, &mut random, keys);
                }
            }
            assert!(pair.0.clone().into_iter().eq(pair.1.clone()));
        }
    }
}

#[test]
fn every_range_around_a_leaf_boundary_is_exact() {
    let end = 2 * LEAF_LEN_MAX;
    let set: SortedSet<usize> = (0..2 * end).step_by(2).collect();
    for low in end - 4..end + 4 {
        for high in end - 4..end + 4 {
            let even = |key: &usize| key.is_multiple_of(2);
            assert!(set.range(low..=high).copied().eq((low..=high).filter(even)));
            let open = (Bound::Excluded(low), Bound::Excluded(high));
            assert!(set.range(open).copied().eq((low + 1..high).filter(even)));
        }
    }
}

#[test]
fn ascending_keys_fill_their_leaves() {
    let map: SortedMap<_, _> = (0..3 * LEAF_LEN_MAX).map(|key| (key, ())).collect();
    assert_eq!(map.leaf_lengths(), [LEAF_LEN_MAX; 3]);
}

#[test]
fn sparse_leaves_are_merged() {
    let keys = 0..16 * LEAF_LEN_MAX;
    let is_kept = |key: &usize| key.is_multiple_of(LEAF_LEN_MAX);
    let mut singly: SortedMap<_, _> = keys.clone().map(|key| (key, ())).collect();
    let mut at_once = singly.clone();
    at_once.retain(|key, ()| is_kept(key));
    for key in keys.filter(|key| !is_kept(key)) {
        singly.remove(&key);
    }
    assert_eq!([singly.leaf_lengths(), at_once.leaf_lengths()], [[16]; 2]);
}

proptest! {
    #[test]
    fn collected_maps_equal_and_compare_like_b_trees(
        left in prop::collection::vec((0u8..4, 0u8..3), 0..6),
        right in prop::collection::vec((0u8..4, 0u8..3), 0..6),
    ) {
        let [one, other] = [&left, &right].map(|it| SortedMap::from_iter(it.clone()));
        let [left, right] = [left, right].map(BTreeMap::from_iter);
        prop_assert!(one.iter().eq(&left), "the last value of a key wins");
        prop_assert_eq!(one.cmp(&other), left.cmp(&right));
    }

    #[test]
    fn set_operations_equal_those_of_a_b_tree(
        left in prop::collection::vec(0u8..6, 0..8),
        right in prop::collection::vec(0u8..6, 0..8),
    ) {
        let [one, other] = [&left, &right].map(|it| it.iter().copied().collect::<SortedSet<_>>());
        let [left, right] = [left, right].map(BTreeSet::from_iter);
        prop_assert!(one.difference(&other).eq(left.difference(&right)));
        prop_assert!(one.intersection(&other).eq(left.intersection(&right)));
        prop_assert_eq!(one.is_subset(&other), left.is_subset(&right));
        prop_assert_eq!(one == other, left == right);
        prop_assert_eq!(format!("{one:?}"), format!("{left:?}"));
    }
}
