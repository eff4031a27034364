//! Periodic expiry of segments, preallocated space, producer state and caches.
//! A scan covers a few logs per turn.

use base::{Duration, Instant, SharedMemory, SortedSet, Token};
use io_api::Tunable;

use super::log_set::LogSet;
use super::producer_expiry::ProducerExpiry;
use super::scheduler::FileWorkPacer;
use crate::context::Context;
use crate::setup::Setup;

const LOGS_PER_TURN: Tunable = Tunable::new("logs checked for retention", 1, 128);
/// A shard's logs in one directory that read the timestamps of their segments at a time, as all do
/// after a start. Thousands at once would queue their opens ahead of those that appends wait for.
const LOADING_MAX: Tunable = Tunable::new("logs loading timestamps", 1, 8);
const LOADING_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long a log keeps its preallocated space without a write, unless its directory is full.
const PREALLOCATION_IDLE_MAX: Duration = Duration::from_secs(10);

/// The pauses before the scans that finish what a check has begun, in seconds.
const FOLLOW_UP_PAUSES: [u64; 5] = [1, 2, 4, 8, 16];

/// The positions of the running scans.
#[derive(Debug)]
pub(super) struct Retention {
    segments: Option<usize>,
    pub(super) producers: ProducerExpiry,
    caches: Option<usize>,
    /// The logs that lack timestamps leave the scan, so that a slow disk does not stop it.
    loads: FileWorkPacer<()>,
    /// Those that wait in `loads`, and those that run there.
    waiting: SortedSet<Token>,
    loading: SortedSet<Token>,
    poll_at: Option<Instant>,
    /// Whether the running scan has left expired segments for a later one.
    is_unfinished: bool,
    follow_ups: usize,
    follow_up_at: Option<Instant>,
}

impl Retention {
    pub(super) fn new(setup: &Setup) -> Self {
        let slots = setup.shared.logs.file_work_limits(|it| &it.timestamp_loads);
        Self {
            segments: None,
            producers: ProducerExpiry::new(setup),
            caches: None,
            loads: FileWorkPacer::new(LOADING_MAX.count(setup.tuning), slots),
            waiting: SortedSet::new(),
            loading: SortedSet::new(),
            poll_at: None,
            is_unfinished: false,
            follow_ups: 0,
            follow_up_at: None,
        }
    }

    /// Starts a scan for expired segments, unless one is running.
    pub(super) fn expire_segments(&mut self) {
        self.segments.get_or_insert(0);
        (self.follow_ups, self.follow_up_at) = (0, None);
    }

    #[inline]
    pub(super) fn next_timer(&self) -> Option<Instant> {
        Instant::earliest([self.poll_at, self.follow_up_at, self.producers.next_timer()])
    }

    /// Starts a scan for unused caches, if over half of the node's `memory` for them is lent.
    pub(super) fn release_caches(&mut self, memory: &SharedMemory) {
        if memory.used() > memory.limit() / 2 {
            self.caches.get_or_insert(0);
        }
    }

    pub(super) fn is_scanning(&self) -> bool {
        self.segments.is_some() || self.producers.is_scanning() || self.caches.is_some()
    }

    pub(super) fn advance(&mut self, cx: &mut Context<'_>, logs: &mut LogSet) {
        if self.follow_up_at.take_if(|at| *at <= cx.now.mono).is_some() {
            self.segments = Some(0);
        }
        if let Some(from) = self.segments {
            let count = LOGS_PER_TURN.count(cx.setup.tuning);
            self.segments = logs.scan(from, count, |logs, token| self.visit(cx, logs, token));
        }
        if !self.loads.is_empty() {
            self.advance_loads(cx, logs);
        }
        if self.segments.is_none()
            && std::mem::take(&mut self.is_unfinished)
            && self.follow_up_at.is_none()
        {
            let pause = FOLLOW_UP_PAUSES.get(self.follow_ups).copied();
            self.follow_up_at = pause.map(|it| cx.now.mono + Duration::from_secs(it));
            self.follow_ups += 1;
        }
        self.producers.advance(cx, logs);
        if let Some(from) = self.caches {
            let count = LOGS_PER_TURN.count(cx.setup.tuning);
            self.caches = logs.scan(from, count, |logs, token| logs[token].release_unused_caches());
        }
    }

    fn visit(&mut self, cx: &mut Context<'_>, logs: &mut LogSet, token: Token) {
        if !logs[token].lacks_timestamps() {
            self.is_unfinished |= Self::check(cx, logs, token);
        } else if !self.loading.contains(&token) && self.waiting.insert(token) {
            self.loads.push(logs[token].directory(), token, ());
        }
    }

    /// Checks the logs whose timestamps have arrived, and lets the next ones read theirs.
    fn advance_loads(&mut self, cx: &mut Context<'_>, logs: &mut LogSet) {
        self.loading.retain(|&token| {
            let is_current = logs.is_current(token);
            let is_loading =
                is_current && logs[token].is_searching() && logs[token].lacks_timestamps();
            self.is_unfinished |= is_current && !is_loading && Self::check(cx, logs, token);
            is_loading
        });
        self.loads.retain_running(|token| self.loading.contains(&token));
        while let Some((token, ())) = self.loads.pop() {
            self.waiting.remove(&token);
            if logs.is_current(token) {
                self.loading.insert(token);
                Self::check(cx, logs, token);
            }
        }
        self.poll_at = (!self.loads.is_empty()).then(|| cx.now.mono + LOADING_POLL_INTERVAL);
    }

