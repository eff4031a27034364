//! Chooses the logs to compact (`LogCleanerManager`). The log itself splits a compaction into short
//! steps.
//!
//! A shard has two lanes, each for one compaction. The main lane takes the log that has waited
//! longest, and borrows as much of the node's dedupe buffer as its dirty records can need. While it
//! is busy or waits for that memory, the express lane takes the coordinators' logs and small ones,
//! with a small map from the node's reserve. A long compaction therefore delays only large logs.
//!
//! Two rates in its [`CleaningLimits`] throttle the I/O of a running compaction: the configured
//! one, and the budget that the `scheduler` sets for its log directory. A compaction also yields to
//! requests after each `TURN_WORK` of CPU work.

mod backlog;
#[cfg(test)]
mod tests;

use base::{Instant, MemoryWaiter, Now, Random, SharedMemory, SharedRate, Token};
use commitlog::{Cleanable, CleaningLimits};
use config::SimpleSettings;
use io_api::{Tunable, WorkClass};
use telemetry::{CompactionBacklog, DiskWork};

use self::backlog::Backlog;
use super::log_set::LogSet;
use super::managed_log::ManagedLog;
use crate::context::Context;
use crate::setup::Setup;

/// Concurrent compactions in the main lanes of a node, unless `log.cleaner.threads` is higher.
/// Beside its offset map, each holds a read, a write and the indexes of one segment.
const COMPACTIONS_MAX: usize = 16;
/// Concurrent compactions in the express lanes of a node. Each has the smallest map of a main lane.
const EXPRESS_COMPACTIONS_MAX: usize = 4;
/// The largest small log, whose compaction takes a few seconds.
const SMALL_BYTES_MAX: u64 = 256 << 20;
/// Under a rate limit, a small log can also be read in this time.
const SMALL_SECONDS_MAX: f64 = 10.0;
/// Computing a dirty ratio walks the log's segments, so a scan is spread over turns.
const LOGS_PER_TURN: Tunable = Tunable::new("logs scanned by the cleaner", 1, 512);

const MAIN: usize = 0;
const EXPRESS: usize = 1;

/// The log cleaner of one shard.
#[derive(Debug)]
pub(super) struct Cleaner {
    is_enabled: bool,
    limits: Limits,
    rate: SharedRate,
    lanes: [Lane; 2],
    backlog: Backlog,
    /// The slot at which the scan continues.
    scan: Option<usize>,
    /// The completed compactions by log directory.
    completed: Vec<u64>,
    /// Whether a log has begun its first compaction since [`Self::take_needs_checkpoint`].
    needs_checkpoint: bool,
    random: Random,
}

#[derive(Debug)]
struct Lane {
    memory: MemoryWaiter,
    /// The log that it has started. A compaction that is stopped can end without an event.
    started: Option<Token>,
}

/// The settings of the node.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Limits {
    buffer_bytes: usize,
    /// The part of the buffer that one compaction may have, as for a cleaner thread in Kafka.
    map_bytes_max: usize,
    load_factor: f64,
    bytes_per_second: Option<f64>,
}

impl Cleaner {
    pub(super) fn new(setup: &Setup, random: Random) -> Self {
        let (budgets, limits) = (&setup.shared.logs, Limits::of(&setup.config.simple));
        let lane = |memory: &SharedMemory| Lane { memory: memory.waiter(), started: None };
        Self {
            is_enabled: setup.config.simple.log_cleaner_enable,
            limits,
            rate: budgets.cleaner_rate.clone(),
            lanes: [&budgets.cleaner_memory, &budgets.cleaner_reserve].map(lane),
            backlog: Backlog::default(),
            scan: None,
            completed: vec![0; budgets.disks.len()],
            needs_checkpoint: false,
            random,
        }
    }

    /// Takes the current limits. If they have changed, running compactions start again, because
    /// they could take hours under the old ones (`LogCleaner.reconfigure`).
    pub(super) fn reconfigure(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        settings: &SimpleSettings,
    ) {
        let limits = Limits::of(settings);
        let has_changed = std::mem::replace(&mut self.limits, limits) != limits;
        if has_changed {
            // The debt of the aborted compactions is dropped.
            self.rate.set_rate(cx.now.mono, None);
        }
        self.rate.set_rate(cx.now.mono, limits.bytes_per_second);
        self.lanes[MAIN].memory.memory().set_limit(limits.buffer_bytes);
        let reserve_bytes = EXPRESS_COMPACTIONS_MAX * limits.map_bytes_min();
        self.lanes[EXPRESS].memory.memory().set_limit(reserve_bytes);
        for lane in [MAIN, EXPRESS] {
            if has_changed
                && let Some(token) = self.lanes[lane].started.take()
                && logs.get(token).is_some_and(|log| log.is_open() && is_compacting(log))
            {
                logs.run(cx, token, |log, _, effects, _| log.stop_cleaning(effects));
                self.start_scan();
            }
        }
    }

