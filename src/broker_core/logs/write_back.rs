//! Paces write-back, and applies disk backpressure (decision 0046).
//!
//! A log is written back as it grows, so that the disk gets a steady stream instead of bursts. If
//! the disk falls behind, dirty bytes are capped per log directory: from half the cap on every
//! dirty log is written back, and at the cap appends wait.

use std::collections::VecDeque;

use base::{Duration, Instant, SortedSet, Token};

use super::table::LogTable;

/// A shard's minimum share of `Setup::dirty_bytes_max`: a few of a log's own write-back ranges.
const DIRTY_BYTES_PER_SHARD_MIN: u64 = 32 << 20;
/// Concurrent write-backs per directory. Few, so that the disk gets long sequential runs.
const WRITE_BACKS_MAX: usize = 4;
/// A log with this many dirty bytes is written back at once.
const RUN_BYTES: u64 = 1 << 20;
/// A slower log is written back at most this often.
const INTERVAL: Duration = Duration::from_millis(500);
/// Fewer dirty bytes are not worth a request to the disk, unless the cap holds few such runs.
const RUN_BYTES_MIN: u64 = 32 << 10;
/// A follower that catches up waits at this many dirty bytes, long before producers would.
const CATCH_UP_BYTES_MAX: u64 = 4 << 20;
const RUNS_PER_CAP_MIN: u64 = 1024;
/// How long a directory counts as busy after a write-back has started.
const BUSY_FOR: Duration = Duration::from_secs(1);
/// Due logs wait while write-back is this far ahead of the directory's appends. Logs with similar
/// traffic would otherwise become due together, again and again.
const AHEAD_BYTES_MAX: u64 = 256 << 10;
/// Write-back may exceed the rate of appends by this fraction.
const SURPLUS_DIVISOR: u64 = 8;
/// The longest such wait, in case the appends slow down.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// A log with this many dirty bytes suspends the wait, because it may be blocking the appends.
const OVERDUE_BYTES: u64 = 3 * RUN_BYTES;
const _: () = assert!(OVERDUE_BYTES <= CATCH_UP_BYTES_MAX);

/// The dirty-byte accounting of one shard.
#[derive(Debug)]
pub(crate) struct WriteBack {
    /// By the index of the log directory.
    disks: Vec<Disk>,
    accounts: LogTable<Account>,
    dirty_bytes_max: u64,
    run_bytes_min: u64,
    /// The time of the last [`Self::start_due`], which ends every turn.
    now: Instant,
    /// Whether any directory blocks producers. It keeps lookups off the fast path.
    has_backlog: bool,
}

#[derive(Debug, Default)]
struct Disk {
    dirty_bytes: u64,
    /// The running total of bytes that became dirty or clean.
    traffic_bytes: u64,
    /// The bytes of started write-backs that later appends have not yet matched.
    ahead_bytes: u64,
    /// See [`WriteBack::is_busy`].
    busy_until: Instant,
    /// The number of logs with [`OVERDUE_BYTES`].
    overdue: u32,
    /// Dirty logs, oldest first.
    dirty: VecDeque<Token>,
    /// Logs whose write-back is due, oldest first, and when each stops waiting for its turn.
    due: VecDeque<(Token, Instant)>,
    /// The latest time that was passed to the `wake_at` of [`WriteBack::start_due`].
    wake_at: Instant,
    in_flight: SortedSet<Token>,
    /// Logs whose queued appends wait for this disk, in arrival order.
    blocked: VecDeque<Token>,
}

impl Disk {
    /// Records a change in the dirty bytes of one log.
    fn count(&mut self, before: u64, after: u64) {
        self.dirty_bytes = self.dirty_bytes + after - before;
        self.traffic_bytes += after.abs_diff(before);
        let appended = after.saturating_sub(before);
        self.ahead_bytes = self.ahead_bytes.saturating_sub(appended + appended / SURPLUS_DIVISOR);
        self.overdue += u32::from(after >= OVERDUE_BYTES);
        self.overdue -= u32::from(before >= OVERDUE_BYTES);
    }

