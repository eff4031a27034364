//! The life cycle of a shard's logs (`LogManager`). An I/O error in one log takes its whole log
//! directory offline (`LogDirFailureChannel`).

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use base::{
    Instant, Loan, LogRateLimiter, Map, MemoryWaiter, Offset, Random, SortedSet, Token, Uuid,
};
use commitlog::{
    Case, Cases, CopiedBatches, FoundTimestamp, LogEvent, LogState, RestartPoint, Ticket,
};
use config::SimpleSettings;
use io_api::{FileOutcome, IoError, WorkClass};
use protocol::ErrorCode;
use replication_rules::OutOfRangeAction;
use shard_messages::{ClosedLogs, DiskSpace, LogPosition, LogSize, PartitionKey};
use telemetry::{CompactionBacklog, DiskWork};

use super::cleaner::Cleaner;
use super::config::PartitionConfig;
use super::future_replica::{FutureReplicas, MoveEvent};
use super::group_commit::GroupCommit;
use super::log_set::LogSet;
use super::managed_log::{Extent, ManagedLog};
use super::retention::Retention;
use super::segment_checkpoints::SegmentCheckpoints;
use super::time_slices::{SEARCHES_MAX, Slice, SliceQueue};
use super::truncations::{Deferred, Truncation, Truncations};
use crate::context::Context;
use crate::files::ReplicaStep;
use crate::setup::Setup;

/// A change of a log that concerns the requests to its partition.
#[derive(Clone, Copy, Debug)]
pub enum LogUpdate {
    Opened,
    /// Opening waits for disk space.
    OpenDelayed,
    /// More is written or synced.
    Flushed,
    /// A future replica allows more appends to be acknowledged.
    AckLimitRaised,
    /// The disk is full, and the appends from this offset on were rolled back.
    RolledBack(Offset),
    /// An offset lookup has finished.
    Located(Ticket),
    /// A timestamp search has finished.
    Searched(Ticket, Result<Option<FoundTimestamp>, ErrorCode>),
    Truncated,
    /// Retention has advanced the log start offset.
    StartMoved,
    /// The next segment can be copied to remote storage.
    SegmentPrepared,
    /// Requests wait while a future replica replaces the log.
    Paused,
    Resumed,
    Closing,
    Closed,
    Deleted,
    Offline,
}

/// A change that concerns the rest of the shard. Log directories are given by index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaEvent {
    /// A deleted log was renamed, or a log that delayed checkpoints is no longer loading.
    NameReleased,
    /// The partition's directory belonged to another topic. The log must be created again.
    Stray(PartitionKey),
    /// A log has opened in this log directory.
    Opened(PartitionKey, u16),
    /// The log is offline, in this log directory. It may never have opened.
    Offline(PartitionKey, u16),
    /// The controller must assign the replica to this log directory.
    AssignDirectory(PartitionKey, u16),
    /// A future replica has replaced a log, or a log's first compaction has begun.
    CheckpointDue,
    /// Truncations wait for checkpoints. `ReplicaManager::on_checkpointed` must follow.
    CheckpointNeeded,
    /// A log was compacted. Checkpoints are due soon.
    Cleaned,
    /// The disk had no space for records from the leader.
    FollowerAppendFailed(PartitionKey),
    /// A follower's fetch position may have changed for another reason than an append.
    FollowerChanged(PartitionKey),
    /// A log has due checks or damage, or no longer has.
    NeedsCare(PartitionKey),
    /// The leader has sent records that this follower cannot append.
    CopyRejected(PartitionKey),
    /// Every log has closed or failed to close.
    AllClosed,
    /// A write to this log directory did not fit.
    NoSpace(u16),
    /// A log directory has failed, with the error message.
    DirectoryFailed(u16, String),
}

/// Owns the logs and their background work. After each call, drain `LogManager::next_update`.
#[derive(Debug)]
pub struct LogManager {
    logs: LogSet,
    cleaner: Cleaner,
    checkpoints: SegmentCheckpoints,
    retention: Retention,
    futures: FutureReplicas,
    group_commit: GroupCommit,
    truncations: Truncations,
    /// Logs with timestamp searches that have a batch to decompress, as a queue and as a set.
    searches: SliceQueue<SEARCHES_MAX>,
    searching: SortedSet<Token>,
    /// The memory for the window of the running search, if that is large.
    window: Option<Loan>,
    windows: MemoryWaiter,
    /// Deleted logs that are not renamed yet, with the metadata offset of the deletion.
    deleting: Map<Token, Offset>,
    deletion_order: SortedSet<(Offset, Token)>,
    /// Logs that the shutdown waits for.
    closing: SortedSet<Token>,
    /// A log that has left for another shard, until every shard knows its new owner.
    departing: Option<LogSize>,
    offline_directories: SortedSet<u16>,
    /// Log directories that need recovery at the next start.
    unclean_directories: SortedSet<u16>,
    /// Recovered logs that are not reported yet.
    recovered: u32,
    disk_full_warnings: LogRateLimiter,
    updates: VecDeque<(Token, LogUpdate)>,
    events: Vec<ReplicaEvent>,
}

/// Commands.
impl LogManager {
    pub(crate) fn new(setup: &Setup, random: &Random) -> Self {
        Self {
            logs: LogSet::new(setup),
            cleaner: Cleaner::new(setup, random.fork("cleaning")),
            checkpoints: SegmentCheckpoints::new(setup),
            retention: Retention::new(setup),
            futures: FutureReplicas::new(random.fork("moves")),
            group_commit: GroupCommit::new(setup, random.fork("journal markers")),
            truncations: Truncations::default(),
            searches: SliceQueue::default(),
            searching: SortedSet::new(),
            window: None,
            windows: setup.shared.windows.waiter(),
            deleting: Map::default(),
            deletion_order: SortedSet::new(),
            closing: SortedSet::new(),
            departing: None,
            offline_directories: SortedSet::new(),
            unclean_directories: SortedSet::new(),
            recovered: 0,
            disk_full_warnings: LogRateLimiter::default(),
            updates: VecDeque::new(),
            events: Vec::new(),
        }
    }

