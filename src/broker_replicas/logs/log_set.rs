//! The logs of a shard and their I/O: file effects, timers, and one write per log and turn.

use std::collections::VecDeque;
use std::ops::{Index, IndexMut};
use std::path::PathBuf;
use std::sync::Arc;

use base::{
    Instant, Map, Now, Offset, RecentMap, SortedMap, SortedSet, Timers, Token, TopicPartition,
};
use bytes::Bytes;
use commitlog::{CopyKind, CopyRoom, CopySpace, WriteQueues};
use commitlog::{Log, LogConfig, LogEffects, LogEvent, LogParams, LogState, LogStep};
use io_api::{FileEffect, FileOutcome, IoRates, IoSample, Tunable, Tuning};
use shard_messages::{DiskSpace, PartitionKey};

use super::config::PartitionConfig;
use super::log_slab::LogSlab;
use super::managed_log::{ManagedLog, StoredLog};
use super::scheduler::{DirtyBudget, Scheduler};
use crate::context::Context;
use crate::files::{FileStep, ReplicaStep};
use crate::setup::Setup;
use crate::topics::is_internal;

/// Partitions of one shard.
const PARTITIONS_MAX: usize = 1 << 20;
/// Future replicas, and deleted logs that wait for `file.delete.delay.ms`. No move starts beyond.
const EXTRA_LOGS_MAX: usize = 1 << 16;
/// Timers that run in one turn. Each may remove or sync files.
const TIMERS_PER_TURN: Tunable = Tunable::new("log timers", 1, 64);
/// Logs that stop waiting for the disk in one turn. Each then has a write.
const RESUMED_PER_TURN: Tunable = Tunable::new("resumed logs", 1, 256);

/// The log of a partition that is assigned to this shard.
#[derive(Debug)]
pub struct NewLog {
    pub key: PartitionKey,
    pub name: TopicPartition,
    /// The index of its log directory.
    pub directory: u16,
    /// The partition's own directory.
    pub path: PathBuf,
    pub config: Arc<PartitionConfig>,
    pub stored: StoredLog,
    /// For a log that is absent at startup: whether it may have existed before.
    pub is_lost: Option<bool>,
    /// Whether an absent log is created only after [`LogSet::release_creations`].
    pub is_held: bool,
    /// See [`Log::use_summary`].
    pub summary: Option<Bytes>,
}

#[derive(Clone, Copy, Debug)]
enum Timer {
    /// Requested by the log itself.
    Log(Token),
    /// `flush.ms` has passed.
    Flush(Token),
    /// The pause for an election ends, or paced work is due. The turn's flush resumes the work.
    Resume,
}

/// All logs of a shard. A partition's token stays the same when its log moves.
#[derive(Debug)]
pub struct LogSet {
    logs: LogSlab,
    /// Excludes future replicas and deleted logs.
    current: RecentMap<PartitionKey, Token>,

    /// Current logs that are opening, truncating or paused.
    loading: SortedSet<Token>,
    /// The first effects of the creations that are held back.
    held: SortedMap<Token, LogEffects>,
    /// By log directory: the logs and future replicas that were opened from existing files.
    opened_existing: SortedMap<u16, usize>,
    /// False while the topic configs may be older than the logs.
    are_configs_current: bool,
    /// Logs that have had a [`Log::sync_need`] in this turn.
    unsynced: VecDeque<Token>,
    /// Logs to flush at the end of the turn.
    unflushed: Vec<Token>,
    pub(super) scheduler: Scheduler,
    /// Whether [`Self::resume_blocked`] has stopped at its limit.
    may_resume_more: bool,
    /// The log directories that are short of space.
    short: Map<u16, DiskSpace>,
    /// The node's rooms for protective copies, by the index of the log directory.
    copy_rooms: Vec<CopyRoom>,
    tuning: Tuning,
    /// How often an intact log was found damaged.
    damages: u64,
    /// The logs that may be damaged or unchecked, so that a report need not visit the others.
    reportable: SortedSet<PartitionKey>,
    /// The missing offsets that no replica could supply.
    lost_offsets: u64,
    timers: Timers<Timer>,
    /// The earliest [`Timer::Log`] of each log.
    deadlines: Map<Token, Instant>,
    events: VecDeque<(Token, LogEvent)>,
    spare_queues: WriteQueues,
    /// Scratch buffers, empty between calls.
    new_effects: LogEffects,
    new_events: Vec<LogEvent>,
}