    fn next_to_start(&mut self, now: Instant, is_urgent: bool) -> Option<Token> {
        if self.in_flight.len() >= WRITE_BACKS_MAX {
            None
        } else if is_urgent {
            self.dirty.pop_front()
        } else {
            let is_next = self.ahead_bytes < AHEAD_BYTES_MAX || self.overdue > 0;
            self.due.pop_front_if(|(_, until)| is_next || *until <= now).map(|(log, _)| log)
        }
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
}

impl WriteBack {
    pub(super) fn new(data_shards: u16, node_dirty_bytes_max: u64) -> Self {
        let share = node_dirty_bytes_max / u64::from(data_shards);
        Self {
            disks: Vec::new(),
            accounts: LogTable::default(),
            dirty_bytes_max: share.max(DIRTY_BYTES_PER_SHARD_MIN),
            run_bytes_min: (node_dirty_bytes_max / RUNS_PER_CAP_MIN).clamp(1, RUN_BYTES_MIN),
            now: Instant::ZERO,
            has_backlog: false,
        }
    }

    pub(super) fn has_backlog(&self) -> bool {
        self.has_backlog
    }

    pub(super) fn traffic_bytes(&self, directory: u16) -> u64 {
        self.disks.get(usize::from(directory)).map_or(0, |disk| disk.traffic_bytes)
    }

    /// Whether the directory takes enough appends to be written back continuously.
    pub(super) fn is_busy(&self, directory: u16, now: Instant) -> bool {
        self.disks.get(usize::from(directory)).is_some_and(|disk| now < disk.busy_until)
    }

    /// Whether the directory has reached its cap.
    pub(crate) fn is_full(&self, directory: u16) -> bool {
        self.disks
            .get(usize::from(directory))
            .is_some_and(|disk| disk.dirty_bytes >= self.dirty_bytes_max)
    }

    /// Whether a new append must wait, because the directory is full or earlier appends wait.
    pub(crate) fn blocks_producers(&self, directory: u16) -> bool {
        self.has_backlog
            && self.disks.get(usize::from(directory)).is_some_and(|disk| self.is_behind(disk))
    }

    /// An in-sync follower may exceed the cap by a quarter, so that producers cannot starve it.
    /// A follower that catches up must not starve producers.
    pub(crate) fn blocks_follower(
        &self,
        directory: u16,
        log_dirty_bytes: u64,
        is_in_sync: bool,
    ) -> bool {
        if !is_in_sync {
            return log_dirty_bytes >= CATCH_UP_BYTES_MAX || self.blocks_producers(directory);
        }
        let max = self.dirty_bytes_max.saturating_add(self.dirty_bytes_max / 4);
        self.has_backlog
            && self.disks.get(usize::from(directory)).is_some_and(|disk| disk.dirty_bytes >= max)
    }

    pub(super) fn block(&mut self, directory: u16, log: Token) {
        disk_mut(&mut self.disks, directory).blocked.push_back(log);
        self.has_backlog = true;
    }

    pub(super) fn unblock(&mut self, directory: u16, log: Token) {
        if let Some(disk) = self.disks.get_mut(usize::from(directory)) {
            disk.blocked.retain(|other| *other != log);
        }
    }

    /// The number of blocked logs in each directory.
    pub(super) fn blocked_counts(&self) -> Vec<(u16, usize)> {
        (0..).zip(&self.disks).map(|(directory, disk)| (directory, disk.blocked.len())).collect()
    }

    /// Takes the log that has waited longest, unless the directory is still full.
    pub(super) fn next_unblocked(&mut self, directory: u16) -> Option<Token> {
        if self.is_full(directory) {
            return None;
        }
        self.disks.get_mut(usize::from(directory))?.blocked.pop_front()
    }

    pub(super) fn refresh_backlog(&mut self) {
        self.has_backlog = self.disks.iter().any(|disk| self.is_behind(disk));
    }