    pub(crate) fn logs(&self) -> &LogSet {
        &self.logs
    }

    pub fn logs_mut(&mut self) -> &mut LogSet {
        &mut self.logs
    }

    #[cfg(test)]
    pub(super) fn group_commit(&mut self) -> &mut GroupCommit {
        &mut self.group_commit
    }

    /// The moves between log directories, with the logs that they work on.
    pub(crate) fn moves(&mut self) -> (&mut FutureReplicas, &mut LogSet) {
        (&mut self.futures, &mut self.logs)
    }

    /// Issues the turn's writes, and the syncs that are due.
    #[inline]
    pub(crate) fn flush(&mut self, cx: &mut Context<'_>) {
        self.logs.flush(cx);
        self.group_commit.advance(cx, &mut self.logs);
    }

    /// See [`io_api::Machine::schedule_io`].
    pub fn schedule_io(
        &mut self,
        setup: &Setup,
        now: Instant,
        sample: &io_api::IoSample,
    ) -> &io_api::IoRates {
        self.group_commit.on_sample(sample);
        self.logs.schedule_io(setup, now, sample)
    }

    #[inline]
    pub(crate) fn confirmation_deadline(&self) -> Option<Instant> {
        self.group_commit.confirmation_deadline()
    }

    pub(crate) fn set_config(&mut self, key: PartitionKey, config: &Arc<PartitionConfig>) {
        let Some(token) = self.logs.find(key) else { return };
        for token in [token].into_iter().chain(self.futures.future_of(token)) {
            self.logs.reconfigure(token, Arc::clone(config));
            // A lower `flush.messages` can make a sync due.
            self.logs.schedule_flush(token);
        }
    }

    /// Truncates a follower's log. [`LogUpdate::Truncated`] follows, unless nothing changes.
    pub(crate) fn truncate(
        &mut self,
        cx: &mut Context<'_>,
        token: Token,
        action: OutOfRangeAction,
    ) {
        let (offset, extent) = match action {
            OutOfRangeAction::Continue => return,
            OutOfRangeAction::Truncate(offset) => {
                (self.logs[token].truncation_offset(offset), Extent::Tail)
            }
            OutOfRangeAction::ResetTo(offset) => (offset, Extent::Full),
        };
        let fully = matches!(extent, Extent::Full);
        let (partition, log_end) = (self.logs[token].partition(), self.logs[token].end_offset());
        tracing::info!(%partition, %log_end, %offset, fully, "truncating to the leader's log");
        self.start_truncation(cx, Truncation { token, offset, extent });
    }

    /// Replaces a log's records by those in remote storage. [`LogUpdate::Truncated`] follows.
    pub(crate) fn restart_at(&mut self, cx: &mut Context<'_>, token: Token, point: RestartPoint) {
        let (partition, log_end) = (self.logs[token].partition(), self.logs[token].end_offset());
        let (log_start, offset) = (point.log_start(), point.offset());
        tracing::info!(%partition, %log_end, %log_start, %offset, "skipping remote records");
        let extent = Extent::Restart(Box::new(point));
        self.start_truncation(cx, Truncation { token, offset: log_start, extent });
    }

    /// See [`commitlog::Log::start_repair`]. Returns whether the repair runs.
    pub(crate) fn start_repair(
        &mut self,
        cx: &mut Context<'_>,
        token: Token,
        start: (Offset, Option<&CopiedBatches>),
    ) -> bool {
        let account =
            cx.setup.shared.logs.account(self.logs[token].directory(), WorkClass::Repairs);
        let limits = (cx.setup.shared.repairs.clone(), account);
        self.logs
            .run(cx, token, |log, now, effects, _| log.start_repair(now, start, limits, effects));
        let is_repairing = self.logs[token].is_repairing();
        if is_repairing {
            // A move has a position in the old segment.
            self.futures.restart(cx, &mut self.logs, token);
        }
        is_repairing
    }

    /// Lets a follower fetch, although segments may still be missing.
    pub(crate) fn allow_fetching(&mut self, token: Token) {
        if self.logs[token].allow_fetching() {
            self.events.push(ReplicaEvent::FollowerChanged(self.logs[token].key()));
        }
    }

    fn start_truncation(&mut self, cx: &mut Context<'_>, truncation: Truncation) {
        let Truncation { token, offset, .. } = truncation;
        // A future replica would keep the truncated records.
        self.futures.restart(cx, &mut self.logs, token);
        self.logs.set_loading(token, true);
        if !self.logs[token].start_truncation(offset, &truncation.extent) {
            truncation.run(cx, &mut self.logs);
        } else if self.truncations.defer(Deferred::Start(truncation)) {
            self.events.push(ReplicaEvent::CheckpointNeeded);
        }
    }

    fn on_committed_removed(&mut self, cx: &mut Context<'_>, token: Token) {
        self.logs[token].on_committed_removed();
        if self.closing.contains(&token) {
            Deferred::Finish(token).run(cx, &mut self.logs);
        } else if self.truncations.defer(Deferred::Finish(token)) {
            self.events.push(ReplicaEvent::CheckpointNeeded);
        }
    }

