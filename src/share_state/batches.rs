//! Ranges of offsets with a delivery state, and how overlapping ranges combine.

use std::collections::BinaryHeap;

use base::{CompactSort, Offset};

/// Consecutive offsets with the same state and delivery count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateBatch {
    /// The first offset.
    pub first_offset: Offset,
    /// The last offset, inclusive.
    pub last_offset: Offset,
    /// 0 is available, 2 acknowledged, 3 archiving and 4 archived.
    pub delivery_state: i8,
    /// How often the records have been delivered.
    pub delivery_count: i16,
}

/// Returns sorted, disjoint and maximal ranges from `start` on.
///
/// Where ranges overlap, the higher delivery count wins, and then the higher state. The order of
/// the input does not matter, so a write can be repeated or merged with others.
pub(crate) fn combine(mut batches: Vec<StateBatch>, start: Offset) -> Vec<StateBatch> {
    batches.retain_mut(|batch| {
        batch.first_offset = batch.first_offset.max(start);
        batch.first_offset <= batch.last_offset
    });
    if batches.len() <= 1 {
        return batches;
    }
    batches.compact_sort_by_key(|batch| batch.first_offset);
    let mut combined: Vec<StateBatch> = Vec::with_capacity(batches.len());
    let mut later = batches.into_iter().peekable();
    // The ranges that start at or before `next`. One that has ended is removed when it is on top.
    let mut open = BinaryHeap::new();
    let mut next = start;
    loop {
        while let Some(batch) = later.next_if(|batch| batch.first_offset <= next) {
            open.push((batch.delivery_count, batch.delivery_state, batch.last_offset));
        }
        while open.peek().is_some_and(|(.., last)| *last < next) {
            open.pop();
        }
        let following = later.peek().map(|batch| batch.first_offset);
        let Some(&(delivery_count, delivery_state, last)) = open.peek() else {
            let Some(first) = following else { return combined };
            next = first;
            continue;
        };
        let last_offset = following.map_or(last, |first| last.min(first.plus(-1)));
        let batch = StateBatch { first_offset: next, last_offset, delivery_state, delivery_count };
        match combined.last_mut() {
            Some(previous) if previous.continues_with(&batch) => previous.last_offset = last_offset,
            _ => combined.push(batch),
        }
        let Some(after) = last_offset.0.checked_add(1) else { return combined };
        next = Offset(after);
    }
}

impl StateBatch {
    fn continues_with(&self, next: &Self) -> bool {
        self.last_offset.plus(1) == next.first_offset
            && self.delivery_state == next.delivery_state
            && self.delivery_count == next.delivery_count
    }
}

/// Converts to and from the generated types, one for each schema.
macro_rules! convert {
    ($($schema:ident),+) => {$(
        impl From<protocol::$schema::StateBatch> for StateBatch {
            fn from(batch: protocol::$schema::StateBatch) -> Self {
                Self {
                    first_offset: Offset(batch.first_offset),
                    last_offset: Offset(batch.last_offset),
                    delivery_state: batch.delivery_state,
                    delivery_count: batch.delivery_count,
                }
            }
        }

        impl From<&StateBatch> for protocol::$schema::StateBatch {
            fn from(batch: &StateBatch) -> Self {
                Self {
                    first_offset: batch.first_offset.0,
                    last_offset: batch.last_offset.0,
                    delivery_state: batch.delivery_state,
                    delivery_count: batch.delivery_count,
                    ..Default::default()
                }
            }
        }
    )+};
}

convert!(
    read_share_group_state_response,
    write_share_group_state_request,
    share_snapshot_value,
    share_update_value
);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    use super::*;
    use crate::tests::batch;

    fn rank_at(batches: &[StateBatch], offset: i64) -> Option<(i16, i8)> {
        let covering =
            batches.iter().filter(|it| (it.first_offset.0..=it.last_offset.0).contains(&offset));
        covering.map(|it| (it.delivery_count, it.delivery_state)).max()
    }

    fn batches() -> impl Strategy<Value = Vec<StateBatch>> {
        let one = (0..40_i64, -2..12_i64, 0..5_i8, 0..3_i16);
        let one =
            one.prop_map(|(first, more, state, count)| batch(first, first + more, state, count));
        prop::collection::vec(one, 0..12)
    }

    proptest! {
        #![proptest_config(Config {
            cases: 2_000,
            rng_seed: RngSeed::Fixed(932),
            failure_persistence: None,
            ..Config::default()
        })]

        #[test]
        fn the_highest_rank_wins(old in batches(), new in batches(), start in -1..30_i64) {
            let all = [old.clone(), new.clone()].concat();
            let combined = combine(all.clone(), Offset(start));
            for offset in -2..60 {
                let expected = rank_at(&all, offset).filter(|_| offset >= start);
                prop_assert_eq!(rank_at(&combined, offset), expected, "at {}", offset);
            }
            prop_assert!(combined.iter().all(|it| it.first_offset <= it.last_offset));
            for pair in combined.windows(2) {
                prop_assert!(pair[0].last_offset < pair[1].first_offset);
                prop_assert!(!pair[0].continues_with(&pair[1]));
            }
            let stepwise = [combine(new, Offset(-1)), old].concat();
            prop_assert_eq!(combine(stepwise, Offset(start)), combined);
        }
    }

    #[test]
    fn extreme_offsets_do_not_overflow() {
        let batches = vec![batch(i64::MIN, i64::MAX, 0, 1), batch(i64::MAX, i64::MAX, 2, 1)];
        let expected = [batch(i64::MIN, i64::MAX - 1, 0, 1), batch(i64::MAX, i64::MAX, 2, 1)];
        assert_eq!(combine(batches, Offset(i64::MIN)), expected);
    }
}