    /// A round has ended, and the next log does not wait for the backoff. This one does if its
    /// compaction has failed.
    pub(super) fn on_cleaned(&mut self, token: Token, directory: u16, has_progressed: bool) {
        self.completed[usize::from(directory)] += u64::from(has_progressed);
        let was_started = self.leave_lane(token);
        if has_progressed {
            self.backlog.remove(token);
        } else if was_started {
            self.backlog.on_failed(token);
        }
        self.start_scan();
    }

    /// `log.cleaner.backoff.ms` has passed.
    pub(super) fn on_backoff_ended(&mut self) {
        self.backlog.retry_failed();
        self.start_scan();
    }

    /// Adds the work in each log directory to `disks`, and returns the rest.
    pub(super) fn report(
        &self,
        now: Now,
        logs: &LogSet,
        disks: &mut [DiskWork],
    ) -> CompactionBacklog {
        disks.iter_mut().zip(&self.completed).for_each(|(disk, count)| disk.compactions = *count);
        for log in self.lanes.iter().filter_map(|lane| lane.running(logs)) {
            disks[usize::from(log.directory())].compactions_running += 1;
        }
        self.backlog.report(now, logs, disks)
    }

    pub(super) fn cancel_scan(&mut self) {
        self.scan = None;
        self.lanes.iter_mut().for_each(|lane| lane.memory.cancel());
    }

    #[inline]
    pub(super) fn next_timer(&self) -> Option<Instant> {
        Instant::earliest(self.lanes.each_ref().map(|lane| lane.memory.retry_at()))
    }

    pub(super) fn take_needs_checkpoint(&mut self) -> bool {
        std::mem::take(&mut self.needs_checkpoint)
    }

    pub(super) fn is_scanning(&self) -> bool {
        self.scan.is_some()
    }

    /// Continues the scan, and fills the free lanes at its end. Moving logs are skipped.
    pub(super) fn advance(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        is_moving: impl Fn(Token) -> bool,
    ) {
        let mut has_scanned = false;
        if let Some(next) = self.scan {
            self.scan = logs.scan(next, LOGS_PER_TURN.count(cx.setup.tuning), |logs, token| {
                self.visit(cx, logs, token, is_moving(token));
            });
            has_scanned = self.scan.is_none();
        }
        if has_scanned {
            self.backlog.retain(|token| logs.is_current(token));
        }
        for lane in [MAIN, EXPRESS] {
            let retry_at = self.lanes[lane].memory.retry_at();
            if has_scanned || retry_at.is_some_and(|at| at <= cx.now.mono) {
                self.fill(cx, logs, lane, &is_moving);
            }
        }
    }

    fn start_scan(&mut self) {
        if self.is_enabled {
            self.scan.get_or_insert(0);
        }
    }

    /// Rolls a log that has reached its deadline, and renews its entry in the backlog.
    fn visit(&mut self, cx: &mut Context<'_>, logs: &mut LogSet, token: Token, is_moving: bool) {
        if !logs[token].config().compacted {
            return self.backlog.remove(token);
        }
        logs[token].guard_expiry(cx.expiry_guard());
        let dirty = logs.run(cx, token, |log, now, effects, _| {
            if is_moving {
                return None;
            }
            log.roll_for_compaction(now, effects);
            let up_to = log.last_stable_offset();
            log.dirty_part(now, up_to, effects)
        });
        // A log stays in the backlog until its compaction has succeeded.
        if !is_compacting(&logs[token]) {
            self.backlog.update(cx.now.mono, token, &logs[token], dirty);
        }
    }

