//! Makes the appends of a shard's logs durable under `flush.messages=1` (decision 0076).
//!
//! While few logs of a log directory wait at a time, each syncs its own segment. With more, their
//! small writes are copied into the shard's journal in *rounds*: one write and one sync for all the
//! logs that began to wait during the previous round. Their segments are synced in the background,
//! before the journal's space is reused. Whatever the journal cannot take is synced directly.

use std::collections::VecDeque;

use base::{Duration, Instant, Random, Set, Token};
use commitlog::{Journal, JournalStep, MarkerId, PendingEntry, SyncNeed};
use io_api::{FileEffect, IoErrorKind, IoResult, IoSample, Tunable, Tuning};
use shard_messages::DiskSpace;

use super::log_set::LogSet;
use super::managed_log::ManagedLog;
use crate::context::Context;
use crate::files::{FileStep, ReplicaStep};
use crate::setup::Setup;

/// The journal is used once this number of logs wait at the same time.
pub const JOURNALED_LOGS_MIN: Tunable = Tunable::new("journaled logs", 1, 4);
/// A choice for or against the journal holds for this time.
const CHOICE_PERIOD: Duration = Duration::from_secs(1);
/// The shards divide this space for journals in each log directory.
const DIRECTORY_JOURNAL_BYTES: u64 = 1 << 30;
/// The limit for one journal.
pub const JOURNAL_BYTES_MAX: Tunable = Tunable::new("journal", 8 << 10, 128 << 20);
/// Logs that sync their segments at a time for an acknowledgement, and again for the journal.
const SYNCING_LOGS_MAX: Tunable = Tunable::new("syncing logs", 1, 16);
/// The used parts of a journal at which its logs are synced one at a time, and many at a time.
const BACKGROUND_PERCENT: u64 = 50;
const URGENT_PERCENT: u64 = 80;
/// The least time between rounds while the CPUs are saturated. Each round causes thread switches
/// and acknowledgements, which then delay the records more than waiting for a larger round does.
const SATURATED_ROUND_INTERVAL: Duration = Duration::from_millis(5);
/// Followers then wait until this long after the start of a round, to confirm records only once.
const SATURATED_CONFIRMATION_WAIT: Duration = Duration::from_millis(25);

/// The group commit of one shard, by log directory.
#[derive(Debug)]
pub(super) struct GroupCommit {
    directories: Vec<DirectoryCommit>,
    /// Whether any log has ever needed it.
    is_used: bool,
    is_cpu_saturated: bool,
}

#[derive(Debug)]
struct DirectoryCommit {
    index: u16,
    journal: Journal,
    /// The logs that wait for the next round, and for a sync of their own. Each is in one queue.
    for_round: VecDeque<Token>,
    for_sync: VecDeque<Token>,
    queued: Set<Token>,
    round: Vec<(Token, PendingEntry)>,
    syncing: Vec<Token>,
    /// The oldest entries of the logs, by journal position. Some are no longer needed.
    needed: VecDeque<(u64, Token)>,
    /// Those that precede `needed`, and whose logs are being synced.
    releasing: Vec<(u64, Token)>,
    crowded_until: Instant,
    round_started_at: Option<Instant>,
    /// The rest of a full block follows at once, so that the interval limits no throughput.
    was_block_full: bool,
    /// When the round starts for which logs are waiting, if it is postponed.
    postponed_until: Option<Instant>,
    /// The journal is not used until this time, because the disk has refused a write.
    refused_until: Instant,
    has_failed: bool,
    random: Random,
    tuning: Tuning,
}

impl GroupCommit {
    pub(super) fn new(setup: &Setup, mut random: Random) -> Self {
        let share = DIRECTORY_JOURNAL_BYTES / u64::from(setup.data_shards);
        let capacity = share.min(JOURNAL_BYTES_MAX.get(setup.tuning).into());
        let directories =
            (0..).zip(setup.log_directories.iter()).map(|(index, it)| DirectoryCommit {
                index,
                journal: Journal::new(&it.path, setup.shard, capacity),
                for_round: VecDeque::new(),
                for_sync: VecDeque::new(),
                queued: Set::default(),
                round: Vec::new(),
                syncing: Vec::new(),
                needed: VecDeque::new(),
                releasing: Vec::new(),
                crowded_until: Instant::ZERO,
                round_started_at: None,
                was_block_full: false,
                postponed_until: None,
                refused_until: Instant::ZERO,
                has_failed: false,
                // Marker ids must differ between shards.
                random: Random::new(random.next_u64().wrapping_add(setup.shard.0.into())),
                tuning: setup.tuning,
            });
        Self { directories: directories.collect(), is_used: false, is_cpu_saturated: false }
    }

