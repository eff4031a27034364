//! Paces write-back, and applies disk backpressure (decision 0075).
//!
//! A log is written back as it grows, so that the disk gets a steady stream instead of bursts. If
//! the disk falls behind, dirty bytes are capped per log directory, and the shards borrow them. A
//! shard writes back every dirty log from half of an even share of the cap on, and its appends wait
//! when it can borrow no more.

use std::collections::VecDeque;

use base::{Duration, Instant, Loan, ShardId, SharedMemory, SortedSet, Token};
use io_api::{Tunable, Tuning};

use crate::budgets::{DiskBudgets, LogBudgets};
use crate::logs::table::LogTable;

/// A shard's concurrent write-backs per directory. Few, so that the disk gets long sequential runs.
const WRITE_BACKS_MAX: Tunable = Tunable::new("write-backs", 1, 4);
/// A shard borrows at most this many dirty bytes ahead.
const STEP_BYTES_MAX: u64 = 4 << 20;
/// A log with this many dirty bytes is written back at once.
const RUN_BYTES: u64 = 1 << 20;
/// A slower log is written back at most this often.
const INTERVAL: Duration = Duration::from_millis(500);
/// Fewer dirty bytes are not worth a request to the disk, unless the cap holds few such runs. A
/// cloud volume counts up to twice this size as one operation.
const RUN_BYTES_MIN: u64 = 128 << 10;
/// A follower that catches up waits at this many dirty bytes, long before producers would.
const CATCH_UP_BYTES_MAX: u64 = 4 << 20;
const RUNS_PER_CAP_MIN: u64 = 1024;

/// The dirty-byte accounting of one shard.
#[derive(Debug)]
pub(crate) struct DirtyBudget {
    /// By the index of the log directory.
    disks: Vec<Disk>,
    accounts: LogTable<Account>,
    /// With this many dirty bytes in a directory, all its dirty logs are written back.
    urgent_bytes: u64,
    write_backs_max: usize,
    run_bytes_min: u64,
    /// Shifts the sizes of the first runs against those of the other shards.
    phase: u16,
    /// The time of the last [`Self::start_due`], which ends every turn.
    now: Instant,
    /// Whether any directory blocks producers. It keeps lookups off the fast path.
    has_backlog: bool,
}

#[derive(Debug)]
struct Disk {
    dirty_bytes: u64,
    allowance: Allowance,
    /// Since the last sample.
    appended_bytes: u64,
    /// Dirty logs, oldest first.
    dirty: VecDeque<Token>,
    /// Logs whose write-back is due, oldest first.
    due: VecDeque<Token>,
    in_flight: SortedSet<Token>,
    /// Logs whose queued appends wait for this disk, in arrival order.
    blocked: VecDeque<Token>,
}

/// The dirty bytes that a shard may have in one directory.
#[derive(Debug)]
struct Allowance {
    /// Its own bytes and the borrowed ones.
    bytes: u64,
    own_bytes: u64,
    step_bytes: u64,
    loan: Loan,
    shared: SharedMemory,
}

impl Allowance {
    /// Keeps it a little above `dirty_bytes`, as far as the other shards leave room.
    #[inline]
    fn follow(&mut self, dirty_bytes: u64) {
        let is_excessive = self.bytes > self.own_bytes.max(dirty_bytes + 2 * self.step_bytes);
        if dirty_bytes >= self.bytes || is_excessive {
            self.resize(self.own_bytes.max(dirty_bytes + self.step_bytes));
        }
    }

    #[inline(never)]
    fn resize(&mut self, bytes: u64) {
        let available = self.shared.available();
        match bytes.checked_sub(self.bytes) {
            Some(missing) if available > 0 => {
                _ = self.loan.try_grow(available.min(missing as usize))
            }
            Some(_) => {}
            None => self.loan.resize((bytes - self.own_bytes) as usize),
        }
        self.bytes = self.own_bytes + self.loan.amount() as u64;
    }
}

impl Disk {
    fn new(budgets: &DiskBudgets, own_bytes: u64) -> Self {
        let shared = budgets.dirty_bytes.clone();
        let (loan, step_bytes) = (shared.charge(0), STEP_BYTES_MAX.min(own_bytes / 2));
        Self {
            dirty_bytes: 0,
            allowance: Allowance { bytes: own_bytes, own_bytes, step_bytes, loan, shared },
            appended_bytes: 0,
            dirty: VecDeque::new(),
            due: VecDeque::new(),
            in_flight: SortedSet::new(),
            blocked: VecDeque::new(),
        }
    }