    /// The checkpoints that [`ReplicaEvent::CheckpointNeeded`] asked for are written.
    pub(crate) fn on_checkpointed(&mut self, cx: &mut Context<'_>) {
        if self.truncations.on_checkpointed(cx, &mut self.logs) {
            self.events.push(ReplicaEvent::CheckpointNeeded);
        }
    }

    /// Deletes a log and its future replica, as the metadata at `offset` demands.
    pub(crate) fn delete(&mut self, cx: &mut Context<'_>, token: Token, offset: Offset, id: Uuid) {
        self.logs.retire(token);
        let has_files = !self.logs.cancel_creation(token);
        let source = (has_files && self.logs[token].state() != LogState::Failed).then_some(token);
        let future = self.futures.on_source_deleted(cx, &mut self.logs, token);
        for log in source.into_iter().chain(future) {
            self.deleting.insert(log, offset);
            self.deletion_order.insert((offset, log));
        }
        let id = self.logs[token].deletion_id(cx.now, cx.expiry_guard(), id);
        match has_files {
            true => self.logs.run(cx, token, |log, _, effects, _| log.delete(id, effects)),
            false => self.logs.discard(token),
        }
        self.updates.push_back((token, LogUpdate::Deleted));
    }

    /// Closes every log, once moves are stopped. [`ReplicaEvent::AllClosed`] also waits until
    /// deleted logs are renamed: the next start would take them for strays.
    pub(crate) fn close_all(&mut self, cx: &mut Context<'_>) {
        self.group_commit.close();
        let mut open = Vec::new();
        let (creating, cancelled) = self.logs.stop_creations();
        self.closing = creating.into_iter().collect();
        for token in self.logs.current() {
            if self.futures.is_renaming(token) {
                // It is closed at `MoveEvent::Finished`.
                self.closing.insert(token);
                continue;
            }
            let log = &self.logs[token];
            if log.is_truncating() && log.state() == LogState::Opening && !log.waits_for_space() {
                self.closing.insert(token);
            }
            let future = self.futures.future_of(token);
            open.extend([token].into_iter().chain(future).filter(|it| self.logs[*it].is_open()));
        }
        let state = |token: &Token| self.logs.get(*token).map(|log| log.state());
        let deleting = self.deleting.keys().filter(|it| {
            matches!(state(it), Some(LogState::Deleting | LogState::Opening))
                && !cancelled.contains(it)
        });
        self.closing.extend(deleting.chain(&open));
        // These logs take no more records, so the final checkpoint is early enough for them.
        self.closing.iter().for_each(|token| Deferred::Finish(*token).run(cx, &mut self.logs));
        if self.closing.is_empty() {
            self.events.push(ReplicaEvent::AllClosed);
        }
        open.into_iter().for_each(|token| self.close(cx, token));
    }

    /// Closes a log that has just been created or truncated, if the shutdown has waited for that.
    pub(crate) fn close_if_awaited(&mut self, cx: &mut Context<'_>, token: Token) {
        if self.closing.contains(&token) {
            self.close(cx, token);
        }
    }

    /// Removes a log that moves to another shard. [`Self::end_departure`] must follow.
    pub(crate) fn release(&mut self, token: Token) -> Box<ManagedLog> {
        self.departing = Some(size_of_log(&self.logs[token], 0, false));
        self.logs.release(token)
    }

    pub(crate) fn end_departure(&mut self) {
        self.departing = None;
    }

    /// Takes a log from another shard, which may not have known that its directory has failed.
    pub(crate) fn adopt(&mut self, cx: &mut Context<'_>, log: Box<ManagedLog>) -> Token {
        let token = self.logs.adopt(log);
        if self.offline_directories.contains(&self.logs[token].directory()) {
            self.logs[token].fail();
            self.take_offline(cx, token);
        }
        token
    }

    /// Takes all logs of a log directory offline.
    pub(crate) fn fail_directory(&mut self, cx: &mut Context<'_>, directory: u16) {
        if !self.offline_directories.insert(directory) {
            return;
        }
        self.group_commit.fail_directory(directory);
        let affected = self.logs.iter().filter(|(_, log)| log.directory() == directory);
        for token in affected.map(|(token, _)| token).collect::<Vec<Token>>() {
            self.logs[token].fail();
            self.take_offline(cx, token);
        }
    }

    /// Takes the state of a log directory, which decides whether its followers fetch.
    pub fn set_space(&mut self, directory: u16, space: DiskSpace) {
        for token in self.logs.set_space(directory, space) {
            self.events.push(ReplicaEvent::FollowerChanged(self.logs[token].key()));
        }
    }

    pub fn apply_retention(&mut self) {
        self.retention.expire_segments();
    }

    pub fn expire_producers(&mut self) {
        self.retention.producers.expire();
    }

    pub fn measure_producers(&mut self, now: Instant) {
        self.retention.producers.measure(now);
    }

    pub fn release_caches(&mut self, setup: &Setup) {
        self.retention.release_caches(&setup.shared.logs.caches);
    }

    pub fn plan_segment_checkpoints(&mut self, now: Instant) {
        self.checkpoints.plan(now);
    }

    pub fn start_cleaning(&mut self) {
        self.cleaner.on_backoff_ended();
    }

    pub fn reconfigure_cleaner(&mut self, cx: &mut Context<'_>, settings: &SimpleSettings) {
        self.cleaner.reconfigure(cx, &mut self.logs, settings);
    }
}

/// Queries.
impl LogManager {
    /// The metadata offset of the oldest deletion whose log is not renamed yet.
    pub fn oldest_pending_deletion(&self) -> Option<Offset> {
        self.deletion_order.first().map(|(offset, _)| *offset)
    }