impl Index<Token> for LogSet {
    type Output = ManagedLog;

    #[inline]
    fn index(&self, token: Token) -> &ManagedLog {
        self.logs.get(token).expect("a log in use exists")
    }
}

impl IndexMut<Token> for LogSet {
    #[inline]
    fn index_mut(&mut self, token: Token) -> &mut ManagedLog {
        self.logs.get_mut(token).expect("a log in use exists")
    }
}

/// Membership.
impl LogSet {
    pub(super) fn new(setup: &Setup) -> Self {
        Self {
            tuning: setup.tuning,
            damages: 0,
            reportable: SortedSet::new(),
            lost_offsets: 0,
            logs: LogSlab::new(PARTITIONS_MAX + EXTRA_LOGS_MAX),
            current: RecentMap::default(),

            loading: SortedSet::new(),
            held: SortedMap::new(),
            opened_existing: SortedMap::new(),
            are_configs_current: false,
            unsynced: VecDeque::new(),
            unflushed: Vec::new(),
            scheduler: Scheduler::new(setup),
            may_resume_more: false,
            short: Map::default(),
            copy_rooms: setup.shared.copy_rooms.clone(),
            timers: Timers::default(),
            deadlines: Map::default(),
            events: VecDeque::new(),
            spare_queues: WriteQueues::default(),
            new_effects: Vec::new(),
            new_events: Vec::new(),
        }
    }

    /// Starts to open or create the current log of a partition.
    pub(crate) fn open(&mut self, cx: &mut Context<'_>, new: NewLog) -> Token {
        let NewLog { key, name, directory, path, config, stored, is_lost, is_held, summary } = new;
        // Coordinators need their logs without asking for them.
        let is_awaited = is_internal(&name.topic);
        let params = LogParams {
            directory: path,
            config: self.log_config(&config, &name),
            partition: name,
            topic_id: key.topic,
            renames_strays: true,
        };
        let mut effects = LogEffects::new();
        let token = self.insert(cx, |_| {
            let mut log = match stored {
                StoredLog::Existing(checkpoints, _) => Log::open(params, checkpoints, &mut effects),
                StoredLog::Absent => Log::create(params, &mut effects),
                StoredLog::Offline => Log::offline(params),
            };
            summary.into_iter().for_each(|it| log.use_summary(it));
            ManagedLog::new(log, key, directory, config, stored)
        });
        self[token].opened_at = cx.now.mono;
        match stored {
            StoredLog::Existing(..) => self.scheduler.recoveries.push(directory, token, effects),
            StoredLog::Absent if is_held => _ = self.held.insert(token, effects),
            StoredLog::Absent => self.scheduler.creations.push(directory, token, effects),
            StoredLog::Offline => {}
        }
        if let Some(is_lost) = is_lost {
            self[token].set_absent_at_startup(is_lost);
        }
        if is_awaited {
            self.hasten(token);
        }
        self.start_opening(cx);
        self.make_current(token);
        self.set_loading(token, self[token].state() == LogState::Opening);
        token
    }

    /// Creates the log ahead of those that no request waits for, unless it exists.
    #[cold]
    pub(crate) fn hasten(&mut self, token: Token) {
        if self[token].is_unused() {
            self[token].set_awaited();
            self.scheduler.creations.hasten(self[token].directory(), token);
        }
    }

    /// Returns whether the log's creation had not begun, so that it will never have files.
    pub(super) fn cancel_creation(&mut self, token: Token) -> bool {
        self.held.remove(&token).is_some()
            || (self[token].is_being_created()
                && self.scheduler.creations.cancel(self[token].directory(), token))
    }