    /// Records how many dirty bytes a log has now.
    pub(super) fn update(&mut self, directory: u16, log: Token, bytes: u64, is_in_flight: bool) {
        let account = self.accounts.get_or_default(log);
        let disk = disk_mut(&mut self.disks, directory);
        disk.count(std::mem::replace(&mut account.dirty_bytes, bytes), bytes);
        if bytes == 0 || !is_in_flight {
            disk.in_flight.remove(&log);
        }
        if bytes > 0 && !std::mem::replace(&mut account.is_listed, true) {
            disk.dirty.push_back(log);
        }
        if bytes >= self.run_bytes_min
            && (bytes >= RUN_BYTES || account.next_at <= self.now)
            && !is_in_flight
            && !std::mem::replace(&mut account.is_due, true)
        {
            disk.due.push_back((log, self.now + WAIT_MAX));
        }
        self.has_backlog |= disk.dirty_bytes >= self.dirty_bytes_max;
    }

    /// Closes the account of a log that moves to another directory.
    pub(super) fn forget(&mut self, directory: u16, log: Token) {
        self.update(directory, log, 0, false);
        self.accounts.remove(log);
        let disk = disk_mut(&mut self.disks, directory);
        disk.dirty.retain(|other| *other != log);
        disk.due.retain(|(other, _)| *other != log);
    }

    /// Calls `start` for each log that is due, except in the `paused` directory. It returns whether
    /// a write-back is in flight. A further call must follow at each time passed to `wake_at`.
    pub(super) fn start_due(
        &mut self,
        now: Instant,
        paused: Option<u16>,
        mut wake_at: impl FnMut(Instant),
        mut start: impl FnMut(Token) -> bool,
    ) {
        self.now = now;
        for (directory, disk) in (0..).zip(&mut self.disks) {
            if paused == Some(directory) {
                continue;
            }
            let is_urgent = disk.dirty_bytes >= self.dirty_bytes_max / 2;
            while let Some(log) = disk.next_to_start(now, is_urgent) {
                let Some(account) = self.accounts.get_mut(log) else { continue };
                *(if is_urgent { &mut account.is_listed } else { &mut account.is_due }) = false;
                if start(log) {
                    account.next_at = now + INTERVAL;
                    disk.in_flight.insert(log);
                    disk.busy_until = now + BUSY_FOR;
                    disk.ahead_bytes = disk.ahead_bytes.min(AHEAD_BYTES_MAX) + account.dirty_bytes;
                }
            }
            if let Some(&(_, until)) = disk.due.front()
                && (disk.wake_at..until).contains(&now)
            {
                disk.wake_at = until;
                wake_at(until);
            }
        }
    }