    /// The log directory of a partition whose log is open and not moving.
    pub fn settled_directory(&self, key: PartitionKey) -> Option<u16> {
        let token = self.logs.find(key).filter(|token| !self.futures.is_moving(*token))?;
        self.logs[token].is_open().then(|| self.logs[token].directory())
    }

    /// The offsets to checkpoint. The shard's other logs are withdrawn from the checkpoints.
    pub fn positions(&self) -> Vec<LogPosition> {
        let mut positions = Vec::new();
        self.add_positions(0..self.logs.slot_count(), &mut positions);
        positions
    }

    /// [`Self::positions`] for the logs in a range of [slots](LogSet::slot_count).
    pub(super) fn add_positions(&self, slots: Range<usize>, positions: &mut Vec<LogPosition>) {
        let futures: SortedSet<Token> = self.futures.pairs().map(|(_, future)| future).collect();
        positions.reserve(self.logs.slot_count().saturating_sub(positions.len()));
        for (token, log) in slots.filter_map(|slot| self.logs.at(slot)) {
            if self.logs.is_current(token) || futures.contains(&token) {
                positions.extend(log.position());
            } else {
                log.withdraw();
            }
        }
    }

    /// The old and the new owner can both list a log that moves between shards.
    pub fn sizes(&self) -> Vec<LogSize> {
        let futures = self.futures.pairs().map(|(source, future)| {
            let (source, future) = (&self.logs[source], &self.logs[future]);
            let lag = match source.state() {
                LogState::Failed => -1,
                _ => source.end_offset().0 - future.end_offset().0,
            };
            size_of_log(future, lag, true)
        });
        let current = self.logs.current().map(|token| size_of_log(&self.logs[token], 0, false));
        current.chain(futures).chain(self.departing.clone()).collect()
    }

    /// The work by log directory, and how far compaction is behind.
    pub fn disk_work(&self, cx: &Context<'_>) -> (Vec<DiskWork>, CompactionBacklog) {
        let mut disks = self.logs.scheduler.report(cx.setup);
        let backlog = self.cleaner.report(cx.now, &self.logs, &mut disks);
        (disks, backlog)
    }

    pub fn logs_per_directory(&self, directories: usize) -> Vec<usize> {
        let mut counts = vec![0; directories];
        for (_, log) in self.logs.iter() {
            if let Some(count) = counts.get_mut(usize::from(log.directory())) {
                *count += 1;
            }
        }
        counts
    }

    /// The log directories that must not get a clean-shutdown marker.
    pub fn unclosed_directories(&self) -> Vec<u16> {
        let mut all = self.unclean_directories.clone();
        all.extend(self.logs.loading().filter(|log| !log.is_paused()).map(ManagedLog::directory));
        all.extend(&self.offline_directories);
        // Its target may have closed its logs before this one arrived.
        all.extend(self.departing.iter().map(|log| log.directory));
        let unclosed = self.logs.iter().filter(|(token, log)| match log.state() {
            // The marker would vouch for an empty log, which could then be elected.
            _ if log.replaces_lost_log() && log.is_current => true,
            // A recovery can finish during the shutdown, which does not wait for it.
            LogState::Open | LogState::Closing => true,
            // Until it is renamed, a deleted log may be opened by the next start.
            LogState::Opening | LogState::Deleting => {
                self.futures.is_future(*token) || self.deleting.contains_key(token)
            }
            LogState::Closed | LogState::Failed => false,
        });
        all.extend(unclosed.map(|(_, log)| log.directory()));
        all.into_iter().collect()
    }

    /// For the final checkpoint.
    pub fn closed_logs(&self) -> ClosedLogs {
        let logs = self.logs.current().map(|token| &self.logs[token]);
        let summary =
            |it: &ManagedLog| Some((it.directory(), it.partition().clone(), it.summary()?));
        let summaries = logs.filter_map(summary).collect();
        ClosedLogs { unclean_directories: self.unclosed_directories(), summaries }
    }

    /// For each log directory, how many of the logs found at startup this shard has opened.
    pub fn opened_logs(&self) -> Vec<(u16, usize)> {
        self.logs.opened_existing().collect()
    }

    /// Whether the next turn has work even if no event arrives.
    #[inline]
    pub(crate) fn has_work(&self) -> bool {
        let can_search = |token| self.logs.get(token).is_none_or(|log| !log.is_reading_batch());
        self.logs.needs_flush()
            || (!self.searches.is_empty()
                && self.windows.retry_at().is_none()
                && self.searches.running().any(can_search))
            || self.cleaner.is_scanning()
            || self.retention.is_scanning()
    }

    #[inline]
    pub(crate) fn next_timer(&self) -> Option<Instant> {
        let (retention, cleaner) = (self.retention.next_timer(), self.cleaner.next_timer());
        let (futures, windows) = (self.futures.next_timer(), self.windows.retry_at());
        let rounds = self.group_commit.next_timer();
        let logs = Instant::earliest([self.logs.next_timer(), self.checkpoints.next_timer()]);
        Instant::earliest([logs, futures, retention, cleaner, windows, rounds])
    }
}

/// Events.
impl LogManager {
    /// Takes a successful write, if the only update is a [`LogUpdate::Flushed`]. The caller then
    /// applies that without the queue. Otherwise the outcome is for [`Self::on_file`].
    #[inline(always)]
    pub(crate) fn try_complete_write(&mut self, cx: &mut Context<'_>, token: Token) -> bool {
        self.updates.is_empty() && self.futures.is_idle() && self.logs.try_complete_write(cx, token)
    }