    /// Queues the creations that were held back, except those for which `is_held` is still true.
    pub fn release_creations(&mut self, is_held: impl Fn(PartitionKey) -> bool) {
        let tokens = self.held.keys().copied().filter(|token| !is_held(self[*token].key()));
        for token in Vec::from_iter(tokens) {
            let (directory, effects) = (self[token].directory(), self.held.remove(&token));
            self.scheduler.creations.push(directory, token, effects.expect("it was just listed"));
            if !self[token].is_unused() {
                self.scheduler.creations.hasten(directory, token);
            }
        }
    }

    /// Whether a log that was found at startup is still opening, and does not wait for space.
    pub fn is_recovering(&self) -> bool {
        self.scheduler.recoveries.logs().any(|it| self.get(it).is_some_and(ManagedLog::is_opening))
    }

    /// Returns whether its partition had no current log.
    fn make_current(&mut self, token: Token) -> bool {
        self[token].is_current = true;
        let previous = self.current.insert(self[token].key(), token);
        previous.inspect(|previous| self[*previous].is_current = false).is_none()
    }

    pub(super) fn log_config(&self, config: &PartitionConfig, name: &TopicPartition) -> LogConfig {
        LogConfig { tuning: self.tuning, ..config.for_log(name, self.are_configs_current) }
    }

    pub(super) fn reconfigure(&mut self, token: Token, config: Arc<PartitionConfig>) {
        let is_current = self.are_configs_current;
        self[token].reconfigure(config, is_current);
    }

    /// Ends [`commitlog::Tiering::Unknown`], once the topic configs are at least as recent as those
    /// of this node's previous process.
    pub fn on_configs_current(&mut self) {
        if !std::mem::replace(&mut self.are_configs_current, true) {
            for (token, log) in
                self.logs.iter_mut().filter(|(_, log)| log.config().log.may_become_tiered)
            {
                log.reconfigure(Arc::clone(log.config()), true);
                log.hold_back_if_incomplete();
                self.events.extend(log.needs_care().then_some((token, LogEvent::NeedsCare)));
            }
        }
    }

    /// The current log of a partition.
    #[inline]
    pub fn find(&self, key: PartitionKey) -> Option<Token> {
        self.current.get(&key).copied()
    }

    /// [`Self::find`] for a caller that has found the partition's log before, as `last`.
    #[inline(always)]
    pub(crate) fn find_again(&self, key: PartitionKey, last: Token) -> Option<Token> {
        debug_assert!(self.get(last).is_none_or(|log| log.key() == key), "it is another log");
        if self.is_current(last) { Some(last) } else { self.find(key) }
    }

    pub(crate) fn get(&self, token: Token) -> Option<&ManagedLog> {
        self.logs.get(token)
    }

    #[inline(always)]
    pub(crate) fn is_current(&self, token: Token) -> bool {
        let Some(log) = self.get(token) else { return false };
        debug_assert_eq!(log.is_current, self.find(log.key()) == Some(token));
        log.is_current
    }

    pub fn is_any_loading(&self) -> bool {
        !self.loading.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Token, &ManagedLog)> {
        self.logs.iter()
    }

    /// The number of logs that were visited since the last call.
    pub(crate) fn take_visits(&self) -> usize {
        self.logs.visits.take()
    }

    /// The number of places for logs, used or not. A scan that spans turns continues by these.
    pub(super) fn slot_count(&self) -> usize {
        self.logs.slot_count()
    }

    pub(super) fn at(&self, slot: usize) -> Option<(Token, &ManagedLog)> {
        self.logs.at(slot)
    }

    pub(super) fn current(&self) -> impl Iterator<Item = Token> {
        self.current.values().copied()
    }

    pub(super) fn loading(&self) -> impl Iterator<Item = &ManagedLog> {
        self.loading.iter().filter_map(|token| self.get(*token))
    }

    pub(super) fn opened_existing(&self) -> impl Iterator<Item = (u16, usize)> {
        self.opened_existing.iter().map(|(directory, count)| (*directory, *count))
    }

    pub(super) fn set_loading(&mut self, token: Token, is_loading: bool) {
        if is_loading {
            self.loading.insert(token);
        } else {
            self.loading.remove(&token);
        }
    }