    fn is_full(&self) -> bool {
        self.dirty_bytes >= self.allowance.bytes
    }

    fn is_behind(&self) -> bool {
        self.is_full() || !self.blocked.is_empty()
    }

    /// Records a change in the dirty bytes of one log.
    #[inline(always)]
    fn count(&mut self, before: u64, after: u64) {
        self.dirty_bytes = self.dirty_bytes + after - before;
        self.allowance.follow(self.dirty_bytes);
        self.appended_bytes += after.saturating_sub(before);
    }
}

#[derive(Debug, Default)]
struct Account {
    dirty_bytes: u64,
    /// Whether the log is in [`Disk::dirty`].
    is_listed: bool,
    /// Whether the log is in [`Disk::due`].
    is_due: bool,
    /// When less than [`RUN_BYTES`] may be written back again.
    next_at: Instant,
    /// The dirty bytes that this takes. Zero until the log has had any.
    run_bytes: u64,
}

/// Logs with equal traffic would all be due at once, so the first run of each has another size.
#[cold]
fn first_run_bytes(log: Token, phase: u16, run_bytes: u64) -> u64 {
    /// Its multiples are spread evenly over 16 bits.
    const GOLDEN_RATIO: u16 = 40_503;
    let fraction = u64::from((log.index() as u16).wrapping_mul(GOLDEN_RATIO).wrapping_add(phase));
    run_bytes.div_ceil(4) + ((run_bytes * fraction) >> u16::BITS)
}

impl DirtyBudget {
    pub(crate) fn new(budgets: &LogBudgets, tuning: Tuning) -> Self {
        Self {
            disks: budgets.disks.iter().map(|it| Disk::new(it, budgets.own_dirty_bytes)).collect(),
            accounts: LogTable::default(),
            urgent_bytes: budgets.even_dirty_bytes / 2,
            write_backs_max: WRITE_BACKS_MAX.count(tuning),
            run_bytes_min: (budgets.dirty_bytes_max / RUNS_PER_CAP_MIN).clamp(1, RUN_BYTES_MIN),
            phase: 0,
            now: Instant::ZERO,
            has_backlog: false,
        }
    }

    pub(super) fn on_shard(self, shard: ShardId, shards: u16) -> Self {
        Self { phase: (u16::MAX / shards.max(1)).wrapping_mul(shard.0), ..self }
    }

    pub(crate) fn has_backlog(&self) -> bool {
        self.has_backlog
    }

    pub(super) fn take_appended_bytes(&mut self, directory: u16) -> u64 {
        std::mem::take(&mut self.disks[usize::from(directory)].appended_bytes)
    }

    pub(super) fn dirty_bytes(&self, directory: u16) -> u64 {
        self.disks[usize::from(directory)].dirty_bytes
    }

    pub(super) fn blocked_logs(&self, directory: u16) -> usize {
        self.disks[usize::from(directory)].blocked.len()
    }

    /// Whether the shard has all the dirty bytes that it can get in the directory.
    pub(crate) fn is_full(&self, directory: u16) -> bool {
        self.disks.get(usize::from(directory)).is_some_and(Disk::is_full)
    }

    /// Whether a new append must wait, because the directory is full or earlier appends wait.
    pub(crate) fn blocks_producers(&self, directory: u16) -> bool {
        self.has_backlog && self.disks.get(usize::from(directory)).is_some_and(Disk::is_behind)
    }

    /// An in-sync follower may exceed the cap by a quarter, so that producers cannot starve it.
    /// A follower that catches up must not starve producers.
    pub(crate) fn blocks_follower(
        &self,
        directory: u16,
        lagging_dirty_bytes: u64,
        is_in_sync: bool,
    ) -> bool {
        if !is_in_sync {
            return lagging_dirty_bytes >= CATCH_UP_BYTES_MAX || self.blocks_producers(directory);
        }
        let is_over = |it: &Disk| it.dirty_bytes >= it.allowance.bytes + it.allowance.bytes / 4;
        self.has_backlog && self.disks.get(usize::from(directory)).is_some_and(is_over)
    }

    pub(crate) fn block(&mut self, directory: u16, log: Token) {
        self.disks[usize::from(directory)].blocked.push_back(log);
        self.has_backlog = true;
    }

