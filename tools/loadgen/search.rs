//! The search for the highest sustainable rate: it doubles or halves the rate until the result
//! changes, and then bisects.

use crate::workload::RATE_MAX;

/// The search ends when the lowest failed rate is within this fraction of the highest passed one.
const PRECISION_DIVISOR: u64 = 20;

#[derive(Default)]
pub(crate) struct Search {
    /// The highest sustained rate.
    pub(crate) passed: Option<u64>,
    failed: Option<u64>,
}

impl Search {
    /// Takes the result of a trial, and returns the rate of the next.
    pub(crate) fn after(&mut self, rate: u64, is_sustained: bool) -> Option<u64> {
        *if is_sustained { &mut self.passed } else { &mut self.failed } = Some(rate);
        match (self.passed, self.failed) {
            (Some(passed), Some(failed)) => (failed - passed > (passed / PRECISION_DIVISOR).max(1))
                .then(|| passed.midpoint(failed)),
            (Some(_), None) => (rate < RATE_MAX).then(|| RATE_MAX.min(rate * 2)),
            (None, _) => (rate > 1).then_some(rate / 2),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_ends_within_a_twentieth_below_the_capacity() {
        for capacity in [0, 1, 7, 999, 1_000, 123_456, RATE_MAX] {
            let (mut search, mut next, mut tried) = (Search::default(), Some(1_000), Vec::new());
            while let Some(rate) = next {
                assert!(!tried.contains(&rate) && tried.len() < 20, "{tried:?}");
                tried.push(rate);
                next = search.after(rate, rate <= capacity);
            }
            let found = search.passed.unwrap_or(0);
            assert!(found <= capacity && found + found / 20 >= capacity, "{capacity}: {found}");
        }
    }
}