    /// Visits the current logs among `count` slots. Returns where the scan continues, if it does.
    pub(super) fn scan(
        &mut self,
        from: usize,
        count: usize,
        mut visit: impl FnMut(&mut Self, Token),
    ) -> Option<usize> {
        let end = from.saturating_add(count).min(self.logs.slot_count());
        for slot in from..end {
            if let Some((token, _)) = self.logs.at(slot)
                && self.is_current(token)
            {
                visit(self, token);
            }
        }
        (end < self.logs.slot_count()).then_some(end)
    }

    pub(super) fn has_room_for_future(&self) -> bool {
        self.logs.len() < self.current.len() + EXTRA_LOGS_MAX
    }

    /// Adds a log without making it current.
    pub(super) fn insert(
        &mut self,
        cx: &mut Context<'_>,
        open: impl FnOnce(&mut LogEffects) -> ManagedLog,
    ) -> Token {
        let mut log = open(&mut self.new_effects);
        let directory = cx.setup.log_directories.get(usize::from(log.directory()));
        if directory.is_some_and(|it| it.is_xfs) {
            log.expect_speculative_preallocation();
        }
        log.set_space(self.space(log.directory()));
        log.pace_maintenance();
        let set_aside = cx.setup.shared.set_aside.for_topic(log.key().topic, cx.expiry_guard());
        log.set_corrupt_aside(&set_aside);
        log.guard_expiry(cx.expiry_guard());
        log.share_cache_memory(&cx.setup.shared.logs.caches);
        if log.is_opening_existing() {
            *self.opened_existing.entry(log.directory()).or_default() += 1;
        }
        let token = self.logs.insert(Box::new(log));
        submit(cx, token, &mut self.new_effects);
        token
    }

    /// The log is no longer the current one of its partition.
    pub(super) fn retire(&mut self, token: Token) {
        if std::mem::take(&mut self[token].is_current) {
            self.current.remove(&self[token].key());
        }
        self.set_loading(token, false);
    }

    /// Queues [`LogEvent::Deleted`] for a log that will not report it itself.
    pub(super) fn discard(&mut self, token: Token) {
        self.events.push_back((token, LogEvent::Deleted));
    }

    pub(super) fn remove(&mut self, token: Token) {
        if let Some(log) = self.logs.remove(token) {
            log.withdraw();
            self.scheduler.write_back.update(log.directory(), token, 0, false);
        }
    }

    /// Removes a current log without file operations in flight, for another shard to adopt.
    pub(super) fn release(&mut self, token: Token) -> Box<ManagedLog> {
        self.current.remove(&self[token].key());
        self.scheduler.write_back.forget(self[token].directory(), token);
        self.deadlines.remove(&token);
        self.logs.remove(token).expect("a log in use exists")
    }

    /// Makes a released log current. Its timers were left on the other shard.
    pub(super) fn adopt(&mut self, mut log: Box<ManagedLog>) -> Token {
        let (directory, sync_at) = (log.directory(), log.sync_at());
        log.set_space(self.space(directory));
        let token = self.logs.insert(log);
        assert!(self.make_current(token), "a partition has one owner");
        if let Some(at) = sync_at {
            self.timers.set(at, Timer::Flush(token));
        }
        self.on_integrity_changed_if_needed(token);
        self.schedule_flush(token);
        token
    }

    /// Gives a partition the files of its future replica, and schedules the old ones for deletion.
    pub(super) fn promote(&mut self, cx: &mut Context<'_>, source: Token, future: Token) {
        for token in [source, future] {
            self.scheduler.write_back.forget(self[token].directory(), token);
            self.deadlines.remove(&token);
        }
        let mut old = self.logs.remove(future).expect("the future replica exists");
        self.run(cx, source, |log, now, effects, _| {
            log.swap_files(&mut old);
            log.promote(now, &mut old, effects);
            // Its request would be queued under the other token.
            log.maintain(now, effects);
        });
        old.delete_renamed(cx.now);
        let old = self.logs.insert(old);
        self.set_timer(old);
        self.set_timer(source);
    }
}