    pub(crate) fn unblock(&mut self, directory: u16, log: Token) {
        if let Some(disk) = self.disks.get_mut(usize::from(directory)) {
            disk.blocked.retain(|other| *other != log);
        }
    }

    /// The number of blocked logs in each directory.
    pub(crate) fn blocked_counts(&self) -> Vec<(u16, usize)> {
        (0..).zip(&self.disks).map(|(directory, disk)| (directory, disk.blocked.len())).collect()
    }

    /// Takes the log that has waited longest, unless the directory is still full.
    pub(crate) fn next_unblocked(&mut self, directory: u16) -> Option<Token> {
        if self.is_full(directory) {
            return None;
        }
        self.disks.get_mut(usize::from(directory))?.blocked.pop_front()
    }

    pub(crate) fn refresh_backlog(&mut self) {
        self.has_backlog = self.disks.iter().any(Disk::is_behind);
    }

    /// Records how many dirty bytes a log has now.
    #[inline(always)]
    pub(crate) fn update(&mut self, directory: u16, log: Token, bytes: u64, is_in_flight: bool) {
        let account = self.accounts.get_or_default(log);
        let disk = &mut self.disks[usize::from(directory)];
        let before = std::mem::replace(&mut account.dirty_bytes, bytes);
        if before != bytes || disk.is_full() {
            disk.count(before, bytes);
        }
        if (bytes == 0 || !is_in_flight) && !disk.in_flight.is_empty() {
            disk.in_flight.remove(&log);
        }
        if bytes > 0 && !std::mem::replace(&mut account.is_listed, true) {
            disk.dirty.push_back(log);
            account.run_bytes = first_run_bytes(log, self.phase, self.run_bytes_min);
        }
        if bytes >= account.run_bytes
            && bytes > 0
            && (bytes >= RUN_BYTES || account.next_at <= self.now)
            && !is_in_flight
            && !std::mem::replace(&mut account.is_due, true)
        {
            disk.due.push_back(log);
        }
        self.has_backlog |= disk.is_full();
    }

    /// Closes the account of a log that moves to another directory.
    pub(crate) fn forget(&mut self, directory: u16, log: Token) {
        self.update(directory, log, 0, false);
        self.accounts.remove(log);
        let disk = &mut self.disks[usize::from(directory)];
        disk.dirty.retain(|other| *other != log);
        disk.due.retain(|other| *other != log);
    }

