//! Limits how many logs of a directory do one kind of file work at a time. Thousands at once would
//! queue their opens and syncs ahead of those that appends wait for.

use std::collections::VecDeque;

use base::{Duration, Instant, RateWaiter, SharedMemory, SharedRate, SortedMap, Token};

use crate::budgets::Slots;

/// The longest delay before the first spaced work of a directory, and between two starts.
const SPACING_MAX: Duration = Duration::from_millis(200);

/// The time after the last addition within which the waiting work of a busy directory starts.
/// It starts sooner if the directory's rate admits that.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Spread {
    pub(crate) max: Duration,
    /// Logs that start together share their syncs, and the wake-ups of their shard.
    pub(crate) group: usize,
}

/// Holds what each log's work starts with. A log adds its next work only once the last has begun.
#[derive(Debug)]
pub(crate) struct FileWorkPacer<T> {
    running_max: usize,
    /// The node's slots for this work, and its rate for all kinds, by log directory.
    shared: Vec<(SharedMemory, SharedRate)>,
    by_directory: SortedMap<u16, Queue<T>>,
}

#[derive(Debug)]
struct Queue<T> {
    slots: Slots,
    running: Vec<Token>,
    waiting: VecDeque<(Token, T)>,
    /// How many of the first waiting logs are not spaced out.
    urgent: usize,
    rate: RateWaiter,
    /// The further logs of the current group, which start without waiting.
    admitted: usize,
    /// Since when the next spaced work has had room.
    ready_at: Option<Instant>,
    /// The time of the last addition. It is set by the first check that follows.
    added_at: Option<Instant>,
    /// The earliest time for which a check was requested.
    wake_at: Option<Instant>,
}

impl<T> Queue<T> {
    fn new((slots, rate): &(SharedMemory, SharedRate)) -> Self {
        let (slots, rate) = (Slots::new(slots), rate.waiter());
        let (running, waiting) = (Vec::new(), VecDeque::new());
        Self {
            slots,
            running,
            waiting,
            urgent: 0,
            rate,
            admitted: 0,
            ready_at: None,
            added_at: None,
            wake_at: None,
        }
    }

    fn has_room(&mut self, running_max: usize) -> bool {
        !self.waiting.is_empty()
            && self.running.len() < running_max
            && self.slots.admit(self.running.len())
    }

    fn start(&mut self) -> Option<(Token, T)> {
        self.rate.cancel();
        self.ready_at = None;
        self.urgent = self.urgent.saturating_sub(1);
        self.waiting.pop_front().inspect(|(log, _)| self.running.push(*log))
    }

    fn remove(&mut self, log: Token) -> Option<(Token, T)> {
        let index = self.waiting.iter().position(|(it, _)| *it == log)?;
        self.urgent -= usize::from(index < self.urgent);
        self.waiting.remove(index)
    }

    /// Whether the next work has waited for its share of the time that is left, or for less if the
    /// rate admits it.
    fn is_due(&mut self, now: Instant, spread: Spread, wake_at: &mut impl FnMut(Instant)) -> bool {
        if self.admitted > 0 {
            self.admitted -= 1;
            return true;
        }
        let group = spread.group.min(self.waiting.len());
        let (ready_at, added_at) =
            (*self.ready_at.get_or_insert(now), *self.added_at.get_or_insert(now));
        let left = (added_at + spread.max).since(ready_at.max(added_at));
        let latest = ready_at + SPACING_MAX.min(left / self.waiting.len() as u32) * group as u32;
        if now >= latest || self.rate.take(now, group) {
            self.admitted = group - 1;
            return true;
        }
        let at = self.rate.retry_at().unwrap_or(ready_at).clamp(ready_at, latest);
        if self.wake_at.is_none_or(|set| set <= now || at < set) {
            self.wake_at = Some(at);
            wake_at(at);
        }
        false
    }
}