/// I/O.
impl LogSet {
    /// Runs an operation of a log, submits its file effects and queues its events.
    pub(crate) fn run<R>(
        &mut self,
        cx: &mut Context<'_>,
        token: Token,
        operation: impl FnOnce(&mut ManagedLog, Now, &mut LogEffects, &mut Vec<LogEvent>) -> R,
    ) -> R {
        let log = self.logs.get_mut(token).expect("a log in use exists");
        let result = operation(log, cx.now, &mut self.new_effects, &mut self.new_events);
        if log.take_maintenance_request() {
            self.scheduler.maintenance.push(log.directory(), token, ());
            self.schedule_flush(token);
        }
        submit(cx, token, &mut self.new_effects);
        if !self.new_events.is_empty() {
            self.queue_events(token);
        }
        result
    }

    /// A log that is about to get a batch. See [`commitlog::SteadyLog::borrow_queues`].
    #[inline(always)]
    pub(crate) fn for_append(&mut self, token: Token) -> &mut ManagedLog {
        let log = self.logs.get_mut(token).expect("a log in use exists");
        log.borrow_queues(&mut self.spare_queues);
        log
    }

    /// Passes an outcome to its log.
    pub(super) fn on_file(
        &mut self,
        cx: &mut Context<'_>,
        (token, step): (Token, LogStep),
        outcome: FileOutcome,
    ) {
        let removal = self.run(cx, token, |log, now, effects, events| {
            log.on_file(now, step, outcome, effects, events);
            if log.needs_care() && log.has_news() {
                events.push(LogEvent::NeedsCare);
            }
            let is_removal = log.state() == LogState::Deleting
                && matches!(effects[..], [FileEffect::Discard { .. }]);
            is_removal.then(|| std::mem::take(effects))
        });
        if let Some(effects) = removal {
            self.scheduler.removals.push(self[token].directory(), token, effects);
        }
        self.schedule_flush(token);
    }

    /// See [`commitlog::SteadyLog::try_complete_write`].
    #[inline(always)]
    pub(super) fn try_complete_write(&mut self, cx: &mut Context<'_>, token: Token) -> bool {
        let Some(log) = self.logs.get_mut(token) else { return false };
        if !self.events.is_empty()
            || !log.try_complete_write(&mut self.spare_queues, &mut self.new_effects)
        {
            return false;
        }
        if log.take_maintenance_request() {
            self.scheduler.maintenance.push(log.directory(), token, ());
        } else if self.new_effects.is_empty() && !log.needs_flush() && log.sync_need().is_none() {
            // Only written bytes can be written back.
            let (bytes, is_in_flight) = (log.dirty_bytes(), log.is_writing_back());
            self.scheduler.write_back.update(log.directory(), token, bytes, is_in_flight);
            return true;
        }
        submit(cx, token, &mut self.new_effects);
        self.schedule_flush(token);
        true
    }

    #[inline(never)]
    fn queue_events(&mut self, token: Token) {
        for event in self.new_events.drain(..) {
            self.events.push_back((token, event));
        }
    }

    /// Flushes the log at the end of the turn.
    #[inline(always)]
    pub(crate) fn schedule_flush(&mut self, token: Token) {
        if self.unflushed.last() != Some(&token) {
            self.unflushed.push(token);
        }
    }

