//! Chooses the log to compact (`LogCleanerManager`): one at a time per shard, the dirtiest first.
//! The log itself splits the compaction into short steps.
//!
//! A compaction borrows as much of the node's dedupe buffer as its dirty records can need. Several
//! small logs can be compacted at once, and a large one gets the whole buffer in its turn.

use base::{Instant, MemoryWaiter, Random, SharedRate, Token};
use commitlog::{Cleanable, CleaningLimits};
use config::SimpleSettings;
use io_api::Tunable;
use telemetry::DiskWork;

use super::log_set::LogSet;
use crate::context::Context;
use crate::setup::Setup;

/// Concurrent compactions of a node, unless `log.cleaner.threads` is higher. Beside its offset map,
/// each holds a read, a write and the indexes of one segment.
const COMPACTIONS_MAX: usize = 16;
/// Computing a dirty ratio walks the log's segments, so a scan is spread over turns.
const LOGS_PER_TURN: Tunable = Tunable::new("logs scanned by the cleaner", 1, 512);

/// The log cleaner of one shard.
#[derive(Debug)]
pub(super) struct Cleaner {
    is_enabled: bool,
    limits: Limits,
    memory: MemoryWaiter,
    rate: SharedRate,
    /// The log that waits for `memory`.
    waiting: Option<Token>,
    /// The log that was chosen last.
    latest: Option<Token>,
    /// Whether its compaction was aborted for new limits.
    is_restarting: bool,
    scan: Option<Scan>,
    /// The completed compactions by log directory.
    completed: Vec<u64>,
    random: Random,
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

#[derive(Debug, Default)]
struct Scan {
    next: usize,
    dirtiest: Option<(f64, Token)>,
}

impl Cleaner {
    pub(super) fn new(setup: &Setup, random: Random) -> Self {
        let (budgets, limits) = (&setup.budgets.logs, Limits::of(&setup.config.simple));
        Self {
            is_enabled: setup.config.simple.log_cleaner_enable,
            limits,
            memory: budgets.cleaner_memory.waiter(),
            rate: budgets.cleaner_rate.clone(),
            waiting: None,
            latest: None,
            is_restarting: false,
            scan: None,
            completed: vec![0; budgets.disks.len()],
            random,
        }
    }

    /// Takes the current limits. If they have changed, a running compaction starts again, because
    /// it could take hours under the old ones (`LogCleaner.reconfigure`).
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
        self.memory.memory().set_limit(limits.buffer_bytes);
        if has_changed
            && let Some(token) = self.latest
            && logs.get(token).is_some_and(|log| log.is_open() && log.is_cleaning())
        {
            logs.run(cx, token, |log, _, effects, _| log.stop_cleaning(effects));
            self.is_restarting = true;
            self.start(logs);
        }
    }

    /// A compaction has ended. Unless it has failed, the next one does not wait for the backoff.
    pub(super) fn on_cleaned(&mut self, logs: &LogSet, directory: u16, has_progressed: bool) {
        self.completed[usize::from(directory)] += u64::from(has_progressed);
        if has_progressed || self.is_restarting {
            self.start(logs);
        }
    }

    /// Starts a scan for the dirtiest log, unless a scan or a compaction is running.
    pub(super) fn start(&mut self, logs: &LogSet) {
        let latest = self.latest.and_then(|token| logs.get(token));
        if self.is_enabled && !latest.is_some_and(|log| log.is_cleaning()) {
            self.scan.get_or_insert_default();
        }
    }

    pub(super) fn report(&self, logs: &LogSet, disks: &mut [DiskWork]) {
        disks.iter_mut().zip(&self.completed).for_each(|(disk, count)| disk.compactions = *count);
        if let Some(log) = self.latest.and_then(|token| logs.get(token)) {
            disks[usize::from(log.directory())].compactions_running = log.is_cleaning().into();
        }
    }

    pub(super) fn cancel_scan(&mut self) {
        (self.scan, self.waiting) = (None, None);
        self.memory.cancel();
    }