    /// Starts the rounds and syncs that are due, at the end of a turn.
    #[inline]
    pub(super) fn advance(&mut self, cx: &mut Context<'_>, logs: &mut LogSet) {
        while let Some(token) = logs.next_unsynced() {
            self.is_used = true;
            if let Some(log) = logs.get(token) {
                self.directories[usize::from(log.directory())].enqueue(token, log.sync_need());
            }
        }
        if self.is_used {
            let online = self.directories.iter_mut().filter(|it| !it.has_failed);
            online.for_each(|directory| directory.advance(cx, logs, self.is_cpu_saturated));
        }
    }

    pub(super) fn on_sample(&mut self, sample: &IoSample) {
        self.is_cpu_saturated = sample.is_cpu_saturated;
    }

    #[inline]
    pub(super) fn next_timer(&self) -> Option<Instant> {
        if !self.is_used {
            return None;
        }
        self.directories.iter().filter_map(|it| it.postponed_until).min()
    }

    /// See [`crate::replicas::StreamedLogs::confirmation_deadline`]. It ends if rounds stall.
    #[inline]
    pub(super) fn confirmation_deadline(&self) -> Option<Instant> {
        if !self.is_cpu_saturated {
            return None;
        }
        let started_at = self.directories.iter().filter_map(|it| it.round_started_at).max();
        started_at.map(|at| at + SATURATED_CONFIRMATION_WAIT)
    }

    /// Takes the outcome of a journal's effect. An error must fail the log directory.
    pub(super) fn on_file(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        (directory, step): (u16, JournalStep),
        result: IoResult<()>,
    ) -> IoResult<()> {
        let directory = &mut self.directories[usize::from(directory)];
        match directory.journal.on_done(step, result) {
            _ if directory.has_failed => {}
            Ok(None) => directory.end_round(cx, logs, true),
            Ok(next) => directory.submit(cx, next),
            Err(cause) if cause.kind == IoErrorKind::NoSpace => {
                tracing::warn!(%cause, "the journal has no space, so each log is synced by itself");
                directory.refused_until = cx.now.mono + CHOICE_PERIOD;
                directory.end_round(cx, logs, false);
            }
            Err(cause) => return Err(cause),
        }
        Ok(())
    }

    /// Leaves the journal as it is, for the next start.
    pub(super) fn fail_directory(&mut self, directory: u16) {
        if let Some(directory) = self.directories.get_mut(usize::from(directory)) {
            (directory.has_failed, directory.postponed_until) = (true, None);
        }
    }
}

impl DirectoryCommit {
    fn enqueue(&mut self, token: Token, need: Option<SyncNeed>) {
        match need.filter(|_| self.queued.insert(token)) {
            Some(SyncNeed::Entry) => self.for_round.push_back(token),
            Some(SyncNeed::Segment) => self.for_sync.push_back(token),
            None => {}
        }
    }

    #[inline(never)]
    fn advance(&mut self, cx: &mut Context<'_>, logs: &mut LogSet, is_cpu_saturated: bool) {
        let (now, index) = (cx.now.mono, self.index);
        self.postponed_until = None;
        let has_space = self.refused_until <= now && !logs.space(index).is_full();
        self.release_space(cx, logs, has_space);
        if self.queued.is_empty() {
            return;
        }
        self.syncing.retain(|it| log_in(logs, index, *it).is_some_and(|log| log.is_syncing()));
        if self.is_crowded() {
            self.crowded_until = now + CHOICE_PERIOD;
        }
        let uses_journal = has_space && now < self.crowded_until;
        if !uses_journal {
            self.for_sync.append(&mut self.for_round);
        } else if !self.journal.is_busy() && !self.for_round.is_empty() {
            let due_at = self.round_started_at.map(|at| at + SATURATED_ROUND_INTERVAL);
            self.postponed_until =
                due_at.filter(|at| is_cpu_saturated && !self.was_block_full && now < *at);
            if self.postponed_until.is_none() {
                self.start_round(cx, logs);
            }
        }
        while self.syncing.len() < SYNCING_LOGS_MAX.count(self.tuning)
            && let Some(token) = self.for_sync.pop_front()
        {
            self.queued.remove(&token);
            if self.need_of(logs, token).is_some() {
                logs.run(cx, token, |log, _, effects, _| {
                    log.sync_segment(effects);
                    if uses_journal {
                        log.join_journal(MarkerId(self.random.next_u64()), effects);
                    }
                });
                self.syncing.extend((!self.syncing.contains(&token)).then_some(token));
            }
        }
    }