    /// Starts the next compaction in a lane that is free, or waits for its memory.
    fn fill(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        lane: usize,
        is_moving: impl Fn(Token) -> bool,
    ) {
        while self.lanes[lane].running(logs).is_none() {
            let is_free = |token| logs.is_current(token) && !logs[token].is_cleaning();
            let next = match lane {
                MAIN => self.backlog.next(is_free),
                _ => self.backlog.next_express(|dirty| self.limits.is_small(dirty), is_free),
            };
            let Some(token) = next else { break };
            // The log may have changed since the scan.
            logs[token].guard_expiry(cx.expiry_guard());
            let dirty = logs.run(cx, token, |log, now, effects, _| {
                let up_to = log.last_stable_offset();
                log.cleanable(now, up_to, effects)
            });
            match dirty.filter(|_| !is_moving(token)) {
                Some(dirty) => return self.clean(cx, logs, lane, (token, dirty)),
                None => self.backlog.remove(token),
            }
        }
        self.lanes[lane].memory.cancel();
    }

    fn clean(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        lane: usize,
        (token, dirty): (Token, Cleanable),
    ) {
        let Limits { map_bytes_max, load_factor, bytes_per_second, .. } = self.limits;
        let wanted = if lane == MAIN { dirty.map_bytes(load_factor) } else { 0 };
        let bytes = wanted.max(self.limits.map_bytes_min()).min(map_bytes_max);
        let Some(loan) = self.lanes[lane].memory.borrow(cx.now.mono, bytes) else { return };
        let disk = cx.setup.shared.logs.account(logs[token].directory(), WorkClass::Compaction);
        let limits = CleaningLimits {
            disk: Some(disk),
            map_bytes: loan.amount(),
            map_load_factor: load_factor,
            loan: Some(loan),
            rate: bytes_per_second.map(|_| self.rate.clone()),
            hash_seed: self.random.next_u64(),
        };
        self.leave_lane(token);
        self.lanes[lane].started = Some(token);
        self.backlog.on_started(cx.now.mono, token);
        if logs[token].first_dirty_offset().is_none() {
            // The round leaves gaps even if it never finishes. Once the topic is no longer
            // compacted, only this entry of the checkpoint distinguishes them from damage.
            let start = logs[token].local_log_start_offset();
            logs[token].set_first_dirty_offset(Some(start));
            self.needs_checkpoint = true;
        }
        logs.run(cx, token, |log, now, effects, events| {
            let (up_to, high_watermark) = (log.last_stable_offset(), log.high_watermark());
            log.clean(now, up_to, high_watermark, limits, effects, events);
        });
        logs.schedule_flush(token);
    }

    /// Returns whether a lane had started the log.
    fn leave_lane(&mut self, token: Token) -> bool {
        self.lanes.iter_mut().any(|lane| lane.started.take_if(|it| *it == token).is_some())
    }
}

impl Lane {
    fn running<'a>(&self, logs: &'a LogSet) -> Option<&'a ManagedLog> {
        logs.get(self.started?).filter(|log| is_compacting(log))
    }
}

impl Limits {
    fn of(settings: &SimpleSettings) -> Self {
        let buffer_bytes =
            usize::try_from(settings.log_cleaner_dedupe_buffer_size_bytes).unwrap_or(0);
        let threads = usize::try_from(settings.log_cleaner_threads).unwrap_or(0).max(1);
        let rate = settings.log_cleaner_io_max_bytes_per_second;
        Self {
            buffer_bytes,
            map_bytes_max: buffer_bytes / threads,
            load_factor: settings.log_cleaner_io_buffer_load_factor,
            // As in Kafka, a negative rate is no limit.
            bytes_per_second: (0.0..f64::MAX).contains(&rate).then(|| rate.max(1.0)),
        }
    }

    fn map_bytes_min(self) -> usize {
        self.buffer_bytes / COMPACTIONS_MAX
    }

    /// Whether one short round with the smallest map is enough. Each further round would rewrite
    /// the log again.
    fn is_small(self, dirty: &Cleanable) -> bool {
        let readable = self.bytes_per_second.map(|rate| (rate * SMALL_SECONDS_MAX) as u64);
        dirty.bytes <= readable.map_or(SMALL_BYTES_MAX, |bytes| bytes.min(SMALL_BYTES_MAX))
            && dirty.map_bytes(self.load_factor) <= self.map_bytes_min()
    }
}

/// A repair is a round too, but it occupies no lane.
fn is_compacting(log: &ManagedLog) -> bool {
    log.is_cleaning() && !log.is_repairing()
}