    /// Issues one write per scheduled log, and the syncs and write-backs that are due.
    pub(crate) fn flush(&mut self, cx: &mut Context<'_>) {
        for index in 0..self.unflushed.len() {
            let token = self.unflushed[index];
            let Some(log) = self.logs.get_mut(token) else { continue };
            if let Some(at) = log.flush(cx.now, &mut self.new_effects) {
                self.timers.set(at, Timer::Flush(token));
            }
            if log.sync_need().is_some() {
                self.unsynced.push_back(token);
            }
            if log.take_maintenance_request() {
                self.scheduler.maintenance.push(log.directory(), token, ());
            }
            self.scheduler.write_back.update(
                log.directory(),
                token,
                log.dirty_bytes(),
                log.is_writing_back(),
            );
            if log.next_timer().is_some() {
                self.set_timer(token);
            }
            submit_flush(cx, token, &mut self.new_effects);
        }
        self.unflushed.clear();
        let paused = self.scheduler.election_pause.directory_at(cx.now.mono);
        self.scheduler.write_back.start_due(cx.now.mono, paused, |token| {
            let Some(log) = self.logs.get_mut(token) else { return false };
            log.set_memory_short(self.scheduler.is_memory_short);
            log.write_back(&mut self.new_effects);
            submit(cx, token, &mut self.new_effects);
            log.is_writing_back()
        });
        if !self.scheduler.creations.is_empty() || !self.scheduler.recoveries.is_empty() {
            let is_opening = |token| self.logs.get(token).is_some_and(ManagedLog::is_opening);
            self.scheduler.creations.retain_running(is_opening);
            self.scheduler.recoveries.retain_running(is_opening);
            self.start_opening(cx);
        }
        if !self.scheduler.maintenance.is_empty() {
            self.start_maintenance(cx);
        }
        if !self.scheduler.removals.is_empty() {
            self.start_removals(cx);
        }
    }

    #[inline(never)]
    fn start_opening(&mut self, cx: &mut Context<'_>) {
        let mut wake_at = |at| _ = self.timers.set(at, Timer::Resume);
        while let Some((token, mut effects)) = self.scheduler.next_opened(cx.now.mono, &mut wake_at)
        {
            submit(cx, token, &mut effects);
        }
    }

    #[inline(never)]
    fn start_removals(&mut self, cx: &mut Context<'_>) {
        let is_deleting = |it| self.logs.get(it).is_some_and(|it| it.state() == LogState::Deleting);
        loop {
            // A log with a timer waits to try again.
            self.scheduler.removals.retain_running(|it| {
                is_deleting(it) && self.logs.get(it).is_some_and(|it| it.next_timer().is_none())
            });
            let wake_at = |at| _ = self.timers.set(at, Timer::Resume);
            let Some((token, mut effects)) = self.scheduler.next_removed(cx.now.mono, wake_at)
            else {
                break;
            };
            if is_deleting(token) {
                submit(cx, token, &mut effects);
            }
        }
    }

    #[inline(never)]
    fn start_maintenance(&mut self, cx: &mut Context<'_>) {
        loop {
            let is_running = |it| self.logs.get(it).is_some_and(|log| log.is_maintaining());
            self.scheduler.maintenance.retain_running(is_running);
            let wake_at = |at| _ = self.timers.set(at, Timer::Resume);
            let Some(token) = self.scheduler.next_maintained(cx.now.mono, wake_at) else { break };
            if self.get(token).is_some() {
                self.run(cx, token, |log, now, effects, _| log.maintain(now, effects));
            }
        }
    }

    /// Starts no further creation. Returns the logs whose creation is running, and is cancelled.
    pub(super) fn stop_creations(&mut self) -> (Vec<Token>, SortedSet<Token>) {
        let (mut running, mut cancelled) = self.scheduler.creations.stop();
        cancelled.extend(std::mem::take(&mut self.held).keys());
        // They have no files, so they leave nothing to recover.
        cancelled.iter().for_each(|token| self.set_loading(*token, false));
        running.retain(|token| self.is_current(*token));
        running.retain(|it| self[*it].state() == LogState::Opening && !self[*it].waits_for_space());
        (running, cancelled.into_iter().collect())
    }

    /// Pauses write-back in the directory of the metadata log during an election of the quorum.
    pub fn set_electing(&mut self, now: Instant, is_electing: bool) {
        if let Some(until) = self.scheduler.election_pause.set_electing(now, is_electing) {
            self.timers.set(until, Timer::Resume);
        }
    }

    pub(super) fn needs_flush(&self) -> bool {
        !self.unflushed.is_empty() || self.may_resume_more
    }

    #[inline]
    pub(super) fn next_unsynced(&mut self) -> Option<Token> {
        self.unsynced.pop_front()
    }

    /// Prepares a log for a move to another shard or log directory, where no entry is tracked.
    pub(crate) fn leave_journal(&mut self, cx: &mut Context<'_>, token: Token) {
        self.run(cx, token, |log, now, effects, _| log.avoid_journal(now, effects));
    }

