//! Scheduling of validations and timestamp searches that take longer than a turn. A batch of one
//! megabyte can expand to gigabytes, or take half a second to compress, so they run in slices.
//!
//! Work has the unit of the crate `records`, which is about a nanosecond.

use std::collections::VecDeque;

use base::Token;
use io_api::{Tunable, Tuning};

/// The slices for which a shard validates per turn as requests arrive. They cover a full batch of
/// librdkafka, which has 1 MB and 10,000 records.
pub(crate) const ATTEMPT_SLICES: usize = 3;
/// Concurrent validations. Each may hold a window of [`records::ZSTD_WINDOW_LOG_MAX`], an encoder
/// and a receive chunk.
pub(crate) const VALIDATIONS_MAX: usize = 3;
/// Concurrent timestamp searches. They have their own limit so that readers cannot block writers.
pub(crate) const SEARCHES_MAX: usize = 1;
/// The work of each running task per turn.
pub(crate) const WORK_PER_SLICE: usize = 512 << 10;
/// The most turns without tasks after a long step. They let a waiting Produce request complete.
const OWED_MAX: usize = 5;
const SLICE: Tunable = Tunable::new("decompression slice", 20, WORK_PER_SLICE as u32);

/// Work that may be done in this turn. The last step can exceed it.
#[derive(Debug)]
pub(crate) struct Budget {
    granted: usize,
    spent: usize,
    /// No batch is begun with less than this left.
    start_min: usize,
    /// Whether a batch that exceeds the budget can continue later, instead of starting again.
    keeps_progress: bool,
}

impl Budget {
    pub(crate) fn new(work: usize) -> Self {
        Self { granted: work, spent: 0, start_min: 1, keeps_progress: true }
    }

    /// For first attempts at batches. Each gets at least a slice, so one that does not complete has
    /// proved to be long.
    #[inline]
    pub(crate) fn for_attempts(tuning: Tuning) -> Self {
        let slice = SLICE.count(tuning);
        Self { start_min: slice, ..Self::new(slice * ATTEMPT_SLICES) }
    }

    pub(crate) fn admits_batch(&self) -> bool {
        self.left() >= self.start_min
    }

    /// Notes whether the queue of long batches has a running place for the next one.
    pub(crate) fn keep_progress(&mut self, has_capacity: bool) {
        self.keeps_progress = has_capacity;
    }

    /// Whether an attempt at a batch with this expected work would only be repeated.
    #[inline]
    pub(crate) fn would_waste(&self, expected: impl FnOnce() -> usize) -> bool {
        !self.keeps_progress && expected() > self.left()
    }

    /// Whether these attempts have taken a slice or more.
    pub(crate) fn is_busy(&self) -> bool {
        self.spent >= self.start_min
    }

    pub(crate) fn left(&self) -> usize {
        self.granted.saturating_sub(self.spent)
    }

    pub(crate) fn spent(&self) -> usize {
        self.spent
    }

    pub(crate) fn spend(&mut self, work: usize) {
        self.spent += work;
    }
}

/// Logs that await a first attempt, grouped by request. The requests take turns, so that one with
/// many partitions does not delay the others.
#[derive(Debug, Default)]
pub(crate) struct AttemptQueue(VecDeque<(Token, VecDeque<Token>)>);

impl AttemptQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn push(&mut self, request: Token, log: Token) {
        match self.0.back_mut() {
            Some((last, logs)) if *last == request => logs.push_back(log),
            _ => self.0.push_back((request, VecDeque::from([log]))),
        }
    }

    pub(crate) fn pop(&mut self) -> Option<Token> {
        let (request, mut logs) = self.0.pop_front()?;
        let log = logs.pop_front();
        if !logs.is_empty() {
            self.0.push_back((request, logs));
        }
        log
    }

    pub(crate) fn remove(&mut self, log: Token) {
        self.0.retain_mut(|(_, logs)| {
            logs.retain(|other| *other != log);
            !logs.is_empty()
        });
    }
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
pub(crate) struct SliceQueue<const RUNNING_MAX: usize> {
    logs: VecDeque<Token>,
    /// The slices that a long step has used in advance. For each, one turn runs no task.
    owed: usize,
}