    /// Returns whether the log should be checked again soon.
    fn check(cx: &mut Context<'_>, logs: &mut LogSet, token: Token) -> bool {
        logs[token].guard_expiry(cx.expiry_guard());
        let up_to = logs[token].high_watermark();
        let is_full = logs.space(logs[token].directory()).is_full();
        let idle_for = if is_full { Duration::ZERO } else { PREALLOCATION_IDLE_MAX };
        let is_unfinished = logs.run(cx, token, |log, now, effects, events| {
            log.release_preallocated(now, idle_for, effects);
            log.release_old_files();
            log.apply_retention(now, up_to, effects, events)
        });
        logs.schedule_flush(token);
        is_unfinished
    }
}

#[cfg(test)]
mod tests {
    use base::Offset;
    use commitlog::ReadRequest;
    use io_api::FileOutcome;

    use super::*;
    use crate::logs::testing::{TestLogs, config};

    #[test]
    fn one_check_deletes_a_segment_that_it_has_to_roll_first() {
        let mut test = TestLogs::new();
        let mut retention = Retention::new(test.shard.cx().setup);
        let token = test.open(0, config(&[("retention.bytes", "0")]));
        test.commit(token);
        retention.expire_segments();
        for (start, has_follow_up) in [(0, true), (1, false)] {
            let mut cx = test.shard.cx();
            cx.now.mono = retention.next_timer().unwrap_or(cx.now.mono);
            retention.advance(&mut cx, test.manager.logs_mut());
            test.settle();
            assert_eq!(test.manager.logs()[token].log_start_offset(), Offset(start));
            assert_eq!(retention.next_timer().is_some(), has_follow_up);
        }
    }

    #[test]
    fn unread_logs_return_their_caches_once_the_memory_is_scarce() {
        let mut test = TestLogs::new();
        let mut retention = Retention::new(test.shard.cx().setup);
        let memory = test.shard.cx().setup.shared.logs.caches.clone();
        let token = test.open(0, config(&[]));
        for offset in (0..200).map(Offset) {
            // A reader that waits at the end has the next batch cached.
            let request = ReadRequest { offset, up_to: offset, bytes_max: 1, at_least_one: true };
            test.manager.logs_mut()[token].read(request, &mut Vec::new()).unwrap();
            test.commit(token);
        }
        let used = memory.used();
        assert!(used > 0);
        for (limit, expected) in [(2 * used, used), (used, 0)] {
            memory.set_limit(limit);
            retention.release_caches(&memory);
            retention.advance(&mut test.shard.cx(), test.manager.logs_mut());
            assert_eq!(memory.used(), expected);
        }
    }

    #[test]
    fn a_few_logs_of_a_directory_read_their_timestamps_at_a_time_and_delay_no_other() {
        let mut test = TestLogs::new();
        let mut retention = Retention::new(test.shard.cx().setup);
        let mut config = config(&[("retention.ms", "1")]);
        config.log.segment_bytes = 100;
        let reopened = Vec::from_iter((0..10).map(|it| test.reopen_with_two_segments(it, &config)));
        let new = test.open(10, config);
        (0..2).for_each(|_| test.commit(new));
        test.shard.now.wall_ms += 1 << 40;
        // The disk is stalled during several checks.
        for _ in 0..3 {
            retention.expire_segments();
            retention.advance(&mut test.shard.cx(), test.manager.logs_mut());
            test.shard.now.mono = test.shard.now.mono + Duration::from_secs(60);
        }
        assert_eq!(test.manager.logs()[new].log_start_offset(), Offset(1));
        let completions = test.shard.perform_io();
        let reads = completions.iter().filter(|it| matches!(it.1, FileOutcome::Read(_)));
        assert_eq!(reads.count(), LOADING_MAX.default_count());
        for (step, outcome) in completions {
            test.manager.on_file(&mut test.shard.cx(), step, outcome);
        }
        while let Some(at) = retention.poll_at {
            test.shard.now.mono = at;
            retention.advance(&mut test.shard.cx(), test.manager.logs_mut());
            test.settle();
        }
        assert!(reopened.iter().all(|it| test.manager.logs()[*it].log_start_offset() >= Offset(1)));
    }

    #[test]
    fn a_scan_is_spread_over_turns_and_reaches_every_log() {
        const LOGS: usize = 2 * LOGS_PER_TURN.default_count() + 1;
        let (mut test, config) = (TestLogs::new(), config(&[("retention.bytes", "0")]));
        for index in 0..LOGS {
            let token = test.open(index as i32, config.clone());
            test.commit(token);
        }
        let mut retention = Retention::new(test.shard.cx().setup);
        // The first scan rolls the active segment, the second deletes it.
        for scan in 1..=2 {
            retention.expire_segments();
            let mut turns = 0;
            while retention.is_scanning() {
                turns += 1;
                retention.expire_segments();
                retention.advance(&mut test.shard.cx(), test.manager.logs_mut());
                test.settle();
            }
            assert_eq!(turns, 3, "scan {scan}");
        }
        let starts = test.manager.logs().iter().map(|(_, log)| log.log_start_offset());
        assert_eq!(starts.collect::<Vec<_>>(), [Offset(1); LOGS]);
    }
}