    pub(super) fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    pub(super) fn next_event(&mut self) -> Option<(Token, LogEvent)> {
        self.events.pop_front()
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.timers.next_at()
    }

    pub(super) fn on_time(&mut self, cx: &mut Context<'_>) {
        for _ in 0..TIMERS_PER_TURN.count(self.tuning) {
            let Some(timer) = self.timers.expired(cx.now.mono) else { break };
            match timer {
                Timer::Log(token) => {
                    self.deadlines.remove(&token);
                    if self.get(token).is_some() {
                        self.run(cx, token, |log, now, effects, events| {
                            log.on_timer(now, effects, events);
                        });
                        self.schedule_flush(token);
                    }
                }
                Timer::Flush(token) if self.get(token).is_some() => {
                    self.run(cx, token, |log, now, effects, _| log.on_flush_timer(now, effects));
                }
                Timer::Flush(_) | Timer::Resume => {}
            }
        }
    }

    fn set_timer(&mut self, token: Token) {
        let Some(at) = self[token].next_timer() else { return };
        if self.deadlines.get(&token).is_none_or(|set| at < *set) {
            self.deadlines.insert(token, at);
            self.timers.set(at, Timer::Log(token));
        }
    }
}

fn is_reportable(log: &ManagedLog) -> bool {
    log.has_damaged_segments() || log.has_unverified_bytes() || log.has_unchecked_ends()
}

/// Damage.
impl LogSet {
    /// Has the segment with `offset` checked, because a reader has failed there.
    pub(crate) fn suspect(&mut self, token: Token, offset: Offset) {
        self[token].suspect(offset);
        self.on_integrity_changed(token);
    }

    /// The log's damage or its due checks have changed.
    pub(crate) fn on_integrity_changed(&mut self, token: Token) {
        self.events.push_back((token, LogEvent::NeedsCare));
        self.schedule_flush(token);
    }

    pub(crate) fn on_integrity_changed_if_needed(&mut self, token: Token) {
        if self[token].needs_care() || self[token].doubtful_gap(0).is_some() {
            self.on_integrity_changed(token);
        }
    }

    pub(super) fn count_damage(&mut self, token: Token) {
        self.damages += u64::from(self[token].report_condition());
        if is_reportable(&self[token]) {
            self.reportable.insert(self[token].key());
        }
    }

    /// The current logs that are damaged, or that have yet to be checked after the start.
    pub(crate) fn reportable(&mut self) -> Vec<Token> {
        let (mut keys, mut tokens) = (std::mem::take(&mut self.reportable), Vec::new());
        keys.retain(|key| {
            let token = self.find(*key).filter(|token| is_reportable(&self[*token]));
            tokens.extend(token);
            token.is_some()
        });
        self.reportable = keys;
        tokens
    }

    pub(crate) fn count_lost(&mut self, offsets: u64) {
        self.lost_offsets = self.lost_offsets.saturating_add(offsets);
    }

    pub(crate) fn lost_offsets(&self) -> u64 {
        self.lost_offsets
    }

    pub(crate) fn damages(&self) -> u64 {
        self.damages
    }
}

/// Backpressure.
impl LogSet {
    pub(crate) fn schedule_io(
        &mut self,
        setup: &Setup,
        now: Instant,
        sample: &IoSample,
    ) -> &IoRates {
        self.scheduler.on_sample(setup, now, sample, |it| !self.short.contains_key(&it))
    }

    /// For how long this core's operations have waited for a directory.
    pub(crate) fn stall(&self, directory: u16) -> io_api::DiskStall {
        self.scheduler.sample(directory).stall
    }

    pub(crate) fn write_back(&self) -> &DirtyBudget {
        &self.scheduler.write_back
    }

    #[inline]
    pub fn space(&self, directory: u16) -> DiskSpace {
        self.short.get(&directory).copied().unwrap_or_default()
    }

