//! The state machine of moves: every transition between [`Stage`]s.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Duration, Instant, Map, Offset, Random, SortedSet, Timers, Token, Uuid};
use commitlog::{
    Checkpoints, FUTURE_MARKER, Log, LogEvent, LogParams, LogState, deleted_directory_name,
    future_directory_name,
};
use io_api::{FileEffect, FileOutcome, FileRef, IoErrorKind, IoResult};
use protocol::ErrorCode;
use shard_messages::PartitionKey;

use super::copier::{Copier, CopyError, DISK_FULL_BACKOFF};
use super::pair::{LogPair, Reusable};
use super::stage::{Mark, Stage};
use crate::context::Context;
use crate::files::MoveStep;
use crate::logs::log_set::LogSet;
use crate::logs::managed_log::{AckLimit, ManagedLog, StoredLog};

/// How long a partition is paused at most while its two logs become idle.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// How long it serves requests before the next attempt.
const PAUSE_BACKOFF: Duration = Duration::from_secs(10);

/// What happened to a source or a future replica.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum MoveEvent {
    AckLimitRaised,
    Paused,
    Resumed,
    /// The controller must assign the replica to this log directory.
    Assign(u16),
    /// The future has replaced the source.
    Promoted,
    /// The renames are over, so the log can be closed.
    Finished,
    /// The future has closed, or failed to close.
    Closed,
    /// The future needs recovery at the next start.
    NeedsRecovery,
    DiskError(String),
    /// Both log directories have failed.
    Offline,
}

/// The moves of a shard, keyed by source.
#[derive(Debug)]
pub(crate) struct FutureReplicas {
    moves: Map<Token, Move>,
    /// The source of each future.
    sources: Map<Token, Token>,
    /// Moves that may be able to advance.
    woken: SortedSet<Token>,
    /// Logs that acknowledge nothing until the metadata names their directory again.
    reverting: SortedSet<Token>,
    copier: Copier,
    timers: Timers<Token>,
    events: VecDeque<(Token, MoveEvent)>,
    random: Random,
    is_stopping: bool,
}

#[derive(Debug)]
struct Move {
    /// `None` once the future is offline or removed.
    future: Option<Token>,
    target: u16,
    stage: Stage,
    /// The end of the current pause, or the earliest start of the next.
    pause_deadline: Instant,
    /// Whether the metadata may name the target directory.
    is_assigned: bool,
    /// The target of a move that starts when this one has ended.
    next_target: Option<u16>,
    /// For a future from an earlier process: how far the source was compacted when it was copied.
    compacted_end: Option<Offset>,
}

/// Queries.
impl FutureReplicas {
    pub(crate) fn is_empty(&self) -> bool {
        self.moves.is_empty()
    }

    /// Whether [`Self::advance`] should run again in this turn.
    pub(crate) fn can_advance(&self) -> bool {
        !self.woken.is_empty()
    }

    pub(crate) fn is_moving(&self, source: Token) -> bool {
        self.moves.contains_key(&source)
    }

    pub(crate) fn is_renaming(&self, source: Token) -> bool {
        self.stage(source).is_some_and(Stage::is_renaming)
    }

    pub(crate) fn is_promoting(&self, source: Token) -> bool {
        self.stage(source) == Some(Stage::Promoting)
    }

    pub(crate) fn is_future(&self, token: Token) -> bool {
        self.sources.contains_key(&token)
    }

    pub(crate) fn future_of(&self, source: Token) -> Option<Token> {
        self.moves.get(&source)?.future
    }

    /// Source and future of each move that is not being cancelled.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (Token, Token)> {
        let live = self.moves.iter().filter(|(_, state)| state.stage != Stage::Cancelling);
        live.filter_map(|(source, state)| Some((*source, state.future?)))
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        self.timers.next_at().into_iter().chain(self.copier.next_timer()).min()
    }

    fn stage(&self, source: Token) -> Option<Stage> {
        self.moves.get(&source).map(|state| state.stage)
    }

    fn state(&mut self, source: Token) -> &mut Move {
        self.moves.get_mut(&source).expect("the log is moving")
    }
}

