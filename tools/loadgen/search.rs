//! The search for the highest sustainable rate: it doubles or halves the rate until the result
//! changes, and then bisects.

use crate::workload::{RATE_MAX, Workload};

/// The search ends when the lowest failed rate is within this fraction of the highest passed one.
const PRECISION_DIVISOR: u64 = 20;
/// A backlog has grown if the last record is late by this part of the measured time.
const OVERRUN_MAX: f64 = 0.02;
/// The wait for an earlier request may add at most this part.
const QUEUEING_MAX: f64 = 0.05;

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

/// How long after the end of the schedule the last record may complete without a backlog.
/// `fastest_ms` must cover the warm-up, because every later latency may include a backlog.
pub(crate) fn overrun_max_ms(workload: &Workload, fastest_ms: f64) -> f64 {
    let fetch_wait_ms = if workload.fetch_min_bytes > 1 { workload.fetch_wait_ms } else { 0 };
    let waits = [workload.linger_ms, workload.transaction_ms.unwrap_or(0), fetch_wait_ms];
    let (waits_ms, duration_ms) =
        (waits.map(f64::from).iter().sum::<f64>(), workload.duration * 1e3);
    fastest_ms + fastest_ms.min(QUEUEING_MAX * duration_ms) + waits_ms + OVERRUN_MAX * duration_ms
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_allowed_overrun_covers_intended_waits_but_no_growing_backlog() {
        for (fetch_min_bytes, fastest_ms, expected) in
            [(1, 5.0, 210), (9, 5.0, 310), (1, 4e3, 4_700)]
        {
            let workload = Workload { fetch_min_bytes, ..Workload::default() };
            assert_eq!(overrun_max_ms(&workload, fastest_ms).round() as u32, expected);
        }
    }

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