    /// Reserves space for a copy of records that another replica has. `None` if the bytes would not
    /// leave the margin for live traffic.
    pub fn reserve_for_copy(&self, directory: u16, bytes: u64) -> Option<CopySpace> {
        self.copy_rooms[usize::from(directory)].reserve(CopyKind::Replaceable, bytes)
    }

    /// Whether the copies of [`Self::reserve_for_copy`] must be abandoned, because live traffic
    /// needs their space.
    pub fn needs_room(&self, directory: u16) -> bool {
        self.copy_rooms[usize::from(directory)].needs_room(CopyKind::Replaceable)
    }

    /// Returns the logs for which that is a change.
    pub(super) fn set_space(&mut self, directory: u16, space: DiskSpace) -> Vec<Token> {
        let old = match space {
            DiskSpace::Available => self.short.remove(&directory),
            _ => self.short.insert(directory, space),
        };
        if old.unwrap_or_default() == space {
            return Vec::new();
        }
        let affected = self.iter().filter(|(_, log)| log.directory() == directory);
        let affected: Vec<Token> = affected.map(|(token, _)| token).collect();
        for &token in &affected {
            self[token].set_space(space);
            self.set_timer(token);
        }
        affected
    }

    #[inline]
    pub(crate) fn count_dirty_bytes(&mut self, token: Token) {
        let Some(log) = self.logs.get(token) else { return };
        self.scheduler.write_back.update(
            log.directory(),
            token,
            log.dirty_bytes(),
            log.is_writing_back(),
        );
    }

    /// Counts an append to a replica that is outside the ISR.
    #[cold]
    pub(crate) fn count_catch_up(&mut self, token: Token, bytes: usize) {
        self.scheduler.count_catch_up(self[token].directory(), bytes);
    }

    /// Registers the log for [`Self::resume_blocked`].
    pub(crate) fn wait_for_disk(&mut self, token: Token) {
        self.scheduler.write_back.block(self[token].directory(), token);
    }

    pub(crate) fn cancel_disk_wait(&mut self, token: Token) {
        self.scheduler.write_back.unblock(self[token].directory(), token);
    }

    /// Calls `resume` at most once for each waiting log, while its directory has room.
    pub(crate) fn resume_blocked(&mut self, mut resume: impl FnMut(&mut Self, Token)) {
        self.may_resume_more = false;
        if !self.scheduler.write_back.has_backlog() {
            return;
        }
        for index in 0..self.unflushed.len() {
            self.count_dirty_bytes(self.unflushed[index]);
        }
        for (directory, count) in self.scheduler.write_back.blocked_counts() {
            for index in 1..=count.min(RESUMED_PER_TURN.count(self.tuning)) {
                let Some(token) = self.scheduler.write_back.next_unblocked(directory) else {
                    break;
                };
                resume(self, token);
                self.may_resume_more |= index == RESUMED_PER_TURN.count(self.tuning);
            }
        }
        self.scheduler.write_back.refresh_backlog();
    }

    /// Whether [`Self::resume_blocked`] has anything to do.
    pub(crate) fn may_have_blocked(&self) -> bool {
        self.may_resume_more || self.scheduler.write_back.has_backlog()
    }
}

#[inline]
fn submit(cx: &mut Context<'_>, token: Token, effects: &mut LogEffects) {
    if !effects.is_empty() {
        submit_all(cx, token, effects);
    }
}

/// [`submit`] for what is usually one write. With the variant known, its effect is built in place.
#[inline(always)]
fn submit_flush(cx: &mut Context<'_>, log: Token, effects: &mut LogEffects) {
    if let [FileEffect::Write { .. }] = effects[..]
        && let Some(FileEffect::Write { token, file, position, parts }) = effects.pop()
    {
        let token = cx.files.register(FileStep::Replica(ReplicaStep::Log(log, token)));
        return cx.effects.file(FileEffect::Write { token, file, position, parts });
    }
    submit(cx, log, effects);
}

#[inline(never)]
fn submit_all(cx: &mut Context<'_>, token: Token, effects: &mut LogEffects) {
    let name = |step| FileStep::Replica(ReplicaStep::Log(token, step));
    for effect in effects.drain(..) {
        cx.files.file(cx.effects, effect, name);
    }
}