    fn is_crowded(&self) -> bool {
        let served = self.syncing.iter().chain(self.round.iter().map(|(token, _)| token));
        let missing = JOURNALED_LOGS_MIN.count(self.tuning).saturating_sub(self.queued.len());
        served.filter(|token| !self.queued.contains(token)).take(missing).count() == missing
    }

    fn start_round(&mut self, cx: &mut Context<'_>, logs: &mut LogSet) {
        self.journal.set_may_grow(logs.space(self.index) == DiskSpace::Available);
        while let Some(token) = self.for_round.pop_front() {
            match self.need_of(logs, token) {
                Some(SyncNeed::Entry)
                    if let Some(entry) = logs[token].add_to_journal(&mut self.journal) =>
                {
                    self.needed.extend(entry.is_oldest().then_some((self.journal.head(), token)));
                    self.round.push((token, entry));
                    self.queued.remove(&token);
                }
                // The block is full. If the next has no room either, the whole journal is.
                Some(SyncNeed::Entry) if !self.round.is_empty() => {
                    self.for_round.push_front(token);
                    break;
                }
                Some(_) => self.for_sync.push_back(token),
                None => _ = self.queued.remove(&token),
            }
        }
        self.round_started_at = Some(cx.now.mono);
        self.was_block_full = !self.for_round.is_empty();
        let write = self.journal.write();
        self.submit(cx, write);
    }

    fn end_round(&mut self, cx: &mut Context<'_>, logs: &mut LogSet, is_durable: bool) {
        let mut round = std::mem::take(&mut self.round);
        for (token, entry) in round.drain(..) {
            if is_durable && logs.get(token).is_some() {
                logs.run(cx, token, |log, _, effects, events| {
                    log.on_journaled(entry, effects, events);
                });
            }
            self.enqueue(token, self.need_of(logs, token));
        }
        self.round = round;
    }

    /// Syncs the logs with the oldest entries. A full disk gets all of the journal's space back.
    fn release_space(&mut self, cx: &mut Context<'_>, logs: &mut LogSet, has_space: bool) {
        let index = self.index;
        let is_needed = |logs: &LogSet, (position, token): (u64, Token)| {
            let oldest = log_in(logs, index, token).and_then(|log| log.oldest_journal_entry());
            oldest.is_some_and(|oldest| oldest <= position)
        };
        self.releasing.retain(|entry| is_needed(logs, *entry));
        while let Some(&(position, token)) = self.needed.front() {
            if is_needed(logs, (position, token)) {
                let percent =
                    if has_space { self.journal.percent_used_since(position) } else { 100 };
                let logs_max = match percent {
                    ..BACKGROUND_PERCENT => 0,
                    BACKGROUND_PERCENT..URGENT_PERCENT => 1,
                    _ => SYNCING_LOGS_MAX.count(self.tuning),
                };
                if self.releasing.len() >= logs_max {
                    break;
                }
                logs.run(cx, token, |log, _, effects, _| log.sync_segment(effects));
                self.releasing.push((position, token));
            }
            self.needed.pop_front();
        }
        let oldest = self.releasing.first().or(self.needed.front());
        self.journal.release_before(oldest.map_or(self.journal.head(), |(position, _)| *position));
        if !has_space {
            let removal = self.journal.remove();
            self.submit(cx, removal);
        }
    }

    fn need_of(&self, logs: &LogSet, token: Token) -> Option<SyncNeed> {
        log_in(logs, self.index, token)?.sync_need()
    }

    fn submit(&self, cx: &mut Context<'_>, effect: Option<FileEffect<JournalStep>>) {
        if let Some(effect) = effect {
            let name = |step| FileStep::Replica(ReplicaStep::Journal(self.index, step));
            cx.files.file(cx.effects, effect, name);
        }
    }
}

/// `None` if the log was deleted, or has moved to another log directory or shard.
fn log_in(logs: &LogSet, directory: u16, token: Token) -> Option<&ManagedLog> {
    logs.get(token).filter(|log| log.directory() == directory)
}

#[cfg(test)]
mod tests;
