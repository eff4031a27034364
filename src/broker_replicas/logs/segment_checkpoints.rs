//! Chooses the logs that write a segment checkpoint, and when (decision 0089).
//!
//! In each interval a log directory has a number of checkpoints that grows with its write rate.
//! They go to the logs with the most unverified bytes on any shard, and the directory's budget
//! spreads them evenly.

use std::cmp::Reverse;
use std::collections::VecDeque;

use base::{Instant, Token, millis};
use io_api::{Tunable, Tuning, WorkClass};

use super::log_set::LogSet;
use super::scheduler::{CHECKPOINT_BYTES, checkpoints_per_interval};
use super::table::LogTable;
use crate::context::Context;
use crate::setup::Setup;

/// Fewer unverified bytes take no longer to validate than a checkpoint takes to load.
const CHECKPOINTED_BYTES_MIN: Tunable = Tunable::new("checkpointed bytes", 1, 64 << 10);
/// That minimum is needed again for this many producers, whose state fills about a page.
const PRODUCERS_PER_PAGE: u64 = 32;
/// The intervals that a log with the minimum waits. With more bytes it waits proportionally less.
const INTERVALS_MAX: u64 = 64;
const INTERVALS_MIN: u64 = 2;
const LOGS_PER_TURN: Tunable = Tunable::new("logs checked for checkpoints", 1, 512);

/// One shard's part of the schedule.
#[derive(Debug)]
pub(super) struct SegmentCheckpoints {
    /// The position of the running scan.
    scan: Option<usize>,
    /// The scans that have found a log with unverified bytes since its last checkpoint.
    waits: LogTable<u64>,
    directories: Vec<Directory>,
    next_at: Option<Instant>,
}

#[derive(Debug, Default)]
struct Directory {
    /// The logs that the running scan has found to be due, with their unverified bytes.
    due: Vec<(Reverse<u32>, Token)>,
    planned: VecDeque<Token>,
    /// The turn that is reserved for the first planned log.
    turn_at: Option<Instant>,
    running: Option<Token>,
}

impl SegmentCheckpoints {
    pub(super) fn new(setup: &Setup) -> Self {
        let directories = setup.shared.logs.disks.iter().map(|_| Directory::default()).collect();
        Self { scan: None, waits: LogTable::default(), directories, next_at: None }
    }

    /// Starts the scan of an interval, unless one is running.
    pub(super) fn plan(&mut self, now: Instant) {
        self.scan.get_or_insert(0);
        self.next_at = Some(now);
    }

    #[inline]
    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.next_at
    }

    pub(super) fn advance(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        is_moving: impl Fn(Token) -> bool,
    ) {
        let (now, setup) = (cx.now.mono, cx.setup);
        if self.next_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        if let Some(from) = self.scan {
            self.scan = logs.scan(from, LOGS_PER_TURN.count(setup.tuning), |logs, token| {
                self.visit(setup.tuning, logs, token, is_moving(token));
            });
            if self.scan.is_some() {
                self.next_at = Some(now);
                return;
            }
            for (index, directory) in (0..).zip(&mut self.directories) {
                directory.plan(setup, now, index, logs.scheduler.write_rate(index));
            }
        }
        for (index, directory) in (0..).zip(&mut self.directories) {
            // A slow disk gets fewer checkpoints, because the turns pass while one runs.
            directory.running.take_if(|it| logs.get(*it).is_none_or(|log| !log.is_checkpointing()));
            if directory.turn_at.take_if(|at| *at <= now).is_some()
                && directory.running.is_none()
                && logs.scheduler.election_pause.directory_at(now) != Some(index)
                && let Some(token) = directory.planned.pop_front()
                && logs.is_current(token)
                && !is_moving(token)
            {
                let committed = logs[token].high_watermark();
                logs.run(cx, token, |log, _, effects, _| log.write_checkpoint(committed, effects));
                directory.running = Some(token);
                self.waits.remove(token);
            }
            if directory.turn_at.is_none() && !directory.planned.is_empty() {
                let account = setup.shared.logs.account(index, WorkClass::Checkpoints);
                directory.turn_at = Some(now + account.charge(now, CHECKPOINT_BYTES));
            }
            self.next_at = Instant::earliest([self.next_at, directory.turn_at]);
        }
    }

    fn visit(&mut self, tuning: Tuning, logs: &LogSet, token: Token, is_moving: bool) {
        let log = &logs[token];
        let bytes @ 1.. = log.unverified_bytes() else { return };
        let directory = &mut self.directories[usize::from(log.directory())];
        let waits = self.waits.get_or_default(token);
        *waits += 1;
        if is_due(tuning, bytes, log.producer_count(), *waits)
            && log.can_write_checkpoint()
            && !is_moving
        {
            directory.due.push((Reverse(bytes), token));
        }
    }
}

impl Directory {
    /// Plans those of the due logs that are among the largest of all shards.
    fn plan(&mut self, setup: &Setup, now: Instant, index: u16, write_rate: u64) {
        let interval = millis(setup.config.simple.corelane_segment_checkpoint_interval_ms);
        let count = checkpoints_per_interval(write_rate, &setup.config) as usize;
        let mut due = std::mem::take(&mut self.due);
        due.sort_unstable();
        due.truncate(count);
        let demand = (due.iter().map(|(bytes, _)| bytes.0).collect(), 2 * interval);
        let demands = &setup.shared.logs.disks[usize::from(index)].checkpoints;
        let others = demands.with(|it| it.exchange(now, setup.shard, demand));
        let larger = |bytes: u32| -> usize {
            others.iter().map(|demand| demand.partition_point(|other| *other > bytes)).sum()
        };
        let ranked = due.into_iter().enumerate();
        let chosen = ranked.take_while(|(rank, (bytes, _))| rank + larger(bytes.0) < count);
        self.planned = chosen.map(|(_, (_, token))| token).collect();
    }
}

/// Whether a checkpoint is worth its cost, after the log has waited for this many intervals.
fn is_due(tuning: Tuning, unverified_bytes: u32, producers: usize, intervals: u64) -> bool {
    let pages = 1 + producers as u64 / PRODUCERS_PER_PAGE;
    let bytes_min = pages * u64::from(CHECKPOINTED_BYTES_MIN.get(tuning));
    intervals >= INTERVALS_MIN
        && u64::from(unverified_bytes) * intervals.min(INTERVALS_MAX) >= bytes_min * INTERVALS_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_with_fewer_bytes_or_more_producers_waits_longer() {
        for (kib, producers, expected) in [
            (63, 0, None),
            (64, 31, Some(64)),
            (1_024, 1, Some(4)),
            (900_000, 1, Some(2)),
            (1_024, 32, Some(8)),
            (700_000, 400_000, None),
        ] {
            let first = (1..200).find(|it| is_due(Tuning::DEFAULT, kib << 10, producers, *it));
            assert_eq!(first, expected, "{kib} KiB of {producers} producers");
        }
    }
}