    #[inline]
    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.memory.retry_at()
    }

    pub(super) fn is_scanning(&self) -> bool {
        self.scan.is_some()
    }

    /// Continues the scan, and starts the compaction at its end. Moving logs are skipped.
    pub(super) fn advance(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        is_moving: impl Fn(Token) -> bool,
    ) {
        if let Some(Scan { next, mut dirtiest }) = self.scan.take() {
            let next = logs.scan(next, LOGS_PER_TURN.count(cx.setup.tuning), |logs, token| {
                if let Some(it) = cleanable(cx, logs, token, &is_moving)
                    && dirtiest.is_none_or(|(highest, _)| it.dirty_ratio > highest)
                {
                    dirtiest = Some((it.dirty_ratio, token));
                }
            });
            self.scan = next.map(|next| Scan { next, dirtiest });
            if next.is_some() {
                return;
            }
            self.waiting = dirtiest.map(|(_, token)| token);
        } else if self.memory.retry_at().is_none_or(|at| cx.now.mono < at) {
            return;
        }
        // The log may have changed since it was chosen.
        let chosen = self.waiting.take().filter(|token| logs.is_current(*token));
        match chosen.and_then(|token| Some((token, cleanable(cx, logs, token, &is_moving)?))) {
            Some((token, cleanable)) => self.clean(cx, logs, token, cleanable),
            None => self.memory.cancel(),
        }
    }

    /// Starts the compaction, or waits for its memory.
    fn clean(&mut self, cx: &mut Context<'_>, logs: &mut LogSet, token: Token, dirty: Cleanable) {
        let Limits { buffer_bytes, map_bytes_max, load_factor, bytes_per_second } = self.limits;
        let needed = dirty.map_bytes(load_factor).max(buffer_bytes / COMPACTIONS_MAX);
        let Some(loan) = self.memory.borrow(cx.now.mono, needed.min(map_bytes_max)) else {
            self.waiting = Some(token);
            return;
        };
        let limits = CleaningLimits {
            map_bytes: loan.amount(),
            map_load_factor: load_factor,
            loan: Some(loan),
            rate: bytes_per_second.map(|_| self.rate.clone()),
            hash_seed: self.random.next_u64(),
        };
        (self.latest, self.is_restarting) = (Some(token), false);
        logs.run(cx, token, |log, now, effects, events| {
            let (up_to, high_watermark) = (log.last_stable_offset(), log.high_watermark());
            log.clean(now, up_to, high_watermark, limits, effects, events);
        });
        logs.schedule_flush(token);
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
}

fn cleanable(
    cx: &mut Context<'_>,
    logs: &mut LogSet,
    token: Token,
    is_moving: impl Fn(Token) -> bool,
) -> Option<Cleanable> {
    if !logs[token].config().compacted || is_moving(token) {
        return None;
    }
    logs[token].guard_expiry(cx.expiry_guard());
    let up_to = logs[token].last_stable_offset();
    logs.run(cx, token, |log, now, effects, _| log.cleanable(now, up_to, effects))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logs::testing::{TestLogs, config};

    fn dirty_log(test: &mut TestLogs, index: i32, policy: &str) -> Token {
        let mut config = config(&[("cleanup.policy", policy)]);
        config.log.segment_bytes = 100;
        let token = test.open(index, config);
        (0..3).for_each(|_| test.commit(token));
        token
    }

    fn cleaner(cx: &mut Context<'_>, logs: &mut LogSet) -> Cleaner {
        let (mut cleaner, setup) = (Cleaner::new(cx.setup, Random::new(1)), cx.setup);
        cleaner.reconfigure(cx, logs, &setup.config.simple);
        cleaner
    }

    #[test]
    fn a_compaction_waits_for_the_nodes_buffer_and_returns_its_part() {
        let mut test = TestLogs::new();
        let token = dirty_log(&mut test, 0, "compact");
        let (cx, logs) = (&mut test.shard.cx(), test.manager.logs_mut());
        let mut cleaner = cleaner(cx, logs);
        let memory = cleaner.memory.memory().clone();
        let mut others = memory.charge(memory.limit());
        cleaner.start(logs);
        cleaner.advance(cx, logs, |_| false);
        assert!(!logs[token].is_cleaning());
        others.resize(memory.limit() - memory.limit() / COMPACTIONS_MAX);
        cx.now.mono = cleaner.next_timer().unwrap();
        cleaner.advance(cx, logs, |_| false);
        assert!(logs[token].is_cleaning() && cleaner.next_timer().is_none());
        assert_eq!(memory.available(), 0);
        logs[token].fail();
        assert_eq!(memory.used(), others.amount());
    }

    #[test]
    fn one_compacted_log_is_cleaned_at_a_time_and_never_a_moving_one() {
        let mut test = TestLogs::new();
        let tokens = [(0, "delete"), (1, "compact"), (2, "compact"), (3, "compact")];
        let tokens = tokens.map(|(index, policy)| dirty_log(&mut test, index, policy));
        let (cx, logs) = (&mut test.shard.cx(), test.manager.logs_mut());
        let mut cleaner = cleaner(cx, logs);
        for _ in 0..2 {
            cleaner.start(logs);
            cleaner.advance(cx, logs, |token| token == tokens[1]);
            assert_eq!(tokens.map(|token| logs[token].is_cleaning()), [false, false, true, false]);
        }
    }
}