impl<T> FileWorkPacer<T> {
    pub(crate) fn new(running_max: usize, shared: Vec<(SharedMemory, SharedRate)>) -> Self {
        Self { running_max, shared, by_directory: SortedMap::new() }
    }

    pub(crate) fn push(&mut self, directory: u16, log: Token, work: T) {
        let shared = &self.shared[usize::from(directory)];
        let queue = self.by_directory.entry(directory).or_insert_with(|| Queue::new(shared));
        queue.waiting.push_back((log, work));
        queue.added_at = None;
    }

    /// Lets a log's waiting work start as soon as there is room, after other hastened work.
    pub(crate) fn hasten(&mut self, directory: u16, log: Token) {
        if let Some(queue) = self.by_directory.get_mut(&directory)
            && let Some(work) = queue.remove(log)
        {
            queue.waiting.insert(queue.urgent, work);
            queue.urgent += 1;
        }
    }

    /// Returns whether the log had waiting work.
    pub(crate) fn cancel(&mut self, directory: u16, log: Token) -> bool {
        self.by_directory.get_mut(&directory).and_then(|queue| queue.remove(log)).is_some()
    }

    /// Cancels the waiting work. Returns the running logs and the cancelled ones.
    pub(crate) fn stop(&mut self) -> (Vec<Token>, Vec<Token>) {
        let (mut running, mut cancelled) = (Vec::new(), Vec::new());
        for queue in self.by_directory.values_mut() {
            queue.rate.cancel();
            queue.urgent = 0;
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
        let running_max = self.running_max;
        self.by_directory
            .values_mut()
            .find_map(|it| it.has_room(running_max).then(|| it.start())?)
    }

    /// Like [`Self::pop`], but spaces out the work of a directory that `is_busy`, so that appends
    /// need not wait for it. This must be called again at each time that it passes to `wake_at`.
    pub(crate) fn pop_spaced(
        &mut self,
        now: Instant,
        spread: Spread,
        is_busy: impl Fn(u16) -> bool,
        mut wake_at: impl FnMut(Instant),
    ) -> Option<(Token, T)> {
        let running_max = self.running_max;
        self.by_directory.iter_mut().find_map(|(directory, queue)| {
            if !queue.has_room(running_max) {
                // A place in the rate's queue would hold up the other shards.
                queue.rate.cancel();
                return None;
            }
            let may_start =
                queue.urgent > 0 || !is_busy(*directory) || queue.is_due(now, spread, &mut wake_at);
            may_start.then(|| queue.start())?
        })
    }

    pub(super) fn waiting(&self, directory: u16) -> usize {
        self.by_directory.get(&directory).map_or(0, |queue| queue.waiting.len())
    }

    /// The logs whose work is running or waiting.
    pub(crate) fn logs(&self) -> impl Iterator<Item = Token> {
        self.by_directory.values().flat_map(|queue| {
            queue.running.iter().copied().chain(queue.waiting.iter().map(|(log, _)| *log))
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_directory.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use base::Burst;

    use super::*;

    fn shared(slots: usize) -> (SharedMemory, SharedRate) {
        (SharedMemory::new(slots), SharedRate::new(Burst::Saved(Duration::ZERO)))
    }

    #[test]
    fn each_directory_runs_a_few_logs_at_a_time_in_order() {
        let mut pacer = FileWorkPacer::new(3, vec![shared(9), shared(9)]);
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
    fn hastened_work_starts_first_and_is_not_spaced_out() {
        let (slots, rate) = shared(9);
        rate.set_rate(Instant::ZERO, Some(1.0));
        assert!(rate.waiter().take(Instant::ZERO, 1), "the rate is now in debt");
        let (mut pacer, log) = (FileWorkPacer::new(9, vec![(slots, rate)]), Token::from_bits);
        (0..6).for_each(|id| pacer.push(0, log(id), id));
        [4, 2, 5].into_iter().for_each(|id| pacer.hasten(0, log(id)));
        assert_eq!([2, 2, 0].map(|id| pacer.cancel(0, log(id))), [true, false, true]);
        let spread = Spread { max: Duration::from_secs(1), group: 1 };
        let started =
            std::iter::from_fn(|| pacer.pop_spaced(Instant::ZERO, spread, |_| true, drop));
        assert_eq!(Vec::from_iter(started.map(|(_, id)| id)), [4, 5]);
        assert_eq!(pacer.waiting(0), 2);
    }

    #[test]
    fn shards_share_the_slots_of_a_directory_and_each_keeps_one() {
        let shared = shared(4);
        let mut shards = [(); 3].map(|()| FileWorkPacer::new(4, vec![shared.clone()]));
        let start = |pacer: &mut FileWorkPacer<()>, count| {
            (0..count).for_each(|id| pacer.push(0, Token::from_bits(id), ()));
            std::iter::from_fn(|| pacer.pop()).count()
        };
        assert_eq!(shards.each_mut().map(|it| start(it, 9)), [4, 2, 1]);
        shards[0].retain_running(|_| false);
        assert_eq!(start(&mut shards[2], 0), 3);
    }

    /// The milliseconds at which logs start, if each shard queues `logs` and each takes no time.
    fn spaced_starts(
        (shards, logs): (usize, u64),
        (max, group): (u64, usize),
        rate: Option<f64>,
        is_busy: bool,
    ) -> Vec<u128> {
        let (shared, mut starts) = (shared(1), Vec::new());
        shared.1.set_rate(Instant::ZERO, rate);
        let spread = Spread { max: Duration::from_secs(max), group };
        let mut timers = base::Timers::default();
        let mut pacers = Vec::from_iter((0..shards).map(|shard| {
            let mut pacer = FileWorkPacer::new(2, vec![shared.clone()]);
            (0..logs).for_each(|id| pacer.push(0, Token::from_bits(id), ()));
            timers.set(Instant::ZERO, shard);
            pacer
        }));
        while let Some(now) = timers.next_at() {
            let shard = timers.expired(now).unwrap();
            let (pacer, mut wake_at) = (&mut pacers[shard], |at| _ = timers.set(at, shard));
            while pacer.pop_spaced(now, spread, |_| is_busy, &mut wake_at).is_some() {
                starts.push(now.since(Instant::ZERO).as_millis());
                pacer.retain_running(|_| false);
            }
        }
        assert_eq!(starts.len(), shards * logs as usize);
        starts
    }

    #[test]
    fn only_the_work_of_a_busy_directory_waits_for_the_rate_and_never_for_long() {
        assert_eq!(spaced_starts((1, 3), (8, 1), Some(1.0), false), [0, 0, 0]);
        assert_eq!(spaced_starts((1, 3), (8, 1), None, true), [0, 0, 0]);
        assert_eq!(spaced_starts((1, 3), (8, 1), Some(100.0), true), [0, 10, 20]);
        assert_eq!(spaced_starts((1, 3), (8, 1), Some(1.0), true), [0, 200, 400]);
    }

    #[test]
    fn the_shards_share_the_rate_but_any_number_of_logs_starts_within_the_longest_time() {
        for (shards, logs, last_ms) in
            [(1, 400, 3_990..4_100), (10, 40, 3_900..4_100), (63, 1_000, 7_900..8_001)]
        {
            let starts = spaced_starts((shards, logs), (8, 1), Some(100.0), true);
            assert!(last_ms.contains(starts.last().unwrap()), "{shards}: {:?}", starts.last());
        }
    }

    #[test]
    fn a_group_starts_together_and_pays_for_all_its_logs() {
        let starts = spaced_starts((1, 10), (8, 4), Some(100.0), true);
        assert_eq!(starts, [0, 0, 0, 0, 40, 40, 40, 40, 80, 80]);
    }
}
