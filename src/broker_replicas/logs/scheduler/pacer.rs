//! Limits how many logs of a directory do one kind of file work at a time. Thousands at once would
//! queue their opens and syncs ahead of those that appends wait for.

use std::collections::VecDeque;

use base::{Duration, Instant, SharedMemory, SortedMap, Token};

use crate::budgets::Slots;

/// The longest delay before the first spaced work of a directory, and between two starts.
const SPACING_MAX: Duration = Duration::from_millis(200);

/// Holds what each log's work starts with. A log adds its next work only once the last has begun.
#[derive(Debug)]
pub(crate) struct FileWorkPacer<T> {
    running_max: usize,
    /// The node's slots for this work, by log directory.
    shared: Vec<SharedMemory>,
    by_directory: SortedMap<u16, Queue<T>>,
}

#[derive(Debug)]
struct Queue<T> {
    slots: Slots,
    running: Vec<Token>,
    waiting: VecDeque<(Token, T)>,
    /// When the next spaced work may start.
    start_at: Option<Instant>,
    /// When all of it should have started. An addition resets this.
    end_at: Option<Instant>,
}

impl<T> Queue<T> {
    fn new(shared: &SharedMemory) -> Self {
        let (running, waiting) = (Vec::new(), VecDeque::new());
        Self { slots: Slots::new(shared), running, waiting, start_at: None, end_at: None }
    }

    fn start(&mut self) -> Option<(Token, T)> {
        if !self.slots.admit(self.running.len()) {
            return None;
        }
        self.start_at = None;
        self.waiting.pop_front().inspect(|(log, _)| self.running.push(*log))
    }

    /// Whether the next work has waited for its share of the time that is left.
    fn is_due(
        &mut self,
        now: Instant,
        spread: Duration,
        wake_at: &mut impl FnMut(Instant),
    ) -> bool {
        let left = self.end_at.get_or_insert(now + spread).since(now);
        let start_at = *self.start_at.get_or_insert_with(|| {
            let at = now + SPACING_MAX.min(left / self.waiting.len() as u32);
            wake_at(at);
            at
        });
        start_at <= now
    }
}

impl<T> FileWorkPacer<T> {
    pub(crate) fn new(running_max: usize, shared: Vec<SharedMemory>) -> Self {
        Self { running_max, shared, by_directory: SortedMap::new() }
    }

    pub(crate) fn push(&mut self, directory: u16, log: Token, work: T) {
        let shared = &self.shared[usize::from(directory)];
        let queue = self.by_directory.entry(directory).or_insert_with(|| Queue::new(shared));
        queue.waiting.push_back((log, work));
        queue.end_at = None;
    }

    /// Cancels the waiting work. Returns the running logs and the cancelled ones.
    pub(crate) fn stop(&mut self) -> (Vec<Token>, Vec<Token>) {
        let (mut running, mut cancelled) = (Vec::new(), Vec::new());
        for queue in self.by_directory.values_mut() {
            running.extend(&queue.running);
            cancelled.extend(queue.waiting.drain(..).map(|(log, _)| log));
        }
        (running, cancelled)
    }

    /// Frees the places of the logs whose work has ended.
    pub(crate) fn retain_running(&mut self, is_running: impl Fn(Token) -> bool) {
        self.by_directory.retain(|_, queue| {
            queue.running.retain(|log| is_running(*log));
            queue.slots.release_beyond(queue.running.len());
            !queue.running.is_empty() || !queue.waiting.is_empty()
        });
    }

    /// The work that may start now, oldest first. It then counts as running.
    pub(crate) fn pop(&mut self) -> Option<(Token, T)> {
        self.pop_within(|_| usize::MAX)
    }

    /// Like [`Self::pop`], with a further `limit` on the running work of each directory.
    pub(crate) fn pop_within(&mut self, limit: impl Fn(u16) -> usize) -> Option<(Token, T)> {
        let mut ready = self.ready().filter(|(directory, it)| it.running.len() < limit(*directory));
        ready.find_map(|(_, queue)| queue.start())
    }