    fn is_behind(&self, disk: &Disk) -> bool {
        disk.dirty_bytes >= self.dirty_bytes_max || !disk.blocked.is_empty()
    }
}

fn disk_mut(disks: &mut Vec<Disk>, directory: u16) -> &mut Disk {
    if disks.len() <= usize::from(directory) {
        disks.resize_with(usize::from(directory) + 1, Disk::default);
    }
    &mut disks[usize::from(directory)]
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: u64 = DIRTY_BYTES_PER_SHARD_MIN;

    fn log(index: u64) -> Token {
        Token::from_bits(index << 32)
    }

    #[test]
    fn producers_block_at_the_cap_and_in_sync_followers_a_quarter_later() {
        let mut disks = WriteBack::new(1, MAX);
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

    fn started(disks: &mut WriteBack, now: Instant) -> Vec<usize> {
        let mut started = Vec::new();
        disks.start_due(now, None, drop, |log| {
            started.push(log.index());
            true
        });
        started
    }

    #[test]
    fn the_oldest_dirty_logs_are_written_back_a_few_at_a_time() {
        let mut disks = WriteBack::new(1, MAX);
        (0..5).for_each(|index| disks.update(0, log(index), 1, false));
        assert!(started(&mut disks, Instant::ZERO).is_empty());
        disks.update(0, log(5), MAX / 2, false);
        assert_eq!(started(&mut disks, Instant::ZERO), [0, 1, 2, 3]);
        disks.update(0, log(2), 0, false);
        assert_eq!(started(&mut disks, Instant::ZERO), [4]);
    }

    #[test]
    fn logs_with_equal_traffic_are_not_written_back_together() {
        const BATCH: u64 = 16 << 10;
        let (mut disks, mut dirty) = (WriteBack::new(1, 2 << 30), [0; 12]);
        let mut starts = Vec::new();
        // Each round appends a batch to every log. Only their size makes them due.
        for round in 0..1000 {
            for (index, bytes) in (0..).zip(&mut dirty) {
                *bytes += BATCH;
                disks.update(0, log(index), *bytes, false);
            }
            for index in started(&mut disks, Instant::ZERO) {
                // The first ones wait for their turns. After that, the logs are out of step.
                let max = if round < 700 { OVERDUE_BYTES } else { RUN_BYTES + AHEAD_BYTES_MAX };
                assert!(dirty[index] < max, "round {round}: {}", dirty[index]);
                starts.extend((dirty[index] >= RUN_BYTES).then_some(round));
                dirty[index] = 0;
                disks.update(0, log(index as u64), 0, false);
            }
        }
        assert!(starts.len() > 150 && starts.windows(2).all(|it| it[1] - it[0] >= 3), "{starts:?}");
    }

    #[test]
    fn a_due_log_waits_at_most_half_a_second_for_further_appends() {
        let (mut disks, mut timers) = (WriteBack::new(1, MAX), Vec::new());
        (0..3).for_each(|index| disks.update(0, log(index), RUN_BYTES, false));
        (0..2).for_each(|_| disks.start_due(Instant::ZERO, None, |at| timers.push(at), |_| true));
        assert_eq!(timers, [Instant::ZERO + Duration::from_millis(500)]);
        assert_eq!(started(&mut disks, timers[0]), [1, 2]);
    }

    #[test]
    fn an_overdue_log_does_not_wait_for_further_appends() {
        let mut disks = WriteBack::new(1, MAX);
        (0..3).for_each(|index| disks.update(0, log(index), OVERDUE_BYTES - 1, false));
        assert!(!disks.is_busy(0, Instant::ZERO));
        assert_eq!(started(&mut disks, Instant::ZERO), [0]);
        disks.update(0, log(2), OVERDUE_BYTES, false);
        assert_eq!(started(&mut disks, Instant::ZERO), [1, 2]);
        assert_eq!([0, 1].map(|it| disks.is_busy(0, Instant::ZERO + BUSY_FOR * it)), [true, false]);
    }

    #[test]
    fn dirty_bytes_stay_below_half_a_second_of_appends_with_few_requests() {
        for (logs, bytes_per_s) in [(12, 25_000_000), (600, 25_000_000), (12, 400_000_000)] {
            let (mut disks, mut dirty) = (WriteBack::new(1, 2 << 30), vec![0; logs]);
            let (mut requests, mut dirty_sum) = (0, 0);
            // Ten seconds, in which a write-back takes no time.
            for tick in 0..1000 {
                let now = Instant::ZERO + Duration::from_millis(10 * tick);
                for index in 0..logs {
                    dirty[index] += bytes_per_s / 100 / logs as u64;
                    disks.update(0, log(index as u64), dirty[index], false);
                    for index in started(&mut disks, now) {
                        assert!(dirty[index] >= RUN_BYTES_MIN);
                        (dirty[index], requests) = (0, requests + 1);
                        disks.update(0, log(index as u64), 0, false);
                    }
                }
                dirty_sum += dirty.iter().sum::<u64>();
            }
            assert!(dirty_sum / 1000 < bytes_per_s / 2, "{logs} logs: {}", dirty_sum / 1000);
            assert!(requests <= 10 * (2 * logs as u64 + bytes_per_s / RUN_BYTES), "{requests}");
        }
    }
}