    pub(crate) fn on_file(&mut self, cx: &mut Context<'_>, step: ReplicaStep, done: FileOutcome) {
        match step {
            ReplicaStep::Log(token, step) if self.logs.get(token).is_some() => {
                self.logs.on_file(cx, (token, step), done);
                if self.logs[token].batches_to_search() > 0 && self.searching.insert(token) {
                    self.searches.push(token);
                }
                self.futures.wake(token);
            }
            ReplicaStep::Journal(directory, step) => {
                let (logs, step) = (&mut self.logs, (directory, step));
                if let Err(error) = self.group_commit.on_file(cx, logs, step, done.done()) {
                    self.on_directory_error(cx, directory, error.to_string());
                }
            }
            ReplicaStep::Log(..) => {}
            ReplicaStep::Move { source, future, step } => {
                self.futures.on_file(cx, &mut self.logs, (source, future), step, done);
            }
        }
    }

    pub(crate) fn on_journal_notice(&mut self, cx: &mut Context<'_>, directory: u16) {
        self.group_commit.on_notified(cx, &mut self.logs, directory);
    }

    pub(crate) fn on_time(&mut self, cx: &mut Context<'_>) {
        if !self.closing.is_empty() {
            self.cleaner.cancel_scan();
        }
        self.cleaner.advance(cx, &mut self.logs, |token| self.futures.is_moving(token));
        if self.cleaner.take_needs_checkpoint() {
            self.events.push(ReplicaEvent::CheckpointDue);
        }
        self.retention.advance(cx, &mut self.logs);
        self.checkpoints.advance(cx, &mut self.logs, |token| self.futures.is_moving(token));
        self.logs.on_time(cx);
        self.futures.on_time(cx.now.mono);
    }

    /// Gives timestamp searches their slice of the turn.
    pub(crate) fn advance_searches(&mut self, cx: &mut Context<'_>) {
        if self.searches.is_empty() || !self.cover_window(cx.now.mono) {
            return;
        }
        self.searches.run(cx.setup.tuning, |token, budget, is_contended| {
            if self.logs.get(token).is_some() {
                let mut left = budget.left();
                self.logs.run(cx, token, |log, _, effects, events| {
                    log.scan_batches(&mut left, is_contended, effects, events);
                });
                budget.spend(budget.left() - left);
            }
            match self.logs.get(token).filter(|log| log.batches_to_search() > 0) {
                Some(log) if log.holds_batch() => Slice::Suspended,
                Some(_) => Slice::Yielded,
                None => {
                    self.searching.remove(&token);
                    Slice::Finished
                }
            }
        });
        self.cover_window(cx.now.mono);
    }

    /// Borrows or returns the window of the running search. Returns false if it has to wait.
    fn cover_window(&mut self, now: Instant) -> bool {
        let logs = self.searches.running().filter_map(|token| self.logs.get(token));
        let bytes = logs.map(|log| log.large_window_bytes()).sum();
        self.windows.cover(now, &mut self.window, bytes)
    }

    /// Processes queued events until one concerns a partition. That update's log still exists.
    pub(crate) fn next_update(&mut self, cx: &mut Context<'_>) -> Option<(Token, LogUpdate)> {
        loop {
            if let Some(update) = self.updates.pop_front() {
                return Some(update);
            }
            if let Some((token, event)) = self.futures.next_event() {
                self.on_move_event(cx, token, event);
                continue;
            }
            let (token, event) = self.logs.next_event()?;
            self.futures.wake(token);
            if self.futures.is_future(token) {
                self.futures.on_future_event(cx, &mut self.logs, token, event);
            } else if self.logs.get(token).is_some()
                && let Some(update) = self.on_log_event(cx, token, event)
            {
                return Some((token, update));
            }
        }
    }

    /// Queues an event for the shard.
    pub(crate) fn report(&mut self, event: ReplicaEvent) {
        self.events.push(event);
    }

    #[inline]
    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    pub fn take_events(&mut self) -> Vec<ReplicaEvent> {
        std::mem::take(&mut self.events)
    }

    /// Reuses the vector of [`Self::take_events`], once it is empty.
    pub fn recycle_events(&mut self, events: Vec<ReplicaEvent>) {
        if self.events.is_empty() {
            self.events = events;
        }
    }

    /// Whether [`Self::next_update`] may return one.
    #[inline]
    pub(crate) fn has_updates(&self) -> bool {
        !self.updates.is_empty() || self.futures.has_events() || self.logs.has_events()
    }

