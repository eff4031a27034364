//! The logs of a shard that have dirty records, and the order in which they are compacted.

use base::{Instant, Now, SortedMap, Token, millis};
use commitlog::Cleanable;
use telemetry::{CompactionBacklog, DiskWork};

use crate::logs::log_set::LogSet;
use crate::logs::managed_log::ManagedLog;
use crate::topics::is_internal;

/// What the latest scan has found.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    logs: SortedMap<Token, Entry>,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    /// `None` if nothing can be compacted now.
    dirty: Option<Cleanable>,
    /// `None` unless it is due.
    turn: Option<Turn>,
    /// See [`commitlog::Log::compaction_deadline_ms`].
    deadline_ms: Option<i64>,
    is_uncleanable: bool,
    is_coordinator: bool,
}

#[derive(Clone, Copy, Debug)]
struct Turn {
    due_since: Instant,
    /// Each attempt moves a log to the end of the queue.
    queued_at: Instant,
    /// Whether it waits for the end of the backoff.
    has_failed: bool,
}

impl Backlog {
    /// A log that was due before keeps its place.
    pub(super) fn update(
        &mut self,
        now: Instant,
        token: Token,
        log: &ManagedLog,
        dirty: Option<Cleanable>,
    ) {
        let (deadline_ms, is_uncleanable) = (log.compaction_deadline_ms(), log.is_uncleanable());
        if dirty.is_none() && deadline_ms.is_none() && !is_uncleanable {
            return self.remove(token);
        }
        let turn = self.logs.get(&token).and_then(|it| it.turn);
        let turn = turn.unwrap_or(Turn { due_since: now, queued_at: now, has_failed: false });
        let turn = dirty.is_some_and(|it| it.is_due).then_some(turn);
        let is_coordinator = is_internal(&log.partition().topic);
        self.logs.insert(token, Entry { dirty, turn, deadline_ms, is_uncleanable, is_coordinator });
    }

    pub(super) fn remove(&mut self, token: Token) {
        self.logs.remove(&token);
    }

    pub(super) fn retain(&mut self, is_current: impl Fn(Token) -> bool) {
        self.logs.retain(|token, _| is_current(*token));
    }

    pub(super) fn on_started(&mut self, now: Instant, token: Token) {
        if let Some(turn) = self.turn_mut(token) {
            turn.queued_at = now;
        }
    }

    /// The log is not chosen again before [`Self::retry_failed`].
    pub(super) fn on_failed(&mut self, token: Token) {
        if let Some(turn) = self.turn_mut(token) {
            turn.has_failed = true;
        }
    }

    pub(super) fn retry_failed(&mut self) {
        for turn in self.logs.values_mut().filter_map(|it| it.turn.as_mut()) {
            turn.has_failed = false;
        }
    }

    /// The log that has waited longest. Of those that became due together, it is the dirtiest.
    pub(super) fn next(&self, is_free: impl Fn(Token) -> bool) -> Option<Token> {
        self.first(|token, _, _| is_free(token))
    }

    /// Like [`Self::next`], among the coordinators' logs or else among the small ones.
    pub(super) fn next_express(
        &self,
        is_small: impl Fn(&Cleanable) -> bool,
        is_free: impl Fn(Token) -> bool,
    ) -> Option<Token> {
        self.first(|token, entry, _| entry.is_coordinator && is_free(token))
            .or_else(|| self.first(|token, _, dirty| is_small(dirty) && is_free(token)))
    }

    /// Adds the counts of each log directory to `disks`, and returns the maxima.
    pub(super) fn report(
        &self,
        now: Now,
        logs: &LogSet,
        disks: &mut [DiskWork],
    ) -> CompactionBacklog {
        let mut report = CompactionBacklog::default();
        for (token, entry) in self.logs.iter() {
            let Some(log) = logs.get(*token) else { continue };
            let disk = &mut disks[usize::from(log.directory())];
            disk.uncleanable_logs += u64::from(entry.is_uncleanable);
            let delay_ms = entry.deadline_ms.map_or(0, |at| now.wall_ms.saturating_sub(at));
            report.delay = report.delay.max(millis(delay_ms));
            let Some(dirty) = entry.dirty else { continue };
            report.dirty_ratio = report.dirty_ratio.max(dirty.dirty_ratio);
            let Some(turn) = entry.turn else { continue };
            report.wait = report.wait.max(now.mono.since(turn.due_since));
            disk.compactions_due += 1;
            disk.compaction_backlog_bytes += dirty.dirty_bytes;
        }
        report
    }

    fn first(&self, accepts: impl Fn(Token, &Entry, &Cleanable) -> bool) -> Option<Token> {
        let waiting = self.logs.iter().filter_map(|(token, entry)| {
            let (turn, dirty) = (entry.turn?, entry.dirty?);
            let is_accepted = !turn.has_failed && accepts(*token, entry, &dirty);
            is_accepted.then_some((turn.queued_at, dirty.dirty_ratio, *token))
        });
        waiting.min_by(|a, b| a.0.cmp(&b.0).then(b.1.total_cmp(&a.1))).map(|(.., token)| token)
    }

    fn turn_mut(&mut self, token: Token) -> Option<&mut Turn> {
        self.logs.get_mut(&token)?.turn.as_mut()
    }
}
