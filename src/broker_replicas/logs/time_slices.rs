//! Scheduling of decompression that takes longer than a turn. A batch of one megabyte can expand
//! to gigabytes, so validations and timestamp searches run in slices.

use std::collections::VecDeque;

use base::Token;
use io_api::{Tunable, Tuning};

/// Decompressed bytes that a shard validates per turn as requests arrive. This is milliseconds of
/// work, and far more than a usual `batch.size`.
pub(crate) const BYTES_PER_TURN: usize = 2 << 20;
/// Concurrent validations. Each may hold a window of [`records::ZSTD_WINDOW_LOG_MAX`] and a
/// receive chunk.
pub(crate) const VALIDATIONS_MAX: usize = 3;
/// Concurrent timestamp searches. They have their own limit so that readers cannot block writers.
pub(crate) const SEARCHES_MAX: usize = 1;
/// Decompressed bytes that each running task processes per turn.
pub(crate) const BYTES_PER_SLICE: usize = BYTES_PER_TURN / (VALIDATIONS_MAX + SEARCHES_MAX);
const SLICE: Tunable = Tunable::new("decompression slice", 20, BYTES_PER_SLICE as u32);

/// The bytes that a shard validates in one turn as requests arrive.
#[inline]
pub(crate) fn arrival_budget(tuning: Tuning) -> usize {
    SLICE.count(tuning) * (VALIDATIONS_MAX + SEARCHES_MAX)
}

/// How a slice of work ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Slice {
    /// The log leaves the queue.
    Finished,
    /// In the middle of a batch: the log keeps its position.
    Suspended,
    /// Between two batches: the log goes to the back.
    Yielded,
}

/// Logs with unfinished work. Only the first `RUNNING_MAX` may hold decompression state.
#[derive(Debug, Default)]
pub(crate) struct SliceQueue<const RUNNING_MAX: usize>(VecDeque<Token>);

impl<const RUNNING_MAX: usize> SliceQueue<RUNNING_MAX> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the next log to be added may run at once.
    pub(crate) fn has_capacity(&self) -> bool {
        self.0.len() < RUNNING_MAX
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = Token> {
        self.0.iter().take(RUNNING_MAX).copied()
    }

    pub(crate) fn push(&mut self, log: Token) {
        self.0.push_back(log);
    }

    pub(crate) fn remove(&mut self, log: Token) {
        self.0.retain(|other| *other != log);
    }

    /// Runs one turn. `work` gets a log, a byte budget to deduct from, and whether others wait.
    pub(crate) fn run(
        &mut self,
        tuning: Tuning,
        mut work: impl FnMut(Token, &mut usize, bool) -> Slice,
    ) {
        let slice_bytes = SLICE.count(tuning);
        let mut budget = RUNNING_MAX * slice_bytes;
        let mut suspended = 0;
        while budget > 0
            && suspended < RUNNING_MAX
            && let Some(&log) = self.0.get(suspended)
        {
            let mut slice = budget.min(slice_bytes);
            budget -= slice;
            match work(log, &mut slice, self.0.len() > RUNNING_MAX) {
                Slice::Suspended => suspended += 1,
                Slice::Finished => drop(self.0.remove(suspended)),
                Slice::Yielded => {
                    self.0.remove(suspended);
                    self.push(log);
                }
            }
            budget += slice;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspended_task_keeps_running_and_a_yielding_one_goes_last() {
        let [a, b, c] = [1, 2, 3].map(Token::from_bits);
        let mut queue = SliceQueue::<2>::default();
        [a, b, c].into_iter().for_each(|log| queue.push(log));
        let mut order = Vec::new();
        for _ in 0..3 {
            queue.run(Tuning::DEFAULT, |log, budget, is_contended| {
                assert_eq!((std::mem::take(budget), is_contended), (BYTES_PER_SLICE, true));
                order.push(log);
                if log == a { Slice::Suspended } else { Slice::Yielded }
            });
        }
        assert_eq!(order, [a, b, a, c, a, b]);
    }
}