    fn on_log_event(
        &mut self,
        cx: &mut Context<'_>,
        token: Token,
        event: LogEvent,
    ) -> Option<LogUpdate> {
        let log = &self.logs[token];
        let (partition, directory) = (log.partition(), log.directory());
        match event {
            LogEvent::Written { .. } | LogEvent::Synced { .. } => return Some(LogUpdate::Flushed),
            LogEvent::Opened(cases) => self.on_opened(cx, token, cases),
            LogEvent::RolledBack { from, cause, .. } => {
                if let Some(suppressed) = self.disk_full_warnings.allow(cx.now.mono, directory) {
                    tracing::warn!(%partition, %cause, suppressed, "disk full, rejecting appends");
                }
                self.events.push(ReplicaEvent::NoSpace(directory));
                return Some(LogUpdate::RolledBack(from));
            }
            LogEvent::Located { ticket } => return Some(LogUpdate::Located(ticket)),
            LogEvent::TimestampFound { ticket, found } => {
                return Some(LogUpdate::Searched(ticket, Ok(found)));
            }
            LogEvent::SearchFailed { ticket, is_corrupt } => {
                return Some(LogUpdate::Searched(ticket, Err(search_error(is_corrupt))));
            }
            LogEvent::SegmentPrepared => return Some(LogUpdate::SegmentPrepared),
            LogEvent::Truncated if log.is_truncating() => {
                self.logs[token].on_truncated();
                self.logs.set_loading(token, false);
                return Some(LogUpdate::Truncated);
            }
            LogEvent::NeedsCare => return self.on_care_needed(cx, token),
            LogEvent::CommittedRemoved => self.on_committed_removed(cx, token),
            LogEvent::Renamed => self.release_name(token),
            // A shutdown does not wait for disk space.
            LogEvent::DeletionDelayed => self.on_closed(token),
            LogEvent::Moved => self.futures.on_source_renamed(cx, &mut self.logs, token),
            LogEvent::Cleaned { moved } => {
                self.events.extend(moved.then_some(ReplicaEvent::Cleaned));
                self.cleaner.on_cleaned(token, directory, moved);
            }
            LogEvent::Closed { .. } => {
                self.on_closed(token);
                return Some(LogUpdate::Closed);
            }
            LogEvent::Deleted => self.logs.remove(token),
            LogEvent::NoSpace { cause } => {
                self.on_open_delayed(cx.now.mono, token, &cause);
                return Some(LogUpdate::OpenDelayed);
            }
            LogEvent::NotClosed { cause } => {
                tracing::warn!(%partition, %cause, "cannot close log, the next start recovers it");
                self.unclean_directories.insert(directory);
                self.take_offline(cx, token);
            }
            LogEvent::Failed { cause } => self.on_disk_error(cx, token, cause.to_string()),
            LogEvent::Stray => self.on_stray(cx, token),
            LogEvent::Unreadable { message: error } => {
                tracing::error!(%partition, "the log is offline: {error}");
                // The log needs recovery after the operator has repaired it.
                self.unclean_directories.insert(directory);
                self.take_offline(cx, token);
            }
            LogEvent::LogStartAdvanced => return Some(LogUpdate::StartMoved),
            LogEvent::Truncated => {}
        }
        None
    }

    fn on_care_needed(&mut self, cx: &mut Context<'_>, token: Token) -> Option<LogUpdate> {
        self.logs.run(cx, token, |log, _, effects, _| log.record_damage(effects));
        self.logs.count_damage(token);
        if !self.logs[token].lacks_segments() {
            self.allow_fetching(token);
        }
        let log = &self.logs[token];
        self.events.push(ReplicaEvent::NeedsCare(log.key()));
        // An upload may have waited.
        (log.is_tiered() && !log.awaits_repair()).then_some(LogUpdate::SegmentPrepared)
    }

    fn on_move_event(&mut self, cx: &mut Context<'_>, token: Token, event: MoveEvent) {
        match event {
            MoveEvent::AckLimitRaised => self.updates.push_back((token, LogUpdate::AckLimitRaised)),
            MoveEvent::Paused => self.updates.push_back((token, LogUpdate::Paused)),
            MoveEvent::Resumed => {
                self.updates.push_back((token, LogUpdate::Resumed));
                self.events.push(ReplicaEvent::NameReleased);
            }
            MoveEvent::Assign(directory) => {
                self.events.push(ReplicaEvent::AssignDirectory(self.logs[token].key(), directory));
            }
            MoveEvent::Promoted => self.events.push(ReplicaEvent::CheckpointDue),
            MoveEvent::Finished if self.closing.contains(&token) => self.close(cx, token),
            MoveEvent::Finished => {}
            MoveEvent::Closed => self.on_closed(token),
            MoveEvent::NeedsRecovery => {
                self.unclean_directories.insert(self.logs[token].directory());
            }
            MoveEvent::DiskError(error) => self.on_disk_error(cx, token, error),
            MoveEvent::Offline => self.take_offline(cx, token),
        }
    }

    fn on_opened(&mut self, cx: &Context<'_>, token: Token, cases: Cases) {
        self.logs.set_loading(token, false);
        self.logs[token].judge_integrity(cases);
        self.logs[token].on_opened();
        self.recovered += u32::from(cases.contains(Case::Unflushed));
        if self.recovered > 0 && !self.logs.is_recovering() {
            let (logs, shard) = (std::mem::take(&mut self.recovered), cx.setup.shard.0);
            tracing::info!(logs, shard, "recovered unflushed segments after an unclean shutdown");
        }
        let log = &self.logs[token];
        self.events.push(ReplicaEvent::Opened(log.key(), log.directory()));
        self.updates.push_back((token, LogUpdate::Opened));
    }

    fn on_open_delayed(&mut self, now: Instant, token: Token, cause: &IoError) {
        let (partition, directory) = (self.logs[token].partition(), self.logs[token].directory());
        if let Some(suppressed) = self.disk_full_warnings.allow(now, directory) {
            tracing::warn!(%partition, %cause, suppressed, "disk full, will retry opening the log");
        }
        self.events.push(ReplicaEvent::NoSpace(directory));
        self.on_closed(token);
    }

    fn on_stray(&mut self, cx: &mut Context<'_>, token: Token) {
        self.logs.retire(token);
        self.take_offline(cx, token);
        self.events.push(ReplicaEvent::Stray(self.logs[token].key()));
    }

    fn on_disk_error(&mut self, cx: &mut Context<'_>, token: Token, error: String) {
        let (partition, directory) = (self.logs[token].partition(), self.logs[token].directory());
        tracing::error!(%partition, "the log is offline: {error}");
        self.take_offline(cx, token);
        self.on_directory_error(cx, directory, error);
    }

    fn on_directory_error(&mut self, cx: &mut Context<'_>, directory: u16, error: String) {
        if !self.offline_directories.contains(&directory) {
            self.fail_directory(cx, directory);
            self.events.push(ReplicaEvent::DirectoryFailed(directory, error));
        }
    }