impl<const RUNNING_MAX: usize> SliceQueue<RUNNING_MAX> {
    pub(crate) fn is_empty(&self) -> bool {
        self.logs.is_empty()
    }

    /// Whether the next log to be added may run at once.
    pub(crate) fn has_capacity(&self) -> bool {
        self.logs.len() < RUNNING_MAX
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = Token> {
        self.logs.iter().take(RUNNING_MAX).copied()
    }

    pub(crate) fn push(&mut self, log: Token) {
        self.logs.push_back(log);
    }

    pub(crate) fn remove(&mut self, log: Token) {
        self.logs.retain(|other| *other != log);
    }

    /// Runs one turn. `work` gets a log, its budget, and whether others wait.
    pub(crate) fn run(
        &mut self,
        tuning: Tuning,
        mut work: impl FnMut(Token, &mut Budget, bool) -> Slice,
    ) {
        if self.owed > 0 {
            self.owed -= 1;
            return;
        }
        let slice = SLICE.count(tuning);
        let mut turn = Budget::new(RUNNING_MAX * slice);
        let mut suspended = 0;
        while suspended < RUNNING_MAX
            && let Some(&log) = self.logs.get(suspended)
        {
            if turn.left() == 0 {
                // Those that got no slice are first in the next turn.
                let running = self.logs.len().min(RUNNING_MAX);
                return self.logs.make_contiguous()[..running].rotate_left(suspended);
            }
            let mut budget = Budget::new(turn.left().min(slice));
            match work(log, &mut budget, self.logs.len() > RUNNING_MAX) {
                Slice::Suspended => suspended += 1,
                Slice::Finished => drop(self.logs.remove(suspended)),
                Slice::Yielded => {
                    self.logs.remove(suspended);
                    self.push(log);
                }
            }
            turn.spend(budget.spent());
            self.owed = self.owed.max((budget.spent() / slice).saturating_sub(1).min(OWED_MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The tasks that each of three turns runs, if each takes `work` and only `long` is suspended.
    fn turns(work: usize, long: &[u64]) -> [Vec<u64>; 3] {
        let mut queue = SliceQueue::<2>::default();
        (1..=3).for_each(|log| queue.push(Token::from_bits(log)));
        [(); 3].map(|()| {
            let mut order = Vec::new();
            queue.run(Tuning::DEFAULT, |log, budget, is_contended| {
                assert_eq!((budget.left(), is_contended), (WORK_PER_SLICE, true));
                budget.spend(work);
                order.push(log.to_bits());
                if long.contains(&log.to_bits()) { Slice::Suspended } else { Slice::Yielded }
            });
            order
        })
    }

    #[test]
    fn a_suspended_task_keeps_running_and_a_yielding_one_goes_last() {
        assert_eq!(turns(WORK_PER_SLICE, &[1]), [[1, 2], [3, 1], [2, 1]]);
    }

    #[test]
    fn the_attempts_of_requests_take_turns() {
        let mut queue = AttemptQueue::default();
        for (request, log) in [(1, 1), (1, 2), (1, 3), (2, 4), (3, 5)] {
            queue.push(Token::from_bits(request), Token::from_bits(log));
        }
        queue.remove(Token::from_bits(4));
        let order = std::iter::from_fn(|| queue.pop()).map(Token::to_bits);
        assert_eq!(Vec::from_iter(order), [1, 5, 2, 3]);
    }

    #[test]
    fn a_long_step_is_followed_by_a_free_turn_and_then_by_another_task() {
        assert_eq!(turns(2 * WORK_PER_SLICE, &[1, 2]), [vec![1], vec![], vec![2]]);
    }
}