/// Starting and cancelling.
impl FutureReplicas {
    pub(crate) fn new(random: Random) -> Self {
        Self {
            moves: Map::default(),
            sources: Map::default(),
            woken: SortedSet::new(),
            reverting: SortedSet::new(),
            copier: Copier::default(),
            timers: Timers::default(),
            events: VecDeque::new(),
            random,
            is_stopping: false,
        }
    }

    /// Moves a replica to `target`, and cancels a move elsewhere (`alterReplicaLogDirs`).
    /// `may_start` is false while any directory is offline, because it may hold a future replica.
    pub(crate) fn request(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        key: PartitionKey,
        target: u16,
        may_start: bool,
    ) -> Result<(), ErrorCode> {
        if self.is_stopping {
            // The shutdown waits for futures to close, so none may be deleted.
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        let source = logs.find(key).ok_or(ErrorCode::REPLICA_NOT_AVAILABLE)?;
        if logs[source].state() == LogState::Failed {
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        let must_move = logs[source].directory() != target;
        match self.moves.get_mut(&source) {
            Some(state) if state.stage.is_renaming() || state.stage == Stage::Cancelling => {
                state.next_target = Some(target);
                return Ok(());
            }
            Some(state) if state.target == target => return Ok(()),
            Some(state) => {
                state.next_target = (must_move && may_start).then_some(target);
                self.cancel(cx, logs, source);
            }
            None if must_move && may_start => return self.start(cx, logs, source, target),
            None => {}
        }
        if must_move && !may_start { Err(ErrorCode::KAFKA_STORAGE_ERROR) } else { Ok(()) }
    }

    /// Resumes a move after a restart. `is_assigned` says whether the metadata names `target`.
    pub(crate) fn recover(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        key: PartitionKey,
        target: u16,
        (future, checkpoints): (&str, Checkpoints),
        is_assigned: bool,
    ) {
        let source = logs.find(key).filter(|source| logs[*source].state() != LogState::Failed);
        let Some(source) = source else { return };
        if is_assigned {
            self.reverting.insert(source);
            logs[source].set_ack_limit(Some(AckLimit::default()));
        }
        let partition = logs[source].partition();
        if !logs.has_room_for_future() {
            tracing::warn!(%partition, %future, "too many replica moves, not resuming this one");
            return;
        }
        tracing::info!(%partition, %future, "resuming replica move");
        let compacted_end = Some(checkpoints.first_dirty.unwrap_or_default());
        let checkpoints = Checkpoints { first_dirty: None, ..checkpoints };
        let stored = StoredLog::Existing(checkpoints, checkpoints.recovery_point);
        self.open_future(cx, logs, source, target, future, stored);
        self.state(source).compacted_end = compacted_end;
    }

    /// Discards the future of a moving log and copies from the start.
    pub(crate) fn restart(&mut self, cx: &mut Context<'_>, logs: &mut LogSet, source: Token) {
        if let Some(state) = self.moves.get_mut(&source)
            && state.stage != Stage::Cancelling
        {
            state.next_target = Some(state.target);
            self.cancel(cx, logs, source);
        }
    }

    /// Prepares for shutdown: only renames that have started continue.
    pub(crate) fn stop(&mut self, logs: &mut LogSet) {
        self.is_stopping = true;
        let paused = self.moves.iter().filter(|(_, state)| state.stage == Stage::Quiescing);
        for source in paused.map(|(source, _)| *source).collect::<Vec<Token>>() {
            self.resume(logs, source);
        }
    }

    fn start(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        source: Token,
        target: u16,
    ) -> Result<(), ErrorCode> {
        let partition = logs[source].partition();
        if !logs[source].is_open() && !logs[source].is_truncating() {
            return Err(ErrorCode::REPLICA_NOT_AVAILABLE);
        }
        if !logs.has_room_for_future() {
            tracing::warn!(%partition, "too many current or recent replica moves");
            return Err(ErrorCode::REPLICA_NOT_AVAILABLE);
        }
        let future = future_directory_name(partition, Uuid::random(&mut self.random))
            .ok_or(ErrorCode::INVALID_TOPIC_EXCEPTION)?;
        tracing::info!(%partition, %future, "moving replica to another log directory");
        self.open_future(cx, logs, source, target, &future, StoredLog::Absent);
        Ok(())
    }

    fn open_future(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        source: Token,
        target: u16,
        name: &str,
        stored: StoredLog,
    ) {
        let log = &logs[source];
        let (key, config) = (log.key(), Arc::clone(log.config()));
        let params = LogParams {
            directory: cx.setup.log_directories[usize::from(target)].path.join(name),
            partition: log.partition().clone(),
            topic_id: key.topic,
            renames_strays: false,
            config: logs.log_config(&config, log.partition()),
        };
        let manage = |log| ManagedLog::new(log, key, target, config, stored);
        let future = if let StoredLog::Existing(checkpoints, _) = stored {
            logs.insert(cx, |effects| manage(Log::open(params, checkpoints, effects)))
        } else if let Some(origin) = log.is_open().then(|| log.remote_origin()).flatten() {
            logs.insert(cx, |effects| manage(Log::create_from(params, origin, effects)))
        } else {
            // A log that is being truncated may have no segment. `LogPair::prepare` checks this.
            let start = if log.is_open() { log.copy_start().1 } else { log.log_start_offset() };
            logs.insert(cx, |effects| manage(Log::create_at(params, start, effects)))
        };
        let state = Move {
            future: Some(future),
            target,
            stage: Stage::Opening,
            pause_deadline: Instant::ZERO,
            is_assigned: false,
            next_target: None,
            compacted_end: None,
        };
        self.moves.insert(source, state);
        self.sources.insert(future, source);
        self.woken.insert(source);
    }

    fn cancel(&mut self, cx: &mut Context<'_>, logs: &mut LogSet, source: Token) {
        tracing::info!(partition = %logs[source].partition(), "cancelling replica move");
        self.resume(logs, source);
        self.revert_assignment(logs, source);
        self.copier.stop(source);
        self.state(source).stage = Stage::Cancelling;
        let future = self.future_of(source).expect("a cancellable move has a future");
        let id = self.deletion_id(cx, &logs[future]);
        logs.run(cx, future, |log, _, effects, _| log.delete(id, effects));
        logs.count_dirty_bytes(future);
    }

    fn revert_assignment(&mut self, logs: &mut LogSet, source: Token) {
        if std::mem::take(&mut self.state(source).is_assigned) {
            self.reverting.insert(source);
            logs[source].set_ack_limit(Some(AckLimit::default()));
            self.events.push_back((source, MoveEvent::Assign(logs[source].directory())));
        } else if !self.reverting.contains(&source) {
            logs[source].set_ack_limit(None);
            self.events.push_back((source, MoveEvent::AckLimitRaised));
        }
    }

    /// Ends a move and starts the one that was requested meanwhile.
    fn complete(&mut self, cx: &mut Context<'_>, logs: &mut LogSet, source: Token) {
        if let Some(target) = self.remove(source).and_then(|state| state.next_target)
            && target != logs[source].directory()
            && !self.is_stopping
            && let Err(error) = self.start(cx, logs, source, target)
        {
            let partition = logs[source].partition();
            tracing::warn!(%partition, %error, "cannot start the next replica move");
        }
    }

    fn remove(&mut self, source: Token) -> Option<Move> {
        self.detach_future(source);
        self.woken.remove(&source);
        self.moves.remove(&source)
    }

    fn detach_future(&mut self, source: Token) {
        if let Some(future) = self.moves.get_mut(&source).and_then(|state| state.future.take()) {
            self.sources.remove(&future);
            self.copier.stop(source);
        }
    }
}

/// Transitions that depend on the state of the logs.
impl FutureReplicas {
    /// Advances the woken moves and starts the next reads. `has_pending_appends` says whether a log
    /// has appends that still wait for local storage.
    pub(crate) fn advance(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        has_pending_appends: impl Fn(Token) -> bool,
    ) {
        for source in std::mem::take(&mut self.woken) {
            while let Some(to) = self.next_stage(cx, logs, source, has_pending_appends(source)) {
                let from = std::mem::replace(&mut self.state(source).stage, to);
                let partition = logs[source].partition();
                tracing::debug!(%partition, ?from, ?to, "replica move advanced");
            }
        }
        self.copier.read(cx, logs, &mut self.woken);
    }

    fn next_stage(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        source: Token,
        has_pending_appends: bool,
    ) -> Option<Stage> {
        let stage = self.stage(source).filter(|it| !self.is_stopping || it.is_renaming())?;
        let pair = LogPair { source, future: self.future_of(source)? };
        if stage.is_copying() {
            let polled = self.copier.poll(cx, logs, source);
            if !polled.map_err(|error| self.on_copy_error(cx, logs, source, error)).ok()? {
                return None;
            }
        }
        match stage {
            Stage::Opening => self.start_copying(cx, logs, pair),
            Stage::Copying if self.copier.is_nearly_done(logs, source) => {
                Some(Stage::Syncing(logs[pair.future].end_offset()))
            }
            Stage::Syncing(offset) => pair.sync_to(logs, offset).then(|| {
                self.copier.set_urgent(source);
                pair.copy_high_watermark(logs);
                pair.update_ack_limit(logs);
                self.events.push_back((source, MoveEvent::AckLimitRaised));
                Stage::Following(logs[source].high_watermark())
            }),
            Stage::Following(offset) => {
                // Retention or compaction may have removed the last batches below `offset`.
                let end = logs[pair.future].end_offset();
                let has_caught_up = pair.has_stored(logs, offset)
                    || (self.copier.is_done(logs, source) && pair.has_stored(logs, end));
                has_caught_up.then(|| {
                    let target = logs[pair.future].directory();
                    self.state(source).is_assigned = true;
                    self.reverting.remove(&source);
                    self.events.push_back((source, MoveEvent::Assign(target)));
                    Stage::Assigning
                })
            }
            Stage::Marking(Mark::RetryAt(at)) if at <= cx.now.mono => Some(mark(cx, logs, pair)),
            Stage::Quiescing => {
                pair.finish_maintenance(cx, logs);
                let is_idle = self.keep_paused(cx.now.mono, logs, pair)
                    && self.copier.is_done(logs, source)
                    && pair.converge(cx, logs)
                    && !has_pending_appends;
                is_idle.then(|| self.retire_source(cx, logs, pair))
            }
            // A rename that waits for disk space must not keep the partition paused.
            Stage::Retiring if self.state(source).pause_deadline <= cx.now.mono => {
                logs[source].cancel_rename().then(|| {
                    logs[pair.future].resume();
                    Stage::Quiescing
                })
            }
            _ => None,
        }
    }

    fn start_copying(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        pair: LogPair,
    ) -> Option<Stage> {
        match pair.prepare(cx, logs, self.state(pair.source).compacted_end)? {
            Reusable::All => {
                self.copier.start(pair, cx.setup.tuning);
                Some(Stage::Copying)
            }
            Reusable::Below(offset) => {
                logs.run(cx, pair.future, |log, now, effects, events| {
                    log.truncate_to(now, offset, effects, events);
                });
                Some(Stage::Truncating)
            }
            Reusable::Nothing => {
                self.restart(cx, logs, pair.source);
                None
            }
        }
    }

    /// Starts or ends a pause when it is due. Returns whether the partition is paused.
    fn keep_paused(&mut self, now: Instant, logs: &mut LogSet, pair: LogPair) -> bool {
        let LogPair { source, future } = pair;
        let is_paused = logs[source].is_paused();
        if now < self.state(source).pause_deadline {
            return is_paused;
        }
        let duration = if is_paused {
            let partition = logs[source].partition();
            tracing::warn!(%partition, "logs are still busy, postponing the replica move");
            self.resume(logs, source);
            PAUSE_BACKOFF
        } else if (logs[source].has_no_background_work() || logs[source].is_out_of_space())
            && logs[future].has_no_background_work()
        {
            logs[source].set_paused(true);
            logs.set_loading(source, true);
            self.events.push_back((source, MoveEvent::Paused));
            PAUSE_MAX
        } else {
            // Clients would wait for a slow operation, or for disk space.
            return false;
        };
        self.state(source).pause_deadline = now + duration;
        self.timers.set(now + duration, source);
        !is_paused
    }

    fn resume(&mut self, logs: &mut LogSet, source: Token) {
        if logs[source].is_paused() {
            logs[source].set_paused(false);
            logs.set_loading(source, false);
            self.events.push_back((source, MoveEvent::Resumed));
        }
    }

    fn retire_source(&mut self, cx: &mut Context<'_>, logs: &mut LogSet, pair: LogPair) -> Stage {
        let id = self.deletion_id(cx, &logs[pair.source]);
        let name = deleted_directory_name(logs[pair.source].partition(), id);
        logs[pair.future].pause_file_deletion();
        logs.run(cx, pair.source, |log, _, effects, _| log.rename(&name, effects));
        Stage::Retiring
    }

    fn deletion_id(&mut self, cx: &Context<'_>, log: &Log) -> Uuid {
        log.deletion_id(cx.now, cx.expiry_guard(), Uuid::random(&mut self.random))
    }
}

/// Transitions on events.
impl FutureReplicas {
    pub(crate) fn next_event(&mut self) -> Option<(Token, MoveEvent)> {
        self.events.pop_front()
    }

    /// Whether no log belongs to a move, and no event is queued.
    pub(crate) fn is_idle(&self) -> bool {
        self.moves.is_empty() && self.sources.is_empty() && self.events.is_empty()
    }

    pub(crate) fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// Notes that a log has changed, which may be a source or a future.
    pub(crate) fn wake(&mut self, token: Token) {
        if self.moves.is_empty() {
            return;
        }
        let source = self.sources.get(&token).copied().unwrap_or(token);
        if self.is_moving(source) {
            self.woken.insert(source);
        }
    }

    pub(crate) fn on_time(&mut self, now: Instant) {
        self.copier.on_time(now);
        while let Some(source) = self.timers.expired(now) {
            self.wake(source);
        }
    }

    /// The controller has assigned a replica to the log directory with this id.
    pub(crate) fn on_assigned(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        key: PartitionKey,
        id: Uuid,
    ) {
        let Some(source) = logs.find(key) else { return };
        let has_id = |directory: u16| cx.setup.log_directories[usize::from(directory)].id == id;
        if has_id(logs[source].directory()) && self.reverting.remove(&source) {
            logs[source].set_ack_limit(None);
            self.events.push_back((source, MoveEvent::AckLimitRaised));
        }
        if let Some(state) = self.moves.get_mut(&source)
            && let (Stage::Assigning, Some(future)) = (state.stage, state.future)
            && has_id(state.target)
        {
            state.stage = mark(cx, logs, LogPair { source, future });
        }
    }

    pub(crate) fn on_file(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        (source, future): (Token, Token),
        step: MoveStep,
        outcome: FileOutcome,
    ) {
        // The effect may belong to an earlier move of the same partition.
        let state = self.moves.get(&source).filter(|it| it.future.is_none_or(|it| it == future));
        let Some(state) = state else { return };
        let pair = LogPair { source, future };
        match (step, state.stage) {
            (MoveStep::Read, stage) if stage.is_copying() => {
                if let Err(error) = self.copier.on_read(cx.now, logs, pair, outcome.read()) {
                    self.on_copy_error(cx, logs, source, error);
                }
            }
            (MoveStep::Mark, Stage::Marking(mark)) => {
                self.on_marked(cx, logs, pair, mark, outcome.done());
            }
            (MoveStep::SyncDeletion, Stage::Cancelling) => match outcome.done() {
                Err(cause) if state.future.is_some() => {
                    self.events.push_back((future, MoveEvent::DiskError(cause.to_string())));
                }
                _ => self.complete(cx, logs, source),
            },
            _ => {}
        }
        self.wake(source);
    }

    pub(crate) fn on_future_event(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        future: Token,
        event: LogEvent,
    ) {
        let source = self.sources[&future];
        let (pair, partition) = (LogPair { source, future }, logs[future].partition());
        let Move { stage, target, .. } = *self.state(source);
        match event {
            LogEvent::Opened(_) => {
                logs[future].on_opened();
                logs[future].forget_lost_end();
            }
            LogEvent::Written { .. } | LogEvent::Synced { .. } => {
                self.copier.on_written(logs, pair);
                pair.copy_high_watermark(logs);
                if stage.limits_acks() {
                    pair.update_ack_limit(logs);
                    self.events.push_back((source, MoveEvent::AckLimitRaised));
                }
            }
            LogEvent::Truncated if stage == Stage::Truncating => {
                self.copier.start(pair, cx.setup.tuning);
                self.state(source).stage = Stage::Copying;
            }
            LogEvent::Moved => self.promote(cx, logs, pair),
            LogEvent::Renamed => {
                let directory = cx.setup.log_directories[usize::from(target)].path.clone();
                let token = MoveStep::SyncDeletion;
                pair.submit(cx, FileEffect::SyncDirectory { token, directory });
            }
            LogEvent::RolledBack { cause, .. } => {
                tracing::warn!(%partition, %cause, "disk full, cannot extend the future replica");
                self.copier.on_disk_full(cx.now.mono, source);
                if stage.limits_acks() {
                    self.cancel(cx, logs, source);
                }
            }
            LogEvent::NoSpace { cause } => {
                tracing::warn!(%partition, %cause, "disk full, cannot open the future replica yet");
            }
            LogEvent::Closed { .. } => self.events.push_back((future, MoveEvent::Closed)),
            LogEvent::NotClosed { cause } => {
                tracing::warn!(%partition, %cause, "cannot close the future replica");
                self.events.push_back((future, MoveEvent::NeedsRecovery));
                self.events.push_back((future, MoveEvent::Closed));
            }
            LogEvent::Failed { cause } => {
                self.events.push_back((future, MoveEvent::DiskError(cause.to_string())));
            }
            LogEvent::Unreadable { message: error } => {
                tracing::error!(%partition, "the future replica is unreadable: {error}");
                self.events.push_back((future, MoveEvent::NeedsRecovery));
                self.on_future_failed(cx, logs, source);
                logs.discard(future);
            }
            LogEvent::Deleted => {
                self.detach_future(source);
                logs.remove(future);
            }
            _ => {}
        }
    }

    /// The source has the name of a deleted log, or its own name again.
    pub(crate) fn on_source_renamed(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        source: Token,
    ) {
        let Some(state) = self.moves.get_mut(&source) else { return };
        if state.stage != Stage::Restoring {
            state.stage = Stage::Promoting;
            let future = state.future.expect("a move without a future is restoring");
            return rename_to_current(cx, logs, future);
        }
        if logs[source].directory_name() != logs[source].partition().to_string().as_str() {
            return rename_to_current(cx, logs, source);
        }
        logs[source].resume();
        logs.schedule_flush(source);
        self.abandon(logs, source);
        self.events.push_back((source, MoveEvent::Finished));
    }

    /// Ends the move of a deleted log. Returns its future, if the deletion of that starts now.
    pub(crate) fn on_source_deleted(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        source: Token,
    ) -> Option<Token> {
        self.reverting.remove(&source);
        logs[source].set_paused(false);
        let future = self.future_of(source).filter(|it| logs[*it].state() != LogState::Failed);
        self.remove(source).filter(|state| state.stage != Stage::Cancelling)?;
        let id = self.deletion_id(cx, &logs[future?]);
        logs.run(cx, future?, |log, _, effects, _| log.delete(id, effects));
        future
    }

    /// A log has gone offline. The future of an offline source stays for the next start.
    pub(crate) fn on_offline(&mut self, cx: &mut Context<'_>, logs: &mut LogSet, token: Token) {
        if let Some(&source) = self.sources.get(&token) {
            self.on_future_failed(cx, logs, source);
        } else if let Some(state) = self.moves.get_mut(&token) {
            state.next_target = None;
            if state.stage != Stage::Cancelling {
                state.stage = Stage::Stalled;
            }
            logs[token].set_paused(false);
            self.reverting.remove(&token);
            self.copier.stop(token);
        }
    }

    fn on_future_failed(&mut self, cx: &mut Context<'_>, logs: &mut LogSet, source: Token) {
        let stage = self.state(source).stage;
        if logs[source].state() == LogState::Failed {
            // The source may be renamed already, so an assignment to the complete future stays.
            self.remove(source);
            self.reverting.remove(&source);
            logs[source].set_paused(false);
            self.events.push_back((source, MoveEvent::Offline));
        } else if stage.is_renaming() {
            // The assignment stays until the source has its name back. Otherwise a restart would
            // create an empty log.
            self.detach_future(source);
            self.state(source).stage = Stage::Restoring;
            if stage == Stage::Promoting {
                rename_to_current(cx, logs, source);
            }
        } else {
            self.abandon(logs, source);
        }
    }

    /// Ends a move whose future is lost.
    fn abandon(&mut self, logs: &mut LogSet, source: Token) {
        self.revert_assignment(logs, source);
        self.remove(source);
        self.resume(logs, source);
    }

    fn on_copy_error(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        source: Token,
        error: CopyError,
    ) {
        match error {
            CopyError::Diverged => self.restart(cx, logs, source),
            CopyError::Disk(error) => self.events.push_back((source, MoveEvent::DiskError(error))),
            CopyError::Corrupt(error) => {
                let partition = logs[source].partition();
                tracing::error!(%partition, "cannot copy the log to another directory: {error}");
                if self.state(source).stage.limits_acks() {
                    self.cancel(cx, logs, source);
                }
            }
        }
    }

    fn on_marked(
        &mut self,
        cx: &mut Context<'_>,
        logs: &LogSet,
        pair: LogPair,
        mark: Mark,
        result: IoResult<()>,
    ) {
        let LogPair { source, future } = pair;
        self.state(source).stage = match result {
            Err(cause) if cause.kind == IoErrorKind::NoSpace => {
                let (partition, at) = (logs[source].partition(), cx.now.mono + DISK_FULL_BACKOFF);
                tracing::warn!(%partition, %cause, "disk full, postponing the replica move");
                self.timers.set(at, source);
                Stage::Marking(Mark::RetryAt(at))
            }
            Err(cause) => {
                return self.events.push_back((future, MoveEvent::DiskError(cause.to_string())));
            }
            Ok(()) if mark == Mark::Creating => {
                let directory = logs[future].path().to_path_buf();
                pair.submit(cx, FileEffect::SyncDirectory { token: MoveStep::Mark, directory });
                Stage::Marking(Mark::Syncing)
            }
            Ok(()) => Stage::Quiescing,
        };
    }

    fn promote(&mut self, cx: &mut Context<'_>, logs: &mut LogSet, pair: LogPair) {
        let source = pair.source;
        logs.promote(cx, source, pair.future);
        // A marker that survives a crash is removed when the log opens.
        let path = logs[source].path().join(FUTURE_MARKER);
        pair.submit(cx, FileEffect::Remove { token: MoveStep::Unmark, path, files: Vec::new() });
        let (partition, target) = (logs[source].partition(), logs[source].directory());
        let directory = cx.setup.log_directories[usize::from(target)].path.display();
        tracing::info!(%partition, %directory, "replica move completed");
        self.events.push_back((source, MoveEvent::Promoted));
        self.resume(logs, source);
        logs.schedule_flush(source);
        self.complete(cx, logs, source);
        self.events.push_back((source, MoveEvent::Finished));
    }
}

/// Starts to create the marker file.
fn mark(cx: &mut Context<'_>, logs: &LogSet, pair: LogPair) -> Stage {
    let file = FileRef::new(logs[pair.future].path().join(FUTURE_MARKER));
    pair.submit(cx, FileEffect::Truncate { token: MoveStep::Mark, file, length: 0 });
    Stage::Marking(Mark::Creating)
}

fn rename_to_current(cx: &mut Context<'_>, logs: &mut LogSet, token: Token) {
    let name = logs[token].partition().to_string();
    logs.run(cx, token, |log, _, effects, _| log.rename(&name, effects));
}