    fn take_offline(&mut self, cx: &mut Context<'_>, token: Token) {
        if self.futures.is_promoting(token) {
            // The future replica is complete and takes over.
            return;
        }
        self.futures.on_offline(cx, &mut self.logs, token);
        self.logs.set_loading(token, false);
        self.logs.count_dirty_bytes(token);
        self.release_name(token);
        self.updates.push_back((token, LogUpdate::Offline));
        if self.logs.is_current(token) {
            let log = &self.logs[token];
            self.events.push(ReplicaEvent::Offline(log.key(), log.directory()));
        } else {
            // A later start deletes the remaining files.
            self.logs.discard(token);
        }
    }

    fn close(&mut self, cx: &mut Context<'_>, token: Token) {
        self.logs.run(cx, token, |log, now, effects, events| {
            log.flush_turn(now, effects);
            log.close(now, effects, events);
        });
        self.updates.push_back((token, LogUpdate::Closing));
    }

    fn release_name(&mut self, token: Token) {
        if let Some(offset) = self.deleting.remove(&token) {
            self.deletion_order.remove(&(offset, token));
        }
        self.events.push(ReplicaEvent::NameReleased);
        self.on_closed(token);
    }

    fn on_closed(&mut self, token: Token) {
        if self.closing.remove(&token) && self.closing.is_empty() {
            self.events.push(ReplicaEvent::AllClosed);
        }
    }
}

fn size_of_log(log: &ManagedLog, offset_lag: i64, is_future: bool) -> LogSize {
    let (key, directory, size_bytes) = (log.key(), log.directory(), log.size_bytes());
    let is_checking = log.has_due_checks() || log.has_damaged_segments() || log.is_repairing();
    LogSize {
        key,
        directory,
        size_bytes,
        last_change_ms: log.last_change_ms(),
        opened_at: log.opened_at,
        offset_lag,
        is_future,
        is_damaged: log.is_damaged(),
        is_checking,
        tiering: None,
    }
}

fn search_error(is_corrupt: bool) -> ErrorCode {
    if is_corrupt { ErrorCode::CORRUPT_MESSAGE } else { ErrorCode::LEADER_NOT_AVAILABLE }
}

#[cfg(test)]
mod tests {
    use commitlog::Checkpoints;

    use super::*;
    use crate::logs::testing::{TestLogs, config, key, new_log};
    use crate::logs::{NewLog, StoredLog};

    #[test]
    fn one_io_error_takes_the_directory_offline_and_is_reported_once() {
        let mut test = TestLogs::new();
        let tokens = [0, 1].map(|index| test.open(index, config(&[])));
        test.shard.error = Some(io_api::IoErrorKind::Other);
        test.commit(tokens[0]);
        assert_eq!(tokens.map(|it| test.manager.logs[it].state()), [LogState::Failed; 2]);
        let mut events = test.manager.take_events();
        events.retain(|event| matches!(event, ReplicaEvent::DirectoryFailed(0, _)));
        assert_eq!(events.len(), 1);
    }

    #[test]
    fn a_log_is_emptied_after_its_recovery_point_is_lowered_unless_the_disk_is_full() {
        for is_full in [false, true] {
            let mut test = TestLogs::new();
            let token = test.open(0, config(&[]));
            test.commit(token);
            test.manager.logs[token].set_needs_space(is_full);
            test.manager.logs[token].set_high_watermark(Offset(1));
            test.manager.take_events();
            let action = OutOfRangeAction::ResetTo(Offset(9));
            test.manager.truncate(&mut test.shard.cx(), token, action);
            test.settle();
            let waits = test.manager.take_events().contains(&ReplicaEvent::CheckpointNeeded);
            assert_eq!(waits, !is_full);
            if waits {
                assert_eq!(test.manager.logs[token].end_offset(), Offset(1));
                assert!(test.manager.positions().iter().all(|it| it.recovery_point == Offset(0)));
                test.manager.on_checkpointed(&mut test.shard.cx());
                test.settle();
            }
            assert_eq!(test.manager.logs[token].end_offset(), Offset(9));
        }
    }

    #[test]
    fn an_election_pauses_write_back_only_in_the_metadata_directory() {
        for (metadata_directory, during_election) in [(0, 0), (1, 1)] {
            let mut test = TestLogs::new();
            test.manager.logs.scheduler.election_pause.directory = Some(metadata_directory);
            let token = test.open(0, config(&[]));
            test.shard.stalled = Some(Vec::new());
            let write_backs = |test: &TestLogs| test.shard.stalled.iter().flatten().count();
            test.shard.now.mono = Instant::ZERO + base::Duration::from_secs(5);
            test.manager.logs.set_electing(test.shard.now.mono, true);
            (0..1_000).for_each(|_| test.commit(token));
            assert_eq!(write_backs(&test), during_election);
            test.shard.now.mono = test.manager.next_timer().unwrap();
            assert_eq!(test.shard.now.mono, Instant::ZERO + base::Duration::from_secs(6));
            test.settle();
            assert_eq!(write_backs(&test), 1);
        }
    }

    #[test]
    fn a_shutdown_finishes_running_creations_and_cancels_the_others() {
        let mut test = TestLogs::new();
        let open = |it| test.manager.logs.open(&mut test.shard.cx(), new_log(it, config(&[])));
        let mut tokens: Vec<_> = (0..20).map(open).collect();
        test.manager.close_all(&mut test.shard.cx());
        test.settle();
        assert!(!test.manager.take_events().contains(&ReplicaEvent::AllClosed));
        tokens.retain(|it| test.manager.logs[*it].is_open());
        assert_eq!(tokens.len(), 16);
        tokens.iter().for_each(|it| test.manager.close_if_awaited(&mut test.shard.cx(), *it));
        test.settle();
        assert!(test.manager.take_events().contains(&ReplicaEvent::AllClosed));
        assert!(test.manager.unclosed_directories().is_empty());
    }