    /// Calls `start` for each log that is due, except in the `paused` directory. It returns whether
    /// a write-back is in flight.
    pub(crate) fn start_due(
        &mut self,
        now: Instant,
        paused: Option<u16>,
        mut start: impl FnMut(Token) -> bool,
    ) {
        self.now = now;
        for (directory, disk) in (0..).zip(&mut self.disks) {
            if paused == Some(directory) {
                continue;
            }
            let is_urgent = disk.dirty_bytes >= self.urgent_bytes || disk.is_full();
            let queue = if is_urgent { &mut disk.dirty } else { &mut disk.due };
            while disk.in_flight.len() < self.write_backs_max
                && let Some(log) = queue.pop_front()
            {
                let Some(account) = self.accounts.get_mut(log) else { continue };
                *(if is_urgent { &mut account.is_listed } else { &mut account.is_due }) = false;
                if start(log) {
                    (account.next_at, account.run_bytes) = (now + INTERVAL, self.run_bytes_min);
                    disk.in_flight.insert(log);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: u64 = 32 << 20;

    fn shards<const COUNT: usize>(dirty_bytes_max: u64) -> [DirtyBudget; COUNT] {
        let budgets = LogBudgets::of(COUNT as u16, 2, dirty_bytes_max, 0);
        [(); COUNT].map(|()| DirtyBudget::new(&budgets, Tuning::DEFAULT))
    }

    fn single(dirty_bytes_max: u64) -> DirtyBudget {
        let [shard] = shards(dirty_bytes_max);
        shard
    }

    fn log(index: u64) -> Token {
        Token::from_bits(index << 32)
    }

    #[test]
    fn producers_block_at_the_cap_and_in_sync_followers_a_quarter_later() {
        let mut disks = single(MAX);
        for (bytes, expected) in
            [(MAX - 1, [false; 3]), (MAX, [true, true, false]), (MAX + MAX / 4, [true; 3])]
        {
            disks.update(0, log(0), bytes, false);
            let [lagging, in_sync] = [false, true].map(|it| disks.blocks_follower(0, 0, it));
            assert_eq!([disks.blocks_producers(0), lagging, in_sync], expected, "{bytes}");
            assert!(!disks.blocks_producers(1));
        }
        let blocks = |is_in_sync| disks.blocks_follower(1, CATCH_UP_BYTES_MAX, is_in_sync);
        assert_eq!([false, true].map(blocks), [true, false], "its own log is too dirty");
        disks.block(0, log(1));
        assert_eq!(disks.next_unblocked(0), None);
        disks.forget(0, log(0));
        assert!(disks.blocks_producers(0), "new appends queue behind blocked ones");
        assert_eq!(disks.next_unblocked(0), Some(log(1)));
        assert!(!disks.blocks_producers(0));
    }

    /// Appends to one log until the shard blocks its producers. Returns its dirty bytes.
    fn fill(shard: &mut DirtyBudget) -> u64 {
        let mut sizes = (1..).map(|batches| batches << 12);
        let is_blocked = |bytes: &u64| {
            shard.update(0, log(0), *bytes, false);
            shard.blocks_producers(0)
        };
        sizes.find(is_blocked).unwrap()
    }

    #[test]
    fn a_busy_shard_uses_what_the_others_leave_and_all_stay_within_the_cap() {
        let mut shards = shards::<64>(MAX);
        let filled = shards.each_mut().map(fill);
        assert!(filled[0] > MAX * 3 / 4, "{}", filled[0]);
        assert_eq!((filled[63], filled.iter().sum()), (MAX / 64 / 4, MAX));
        assert!(!shards[63].blocks_producers(1), "another disk");
        assert_eq!(started(&mut shards[63], Instant::ZERO), [0], "it waits for its own write-back");
        shards[0].update(0, log(0), 0, false);
        assert_eq!(fill(&mut shards[63]), filled[0]);
    }

    fn started(disks: &mut DirtyBudget, now: Instant) -> Vec<usize> {
        let mut started = Vec::new();
        disks.start_due(now, None, |log| {
            started.push(log.index());
            true
        });
        started
    }

    #[test]
    fn the_oldest_dirty_logs_are_written_back_a_few_at_a_time() {
        let mut disks = single(MAX);
        (0..5).for_each(|index| disks.update(0, log(index), 1, false));
        assert!(started(&mut disks, Instant::ZERO).is_empty());
        disks.update(0, log(5), MAX / 2, false);
        assert_eq!(started(&mut disks, Instant::ZERO), [0, 1, 2, 3]);
        disks.update(0, log(2), 0, false);
        assert_eq!(started(&mut disks, Instant::ZERO), [4]);
    }

    #[test]
    fn few_and_evenly_spread_requests_keep_the_dirty_bytes_low() {
        for (logs, bytes_per_s) in [(12, 25_000_000), (600, 25_000_000), (12, 400_000_000)] {
            let (mut disks, mut dirty) = (single(2 << 30), vec![0; logs]);
            let (mut requests, mut dirty_sum) = (0, 0);
            // Ten seconds, in which a write-back takes no time.
            for tick in 0..1000 {
                let now = Instant::ZERO + Duration::from_millis(10 * tick);
                let before = requests;
                for index in 0..logs {
                    dirty[index] += bytes_per_s / 100 / logs as u64;
                    disks.update(0, log(index as u64), dirty[index], false);
                    for index in started(&mut disks, now) {
                        assert!(dirty[index] >= RUN_BYTES_MIN / 4);
                        (dirty[index], requests) = (0, requests + 1);
                        disks.update(0, log(index as u64), 0, false);
                    }
                }
                assert!(requests - before <= 12, "{logs} logs: {} at once", requests - before);
                dirty_sum += dirty.iter().sum::<u64>();
            }
            let dirty_max = bytes_per_s.max(logs as u64 * RUN_BYTES_MIN) / 2;
            assert!(dirty_sum / 1000 < dirty_max, "{logs} logs: {}", dirty_sum / 1000);
            assert!(requests <= 10 * bytes_per_s / RUN_BYTES_MIN, "{requests}");
            assert!(requests <= 10 * (2 * logs as u64 + bytes_per_s / RUN_BYTES), "{requests}");
        }
    }
}
