//! Checks that the records of each producer arrive in a partition once and in order.

use std::ops::Range;

use base::Map;

/// Gaps that are remembered for one producer. A record that fills an older one counts as lost and
/// as duplicated, so the verification still fails.
const GAPS_MAX: usize = 1_024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Arrival {
    InOrder,
    /// It follows a record that was sent later.
    Reordered,
    Duplicate,
}

/// The records that one group has received from one partition.
#[derive(Default)]
pub(crate) struct Verifier(Map<u32, Stream>);

#[derive(Default)]
struct Stream {
    next: i64,
    /// The missing numbers below `next`, in ascending order.
    gaps: Vec<Range<i64>>,
}

impl Verifier {
    /// `number` counts the producer's records for the partition from 0, and wraps around.
    pub(crate) fn check(&mut self, producer: u32, number: u32) -> Arrival {
        let Stream { next, gaps } = self.0.entry(producer).or_default();
        let number = *next + i64::from(number.wrapping_sub(*next as u32) as i32);
        let mut arrival = Arrival::InOrder;
        if number >= *next {
            gaps.extend((number > *next).then_some(*next..number));
            *next = number + 1;
        } else if let Some(index) = gaps.iter().rposition(|gap| gap.contains(&number)) {
            let rest = [gaps[index].start..number, number + 1..gaps[index].end];
            gaps.splice(index..=index, rest.into_iter().filter(|gap| !gap.is_empty()));
            arrival = Arrival::Reordered;
        } else {
            return Arrival::Duplicate;
        }
        if gaps.len() > GAPS_MAX {
            gaps.remove(0);
        }
        arrival
    }
}

#[cfg(test)]
mod tests {
    use super::Arrival::{Duplicate, InOrder, Reordered};
    use super::*;

    #[test]
    fn a_late_record_differs_from_a_repeated_one() {
        let mut verifier = Verifier::default();
        let arrivals = [0, 4, 2, 2, 1, 3, 4, 5].map(|number| verifier.check(7, number));
        let expected =
            [InOrder, InOrder, Reordered, Duplicate, Reordered, Reordered, Duplicate, InOrder];
        assert_eq!(arrivals, expected);
        assert_eq!(verifier.check(8, 0), InOrder, "another producer");
    }

    #[test]
    fn numbers_wrap_around_and_gaps_are_bounded() {
        let mut verifier = Verifier::default();
        for step in 0..=2_048_u32 {
            assert_eq!(verifier.check(0, step.wrapping_mul(1 << 22)), InOrder);
        }
        assert_eq!([u32::MAX, 0].map(|it| verifier.check(0, it)), [Reordered, Duplicate]);
        assert_eq!(verifier.0[&0].gaps.len(), GAPS_MAX);
    }
}