    #[test]
    fn a_deleted_log_is_withdrawn_from_the_checkpoints_but_a_closed_one_is_not() {
        let mut test = TestLogs::new();
        let [deleted, _] = [0, 1].map(|index| test.open(index, config(&[])));
        let before = test.manager.positions();
        test.manager.delete(&mut test.shard.cx(), deleted, Offset(7), Uuid([2; 16]));
        test.manager.close_all(&mut test.shard.cx());
        test.settle();
        let after = test.manager.positions();
        drop(test);
        assert_eq!([0, 1].map(|it| before[it].registration.is_withdrawn()), [true, false]);
        assert!(matches!(&after[..], [kept] if kept.report > before[1].report));
    }

    fn recover(test: &mut TestLogs, index: i32) -> Token {
        let stored = StoredLog::Existing(Checkpoints::default(), Offset(0));
        let log = NewLog { stored, ..new_log(index, config(&[])) };
        test.manager.logs.open(&mut test.shard.cx(), log)
    }

    #[test]
    fn a_log_that_is_recovered_during_a_shutdown_prevents_the_clean_shutdown_marker() {
        let mut test = TestLogs::new();
        let token = recover(&mut test, 0);
        test.manager.close_all(&mut test.shard.cx());
        assert_eq!(test.manager.unclosed_directories(), [0]);
        test.settle();
        assert!(test.manager.logs[token].is_open());
        assert_eq!(test.manager.unclosed_directories(), [0]);
    }

    #[test]
    fn a_failure_to_close_the_last_log_prevents_the_clean_shutdown_marker() {
        let mut test = TestLogs::new();
        let token = test.open(0, config(&[]));
        test.commit(token);
        test.shard.error = Some(io_api::IoErrorKind::Other);
        test.manager.close_all(&mut test.shard.cx());
        test.settle();
        assert!(test.manager.take_events().contains(&ReplicaEvent::AllClosed));
        assert_eq!(test.manager.unclosed_directories(), [0]);
    }

    #[test]
    fn a_shutdown_does_not_wait_for_the_space_to_rename_a_deleted_log() {
        let mut test = TestLogs::new();
        let token = test.open(0, config(&[]));
        test.manager.delete(&mut test.shard.cx(), token, Offset(7), Uuid([2; 16]));
        test.manager.close_all(&mut test.shard.cx());
        test.settle_without_space();
        assert!(test.manager.take_events().contains(&ReplicaEvent::AllClosed));
        assert_eq!(test.manager.unclosed_directories(), [0]);
    }

    #[test]
    fn a_cancelled_future_replica_is_unclosed_until_it_is_renamed() {
        let mut test = TestLogs::new();
        test.open(0, config(&[]));
        let request = |test: &mut TestLogs, target| {
            let (moves, logs) = test.manager.moves();
            moves.request(&mut test.shard.cx(), logs, key(0), target, true).unwrap();
        };
        request(&mut test, 1);
        while test.complete_io() {}
        request(&mut test, 0);
        test.settle_without_space();
        test.manager.close_all(&mut test.shard.cx());
        test.settle();
        assert_eq!(test.manager.unclosed_directories(), [1]);
    }

    #[test]
    fn recoveries_beyond_the_limit_wait_for_earlier_ones() {
        let mut test = TestLogs::new();
        let tokens: Vec<_> = (0..70).map(|index| recover(&mut test, index)).collect();
        let listings = test.shard.perform_io();
        assert_eq!(listings.len(), 64);
        for (step, outcome) in listings {
            test.manager.on_file(&mut test.shard.cx(), step, outcome);
        }
        test.settle();
        assert!(tokens.iter().all(|it| test.manager.logs[*it].is_open()));
        test.open(70, config(&[]));
        assert_eq!(test.manager.opened_logs(), [(0, 70)], "a new log was not found at startup");
    }

    #[test]
    fn a_shutdown_waits_for_a_log_that_is_deleted_during_its_recovery() {
        let mut test = TestLogs::new();
        let recovering = recover(&mut test, 20);
        let open = |it| test.manager.logs.open(&mut test.shard.cx(), new_log(it, config(&[])));
        let creations: Vec<_> = (0..17).map(open).collect();
        // The last creation never starts.
        for token in creations.into_iter().chain([recovering]) {
            test.manager.delete(&mut test.shard.cx(), token, Offset(7), Uuid([2; 16]));
        }
        test.manager.close_all(&mut test.shard.cx());
        assert!(!test.manager.take_events().contains(&ReplicaEvent::AllClosed));
        test.settle();
        assert_eq!(test.manager.take_events().last(), Some(&ReplicaEvent::AllClosed));
    }

    #[test]
    fn a_shutdown_waits_until_deleted_logs_are_renamed() {
        let mut test = TestLogs::new();
        let token = test.open(0, config(&[]));
        test.manager.delete(&mut test.shard.cx(), token, Offset(7), Uuid([2; 16]));
        test.manager.close_all(&mut test.shard.cx());
        assert_eq!(test.manager.take_events(), [ReplicaEvent::Opened(key(0), 0)]);
        assert_eq!(test.manager.oldest_pending_deletion(), Some(Offset(7)));
        test.settle();
        let expected = [ReplicaEvent::NameReleased, ReplicaEvent::AllClosed];
        assert_eq!(test.manager.take_events(), expected);
        assert_eq!(test.manager.oldest_pending_deletion(), None);
    }
}