    /// Like [`Self::pop`], but spaces out the work of a directory that `is_busy`, so that appends
    /// find its queue short. The last starts `spread` after the last addition. This must be called
    /// again at each time that it passes to `wake_at`.
    pub(crate) fn pop_spaced(
        &mut self,
        now: Instant,
        spread: Duration,
        is_busy: impl Fn(u16) -> bool,
        mut wake_at: impl FnMut(Instant),
    ) -> Option<(Token, T)> {
        self.ready().find_map(|(directory, queue)| {
            let may_start = !is_busy(directory) || queue.is_due(now, spread, &mut wake_at);
            may_start.then(|| queue.start())?
        })
    }

    /// The directories that have waiting work and room for it.
    fn ready(&mut self) -> impl Iterator<Item = (u16, &mut Queue<T>)> {
        let running_max = self.running_max;
        let queues = self.by_directory.iter_mut().map(|(directory, queue)| (*directory, queue));
        queues.filter(move |(_, it)| it.running.len() < running_max && !it.waiting.is_empty())
    }

    pub(super) fn waiting(&self, directory: u16) -> usize {
        self.by_directory.get(&directory).map_or(0, |queue| queue.waiting.len())
    }

    pub(crate) fn has_waiting(&self) -> bool {
        self.by_directory.values().any(|queue| !queue.waiting.is_empty())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_directory.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_directory_runs_a_few_logs_at_a_time_in_order() {
        let mut pacer = FileWorkPacer::new(3, vec![SharedMemory::new(9), SharedMemory::new(9)]);
        (0..8).for_each(|id| pacer.push(u16::from(id == 7), Token::from_bits(id), id));
        let mut start = |first_running| -> Vec<u64> {
            pacer.retain_running(|log| log.to_bits() >= first_running);
            std::iter::from_fn(|| pacer.pop()).map(|(_, id)| id).collect()
        };
        assert_eq!([0, 0, 2, 8].map(&mut start), [&[0, 1, 2, 7][..], &[], &[3, 4], &[5, 6]]);
        pacer.retain_running(|_| false);
        assert!(pacer.is_empty());
    }

    #[test]
    fn shards_share_the_slots_of_a_directory_and_each_keeps_one() {
        let shared = SharedMemory::new(4);
        let mut shards = [(); 3].map(|()| FileWorkPacer::new(4, vec![shared.clone()]));
        let start = |pacer: &mut FileWorkPacer<()>, count| {
            (0..count).for_each(|id| pacer.push(0, Token::from_bits(id), ()));
            std::iter::from_fn(|| pacer.pop()).count()
        };
        assert_eq!(shards.each_mut().map(|it| start(it, 9)), [4, 2, 1]);
        shards[0].retain_running(|_| false);
        assert_eq!(start(&mut shards[2], 0), 3);
    }

    /// The milliseconds at which logs start, if they are queued together and each takes no time.
    fn spaced_starts(logs: u64, is_busy: bool) -> Vec<u128> {
        let mut pacer = FileWorkPacer::new(2, vec![SharedMemory::new(1)]);
        let spread = Duration::from_secs(3);
        let (mut starts, mut timer) = (Vec::new(), Some(Instant::ZERO));
        (0..logs).for_each(|id| pacer.push(0, Token::from_bits(id), ()));
        while let Some(now) = timer.take() {
            while pacer.pop_spaced(now, spread, |_| is_busy, |at| timer = Some(at)).is_some() {
                starts.push(now.since(Instant::ZERO).as_millis());
                pacer.retain_running(|_| false);
            }
        }
        starts
    }

    #[test]
    fn the_work_of_a_busy_directory_is_spread_over_at_most_three_seconds() {
        assert_eq!(spaced_starts(3, false), [0, 0, 0]);
        assert_eq!(spaced_starts(3, true), [200, 400, 600]);
        assert_eq!(spaced_starts(300, true), Vec::from_iter((1..=300).map(|it| it * 10)));
    }
}
