//! Routes requests, metadata changes and log updates to the components that handle them.

mod coordinator_logs;
mod delegating;
mod draining;
mod following;
mod holding;
mod leading;
mod remote_reads;
mod shard_moves;
mod tier_logs;
mod verification;
mod wake_ups;

use std::sync::Arc;

use base::{Instant, NodeId, Offset, Random, SortedSet, Token, TopicId, Uuid};
use commitlog::Checkpoints;
use io_api::FileOutcome;
use protocol::ErrorCode;
use shard_messages::{
    AppendRequest, FetchParams, FetchPartition, HealthCheck, Operation, PartitionKey, ReadCause,
    Reply, Request, RequiredAcks, ShardHealth,
};
use telemetry::{DataReport, TopicCounters};

use super::acks::{Milestone, Slot, Waiter};
use super::append::ClientBatch;
use super::append_backlog;
use super::blocker::Blocker;
use super::census::Census;
use super::coordinator_feed::{CoordinatorFeed, PartitionEvent};
use super::deferred::{Deferred, Retry};
use super::diversion::Origin;
use super::expiry::Expiry;
use super::fetch_purgatory::FetchPurgatory;
use super::follower::Followers;
use super::isr::IsrChanges;
use super::log_reports;
use super::lookups::Lookups;
use super::operations::{Operations, Slice, delete_records, must_wait};
use super::partitions::Partitions;
use super::produce_purgatory::ProducePurgatory;
use super::read::{Reader, needs_no_files};
use super::share_feed::{ShareFeed, ShareLogs};
use super::subscriptions::{SubscriptionId, Subscriptions};
use super::tier_feed::TierFeed;
use super::vitals::ReplicaHealthCheck;
use super::waiters::Waiters;
use super::waiting_batches::WaitingBatches;
use super::weak_writes::WeakWriters;
use crate::context::Context;
use crate::files::ReplicaStep;
use crate::logs::{LogManager, LogSet, LogUpdate, NewLog, PartitionConfig, ReplicaEvent};
use crate::mail::Requester;
use crate::setup::Setup;

pub use coordinator_logs::CoordinatorLogs;
pub use shard_moves::{Mobility, MovingReplica};
pub use tier_logs::TierLogs;
pub use verification::Verifications;
use wake_ups::LogChange;

/// The partitions of a shard. Every method applies the log updates that it causes before it
/// returns.
#[derive(Debug)]
pub struct ReplicaManager {
    storage: LogManager,
    partitions: Partitions,
    waiting: WaitingBatches,
    reader: Reader,
    operations: Operations,
    produces: ProducePurgatory,
    fetches: FetchPurgatory,
    subscriptions: Subscriptions,
    deferred: Deferred,
    weak: WeakWriters,
    expiry: Expiry,
    isr_changes: IsrChanges,
    /// Where the running check for lagging followers continues among the partitions.
    lag_scan: Option<usize>,
    /// The brokers that this check also adds to ISRs, because they have just been unfenced.
    unfenced: SortedSet<NodeId>,
    followers: Followers,
    feed: CoordinatorFeed,
    share_feed: ShareFeed,
    tier_feed: TierFeed,
    census: Census,
    vitals: ReplicaHealthCheck,
    next_wake_up_check: Instant,
    /// A scratch buffer, empty between calls.
    positions: Vec<(FetchPartition, Token)>,
}

/// The shard's event loop.
impl ReplicaManager {
    pub fn new(setup: &Setup, random: &Random) -> Self {
        Self {
            storage: LogManager::new(setup, random),
            partitions: Partitions::default(),
            waiting: WaitingBatches::new(setup),
            reader: Reader::new(setup),
            operations: Operations::default(),
            produces: ProducePurgatory::default(),
            fetches: FetchPurgatory::default(),
            subscriptions: Subscriptions::default(),
            deferred: Deferred::default(),
            weak: WeakWriters::default(),
            expiry: Expiry::default(),
            isr_changes: IsrChanges::default(),
            lag_scan: None,
            unfenced: SortedSet::new(),
            followers: Followers::default(),
            feed: CoordinatorFeed::default(),
            share_feed: ShareFeed::default(),
            tier_feed: TierFeed::default(),
            census: Census::new(setup.tuning),
            vitals: ReplicaHealthCheck::default(),
            next_wake_up_check: Instant::ZERO,
            positions: Vec::new(),
        }
    }

    pub fn handle_request(&mut self, cx: &mut Context<'_>, from: Requester, body: Request) {
        match body {
            Request::Append(request) => self.append(cx, from, request),
            Request::Fetch(params) => self.fetch(cx, from, params, Lookups::default()),
            Request::Session(fetch) => {
                let id = self.subscriptions.update(cx, &mut self.partitions, from, fetch);
                self.serve_session(cx, id);
            }
            Request::CloseSession(session) => {
                self.subscriptions.close(cx, &mut self.partitions, from.shard, session);
            }
            Request::Partitions(operations) => self.execute(cx, from, operations),
            Request::CancelDelayedFetch(connection) => self.fetches.cancel(from.shard, connection),
            Request::Expire => self.expiry.expire(cx.now.mono, from),
            Request::LogSizes => cx.reply(from, Reply::LogSizes(self.storage.sizes())),
            Request::LogReports(query) => {
                self.await_logs(query.wanted.iter().map(|(key, _)| *key));
                let reports = log_reports::collect(self.logs(), &self.partitions, *query);
                cx.reply(from, Reply::LogReports(reports));
            }
            Request::Damage => {
                let report = log_reports::damage(self.storage.logs_mut(), &self.partitions);
                cx.reply(from, Reply::Damage(report));
            }
            Request::Journal(directory) => {
                self.storage.on_journal_notice(cx, directory);
                self.apply_log_updates(cx);
            }
            Request::Validate(assignment) => self.waiting.appender.worker.add(assignment),
            // These only cause a turn.
            Request::RemoteRead | Request::Validated => {}
            other => base::unexpected(&other),
        }
    }

    #[inline(always)]
    pub fn on_file(&mut self, cx: &mut Context<'_>, step: ReplicaStep, done: FileOutcome) {
        match step.written_log(&done) {
            // A success owns nothing, but dropping it would cost a call.
            Some(log) if self.try_complete_write(cx, log) => std::mem::forget(done),
            _ => self.on_outcome(cx, step, done),
        }
    }

    #[inline(always)]
    fn try_complete_write(&mut self, cx: &mut Context<'_>, token: Token) -> bool {
        if !self.storage.try_complete_write(cx, token) {
            return false;
        }
        if self.partitions.get(token).is_some() {
            self.on_flushed(cx, token);
        }
        self.apply_log_updates(cx);
        true
    }

    fn on_outcome(&mut self, cx: &mut Context<'_>, step: ReplicaStep, done: FileOutcome) {
        if let FileOutcome::Read(Ok(bytes)) = &done {
            self.count_read(step, bytes.len());
        }
        self.storage.on_file(cx, step, done);
        self.apply_log_updates(cx);
    }

    pub fn on_time(&mut self, cx: &mut Context<'_>) {
        self.fetches.expire(cx.now.mono);
        let slice = self.operations.next_slice(cx.setup.tuning);
        self.run_operations(cx, slice);
        self.storage.on_time(cx);
        self.apply_log_updates(cx);
        self.waiting.verifier.on_time(cx, &mut self.produces);
        if let Some(from) = self.lag_scan {
            self.continue_lag_scan(cx, from);
        }
        self.sweep(cx);
    }

    /// Runs background work, writes the turn's appends and completes delayed fetches.
    pub fn end_of_turn(&mut self, cx: &mut Context<'_>) {
        if !self.storage.moves().0.is_empty() {
            self.advance_moves(cx);
        }
        self.operations.end_of_turn();
        if !self.waiting.backlog.is_empty() {
            let weight = self.waiting.backlog.take_slice_weight(cx.setup.tuning);
            self.append_from_backlog(cx, weight);
        }
        let logs = self.storage.logs_mut();
        self.waiting.appender.end_of_turn(cx, logs, &mut self.partitions, &mut self.produces);
        self.storage.advance_searches(cx);
        self.apply_log_updates(cx);
        self.storage.flush(cx);
        let logs = self.storage.logs_mut();
        if self.fetches.has_woken() {
            self.fetches.complete_woken(
                cx,
                (&mut self.reader, logs, &self.partitions),
                |home, it| {
                    self.waiting.diversion.blocks_fetch(home, it.partitions.iter().map(|it| it.key))
                },
                |cx, fetch, on| self.deferred.add(cx, on, Retry::DelayedFetch(fetch)),
            );
        }
        while let Some(id) = self.subscriptions.next_woken() {
            self.serve_session(cx, id);
        }
        if self.produces.len() == 0 {
            self.expiry.cancel(cx.now.mono);
        }
        self.assert_readers_woken(cx.now.mono);
    }

    /// Whether the next turn has work even if no event arrives.
    #[inline]
    pub fn has_work(&self) -> bool {
        self.waiting.has_work()
            || self.storage.has_work()
            || self.operations.has_backlog()
            || self.fetches.has_woken()
            || self.subscriptions.has_woken()
            || self.share_feed.has_changes()
    }

    /// Whether there is something for the coordinators, transactions or share groups to take.
    #[inline]
    pub fn has_coordinator_work(&self) -> bool {
        self.feed.has_events()
            || self.waiting.verifier.has_requests()
            || self.share_feed.has_changes()
    }

    #[inline]
    pub fn next_timer(&self) -> Option<Instant> {
        let timers = [
            self.storage.next_timer(),
            self.fetches.next_deadline(),
            self.expiry.next_sweep(),
            self.waiting.next_timer(),
            self.lag_scan.map(|_| Instant::ZERO),
        ];
        Instant::earliest(timers)
    }

    /// See [`io_api::Machine::take_visits`].
    pub fn take_visits(&self) -> usize {
        self.logs().take_visits().max(self.partitions.visits.take())
    }

    pub fn parked_requests(&self) -> usize {
        self.produces.len()
            + self.operations.parked()
            + self.deferred.len()
            + self.subscriptions.blocked()
    }

    /// Adds the next slice of replicas to a report. Returns true after the last.
    pub fn report(
        &mut self,
        cx: &Context<'_>,
        report: &mut DataReport,
        count_traffic: impl FnMut(TopicId, TopicCounters),
    ) -> bool {
        self.census.advance(cx, self.storage.logs(), &mut self.partitions, report, count_traffic)
    }

    /// Adds the replicas' measurements to `health`. They reflect the metadata up to `applied`.
    pub fn check_health(
        &mut self,
        cx: &mut Context<'_>,
        (check, applied): (&HealthCheck, Offset),
        health: &mut ShardHealth,
    ) {
        let replicas = (self.storage.logs(), &mut self.partitions);
        for token in self.vitals.measure(cx, replicas, check, health) {
            let Self { partitions, produces, operations, feed, .. } = self;
            let waiters = &mut Waiters { produces, operations, feed, token };
            partitions[token].refuse_unreplicated(cx, waiters);
            self.on_log_changed(token, LogChange::Any);
        }
        self.check_weak_writes(cx, (check, applied), health);
    }

    #[cfg(test)]
    pub(super) fn appender(&self) -> &super::append::LeaderAppender {
        &self.waiting.appender
    }

    #[cfg(test)]
    pub(super) fn subscriptions(&self) -> &Subscriptions {
        &self.subscriptions
    }
}

/// Requests.
impl ReplicaManager {
    #[inline(never)]
    fn append(&mut self, cx: &mut Context<'_>, from: Requester, mut append: AppendRequest) {
        let Some(request) = self.produces.park(cx, from, &append) else { return };
        self.expiry.schedule(cx.now.mono);
        cx.mail.charge_work(from.shard, append.partitions.len());
        let weight = append.partitions.iter().map(append_backlog::weight).sum();
        for (index, part) in append.partitions.drain(..).enumerate() {
            let batch = ClientBatch { part, slot: Slot { request, index }, guard: None };
            if self.waiting.diversion.concerns(batch.part.key) {
                self.divert_append(cx, from, batch);
            } else if let Some(batch) = self.waiting.backlog.admit(batch, weight, cx.setup.tuning) {
                self.verify_and_append(cx, batch);
            }
        }
        cx.mail.spares.appends.recycle(append.partitions);
    }

    #[cold]
    fn append_from_backlog(&mut self, cx: &mut Context<'_>, mut weight: usize) {
        while weight > 0
            && let Some(batch) = self.waiting.backlog.pop()
        {
            weight = weight.saturating_sub(append_backlog::weight(&batch.part));
            self.verify_and_append(cx, batch);
        }
    }

    #[inline(always)]
    fn verify_and_append(&mut self, cx: &mut Context<'_>, batch: ClientBatch) {
        let (logs, produces) = (self.storage.logs(), &mut self.produces);
        let token = match self.partitions.leader(logs, batch.part.key) {
            Ok(token) => token,
            Err(error) => return self.waiting.held.hold_or_reject(cx, produces, batch, error),
        };
        if batch.part.transaction.is_none() {
            return self.append_batch(cx, token, batch);
        }
        let guards = self.partitions.guards_mut();
        if let Some(batch) = self.waiting.verifier.admit(cx, logs, guards, produces, token, batch) {
            self.append_batch(cx, token, batch);
        }
    }

    #[inline(always)]
    fn append_batch(&mut self, cx: &mut Context<'_>, token: Token, batch: ClientBatch) {
        if batch.part.acks != RequiredAcks::All {
            self.on_weak_write(cx, token, &batch.part);
        }
        let (logs, slot) = (self.storage.logs_mut(), batch.slot);
        let (partitions, rejections) = (&mut self.partitions, self.produces.rejections());
        logs[token].guard_expiry(cx.expiry_guard());
        let state =
            self.waiting.appender.append(cx.now, logs, partitions, rejections, token, batch);
        self.produces.update(cx, slot, state);
    }

    #[inline(never)]
    fn fetch(
        &mut self,
        cx: &mut Context<'_>,
        from: Requester,
        mut params: FetchParams,
        mut lookups: Lookups,
    ) {
        let (parts, is_follower) =
            (params.partitions.iter().copied(), params.mode.follower.is_some());
        let moved =
            self.waiting.diversion.blocks_fetch(from.shard, parts.clone().map(|part| part.key));
        if let Some(on) =
            moved.or_else(|| self.await_logs(awaited_by_fetch(self.logs(), parts, is_follower)))
        {
            return self.deferred.add(cx, on, Retry::Fetch(from, params, lookups));
        }
        cx.mail.charge_work(from.shard, params.partitions.len());
        if let Some(delay) = &params.delay {
            self.fetches.cancel(from.shard, delay.connection);
        }
        if let Some(follower) = params.mode.follower
            && std::mem::replace(&mut params.cause, ReadCause::Reread) == ReadCause::Arrival
        {
            self.record_progress(
                cx,
                follower,
                params.partitions.iter().map(|it| (it, Token::NONE)),
            );
        }
        let logs = self.storage.logs_mut();
        let data = match self.reader.read(cx, logs, &self.partitions, &params, &mut lookups) {
            Ok(data) => data,
            Err(on) => return self.deferred.add(cx, on, Retry::Fetch(from, params, lookups)),
        };
        if let Some(delay) = params.delay.take_if(|it| !data.readiness.reaches(it.bytes_min())) {
            self.fetches.park(logs, (from.shard, delay), params, &data.partitions);
        }
        cx.reply(from, Reply::Fetch(data.partitions));
    }

    fn serve_session(&mut self, cx: &mut Context<'_>, id: SubscriptionId) {
        if self.logs().is_any_loading()
            && let is_follower = self.subscriptions.is_of_follower(id)
            && let keys = awaited_by_fetch(self.logs(), self.subscriptions.active(id), is_follower)
            && let Some(on) = self.await_logs(keys)
        {
            return self.subscriptions.block(id, on);
        }
        if self.waiting.diversion.is_forwarding()
            && let keys = self.subscriptions.active(id).map(|part| part.key)
            && let Some(on) = self.waiting.diversion.blocks_fetch(id.home, keys)
        {
            return self.subscriptions.block(id, on);
        }
        let times = (cx.now.mono, cx.setup.repeated_fetch_interval());
        if let Some(follower) = self.subscriptions.take_arrival(times, id, &mut self.positions) {
            let mut positions = std::mem::take(&mut self.positions);
            let is_in_sync =
                self.record_progress(cx, follower, positions.iter().map(|(it, log)| (it, *log)));
            positions.clear();
            self.positions = positions;
            if self.operations.has_deletions() {
                // A deletion in an idle partition may wait for a broker that is fenced by now.
                self.operations.deleting().into_iter().for_each(|it| self.check_followers(cx, it));
            }
            if !is_in_sync {
                self.subscriptions.record_next_arrival(id);
            } else if !follower.awaits_high_watermark
                && self.subscriptions.try_wait(cx, self.storage.logs(), id)
            {
                return;
            }
        }
        let logs = self.storage.logs_mut();
        self.subscriptions.report(cx, &mut self.reader, logs, &self.partitions, id);
    }

    #[inline(never)]
    fn execute(
        &mut self,
        cx: &mut Context<'_>,
        from: Requester,
        operations: Vec<(PartitionKey, Operation)>,
    ) {
        let waiting = operations.iter().filter(|(key, it)| must_wait(self.logs(), *key, it));
        if self.logs().is_any_loading()
            && let Some(on) = self.await_logs(Vec::from_iter(waiting.map(|(key, _)| *key)))
        {
            return self.deferred.add(cx, on, Retry::Operations(from, operations));
        }
        let slice = self.operations.add(cx, from, operations);
        self.run_operations(cx, slice);
    }

    fn run_operations(&mut self, cx: &mut Context<'_>, slice: Slice) {
        for part in slice {
            if let Some(target) = self.waiting.diversion.target_of(part.1) {
                self.forward_operation(cx, target, part);
                continue;
            }
            if let (_, key, Operation::DeleteRecords(_)) = part
                && let Some(token) = self.logs().find(key)
            {
                self.on_log_changed(token, LogChange::Any);
            }
            self.operations.run(cx, self.storage.logs_mut(), &mut self.partitions, part);
        }
    }

    /// Returns the first of these logs that is loading, and hastens those that are being created.
    fn await_logs(
        &mut self,
        keys: impl IntoIterator<Item = PartitionKey>,
    ) -> Option<(Token, Blocker)> {
        let logs = Some(self.storage.logs_mut()).filter(|logs| logs.is_any_loading())?;
        let mut first = None;
        for key in keys {
            let will_load = |it: &Token| logs[*it].is_loading() && !logs[*it].waits_for_space();
            if let Some(token) = logs.find(key).filter(will_load) {
                logs.hasten(token);
                first.get_or_insert((token, Blocker::Loading));
            }
        }
        first
    }

    /// Retries the work that has waited for `gone`. `None` stands for every blocker.
    fn retry(&mut self, cx: &mut Context<'_>, token: Token, gone: Option<Blocker>) {
        for id in self.subscriptions.unblock(token, gone) {
            self.serve_session(cx, id);
        }
        for retry in self.deferred.take(token, gone) {
            match retry {
                Retry::Fetch(from, params, lookups) => self.fetch(cx, from, params, lookups),
                Retry::Operations(from, operations) => self.execute(cx, from, operations),
                Retry::DelayedFetch(fetch) => self.fetches.wake(fetch),
                Retry::CoordinatorLoad => self.feed.publish(token, PartitionEvent::Ready),
            }
        }
    }

    fn sweep(&mut self, cx: &mut Context<'_>) {
        let Some(expired) = self.expiry.take_due(cx.now.mono) else { return };
        // A follower that a deletion waits for may have stopped fetching.
        self.operations.deleting().into_iter().for_each(|it| self.check_followers(cx, it));
        let (parked, logs) = (self.parked_requests(), self.storage.logs());
        let behind = |token, end| self.partitions.get(token)?.followers()?.furthest_behind(end);
        self.produces.sweep(cx, &expired, &mut self.expiry, behind, |token, end| {
            if self.partitions.get(token).is_none_or(|it| it.stored_end(&logs[token]) >= end) {
                return Some(Milestone::Stored);
            }
            (logs[token].written_end_offset() >= end).then_some(Milestone::Written)
        });
        self.operations.expire(cx, &expired);
        self.deferred.expire(cx, &expired);
        self.subscriptions.expire(cx, &expired);
        if self.parked_requests() < parked {
            self.cancel_expired_searches(cx);
            let is_waiting = |waiter| match waiter {
                Waiter::Produce(slot) => self.produces.contains(slot),
                Waiter::Marker(slot) => self.operations.contains(slot),
                Waiter::Coordinator { .. } | Waiter::MarkerListener { .. } | Waiter::Remote(_) => {
                    true
                }
            };
            self.partitions.values_mut().for_each(|it| it.retain_waiters(is_waiting));
            self.waiting.diversion.retain(cx, |origin| match origin {
                Origin::Append(waiter) => is_waiting(waiter),
                Origin::Operation(slot) => self.operations.contains(slot),
            });
        }
    }
}

/// The partitions whose logs a fetch has to wait for. A follower has one Fetch in flight for all
/// its partitions, and producers wait for it, so it gets an error for a log that is truncating.
fn awaited_by_fetch(
    logs: &LogSet,
    parts: impl Iterator<Item = FetchPartition>,
    is_follower: bool,
) -> Vec<PartitionKey> {
    if !logs.is_any_loading() {
        return Vec::new();
    }
    let must_wait = |part: &FetchPartition| {
        logs.find(part.key).map(|token| &logs[token]).is_some_and(|log| {
            log.is_loading() && !needs_no_files(log, part) && !(is_follower && log.is_truncating())
        })
    };
    parts.filter(must_wait).map(|part| part.key).collect()
}

/// Log updates.
impl ReplicaManager {
    #[inline]
    fn apply_log_updates(&mut self, cx: &mut Context<'_>) {
        if self.storage.has_updates() {
            self.drain_log_updates(cx);
        }
    }

    #[inline(never)]
    fn drain_log_updates(&mut self, cx: &mut Context<'_>) {
        while self.storage.has_updates()
            && let Some((token, update)) = self.storage.next_update(cx)
        {
            if self.partitions.get(token).is_some() {
                self.notify_sessions(token, update);
                self.on_log_update(cx, token, update);
            }
        }
    }

    /// Fetch sessions do not poll their partitions, neither on a leader nor on a follower.
    fn notify_sessions(&mut self, token: Token, update: LogUpdate) {
        match update {
            LogUpdate::Flushed => return,
            LogUpdate::Located(_) | LogUpdate::Searched(..) => {
                return self.on_log_changed(token, LogChange::Lookup);
            }
            _ => self.on_log_changed(token, LogChange::Any),
        }
        self.tier_feed.wake(&self.storage.logs()[token]);
        if self.partitions[token].is_follower() {
            self.storage.report(ReplicaEvent::FollowerChanged(self.logs()[token].key()));
        }
    }

    fn on_log_update(&mut self, cx: &mut Context<'_>, token: Token, update: LogUpdate) {
        let (logs, partition) = (self.storage.logs_mut(), &mut self.partitions[token]);
        match update {
            LogUpdate::Flushed => self.on_flushed(cx, token),
            LogUpdate::AckLimitRaised => self.advance(cx, token),
            LogUpdate::Opened => {
                partition.on_opened(&mut logs[token]);
                logs.on_integrity_changed_if_needed(token);
                self.resume(cx, token);
                self.storage.close_if_awaited(cx, token);
            }
            LogUpdate::OpenDelayed => {
                self.reject_queued(cx, token);
                self.retry(cx, token, None);
            }
            LogUpdate::RolledBack(from) => self.on_rolled_back(cx, token, from),
            LogUpdate::Located(ticket) => {
                self.retry(cx, token, Some(Blocker::Lookup(ticket)));
                self.retry(cx, token, Some(Blocker::Busy));
            }
            LogUpdate::Searched(ticket, result) => {
                self.operations.start_queued_searches(cx, logs, token);
                self.on_searched(cx, (token, ticket), result);
            }
            LogUpdate::Truncated => {
                partition.reset_epoch_start(&logs[token]);
                self.followers.on_truncated(cx.now, logs, partition, token);
                // A truncation drops the log's searches.
                self.abandon_reads(cx, token, ErrorCode::NOT_LEADER_OR_FOLLOWER);
                self.resume(cx, token);
                self.storage.close_if_awaited(cx, token);
            }
            LogUpdate::StartMoved | LogUpdate::SegmentPrepared => {}
            LogUpdate::Paused => self.waiting.appender.suspend(logs, token),
            LogUpdate::Resumed => {
                self.feed.publish(token, PartitionEvent::Ready);
                self.resume(cx, token);
            }
            LogUpdate::Closing => {
                self.feed.resign(token);
                self.reject_queued(cx, token);
            }
            LogUpdate::Closed => self.fail_writes(cx, token, ErrorCode::NOT_LEADER_OR_FOLLOWER),
            LogUpdate::Deleted => {
                let search_error = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
                self.stop(cx, token, ErrorCode::NOT_LEADER_OR_FOLLOWER, search_error);
            }
            LogUpdate::Offline => {
                let error = ErrorCode::KAFKA_STORAGE_ERROR;
                self.stop(cx, token, error, error);
            }
        }
    }

    #[inline(always)]
    fn on_flushed(&mut self, cx: &mut Context<'_>, token: Token) {
        let partition = &mut self.partitions[token];
        if partition.is_leader() && partition.watch.timed_after.is_some() {
            partition.time_write(cx.now.mono, &self.storage.logs()[token]);
        }
        let is_copy = partition.is_follower();
        debug_assert!(!is_copy || !partition.has_waiters(), "an append outlives its leader");
        if is_copy {
            self.followers.advance_log_start(cx, self.storage.logs_mut(), token);
            // These records may be committed already.
            self.on_log_changed(token, LogChange::Any);
        } else if partition.is_replicated() {
            self.on_log_changed(token, LogChange::Written);
        }
        if !is_copy {
            self.advance(cx, token);
        }
    }

    fn on_rolled_back(&mut self, cx: &mut Context<'_>, token: Token, from: Offset) {
        if self.partitions[token].is_follower() {
            self.storage.report(ReplicaEvent::FollowerAppendFailed(self.logs()[token].key()));
        }
        self.fail_appends(cx, token, from, ErrorCode::KAFKA_STORAGE_ERROR);
        self.partitions[token].on_rolled_back(&mut self.storage.logs_mut()[token]);
        self.start_epoch(cx, token);
        // A coordinator undoes all its pending appends when one fails. If an earlier one stays in
        // the log, awaiting a sync or a future replica, it must reload instead.
        if self.partitions[token].has_unstored_coordinator_appends() {
            self.feed.resign(token);
            self.feed.update(token, &self.storage.logs()[token], &self.partitions[token]);
        }
    }

    /// Serves what has waited for a loading log. Leadership may have changed meanwhile.
    fn resume(&mut self, cx: &mut Context<'_>, token: Token) {
        self.start_epoch(cx, token);
        let logs = self.storage.logs_mut();
        self.feed.update(token, &logs[token], &self.partitions[token]);
        self.waiting.appender.resume(cx, logs, &mut self.partitions, &mut self.produces, token);
        self.retry(cx, token, None);
    }

    /// Records the leader epoch in the log. Returns false unless this broker can lead now.
    fn start_epoch(&mut self, cx: &mut Context<'_>, token: Token) -> bool {
        let (logs, partition) = (self.storage.logs_mut(), &self.partitions[token]);
        let can_lead = partition.is_leader() && logs[token].is_open() && !logs[token].is_loading();
        if can_lead {
            logs.run(cx, token, |log, now, effects, _| {
                // The epoch of an emptied log counts in elections. A crash may have emptied it, so
                // a leadership from before this process's registration must not add one.
                let end = log.end_offset();
                let is_emptied = end > Offset(0) && end == log.log_start_offset();
                if partition.has_been_in_sync() || !is_emptied {
                    log.assign_leader_epoch(now, partition.leader_epoch(), effects);
                }
            });
            self.advance(cx, token);
        }
        can_lead
    }

    /// Fails everything that waits for a deleted or offline log.
    fn stop(
        &mut self,
        cx: &mut Context<'_>,
        token: Token,
        write_error: ErrorCode,
        search_error: ErrorCode,
    ) {
        self.feed.resign(token);
        self.partitions[token].is_draining = false;
        self.fail_writes(cx, token, write_error);
        self.reject_queued(cx, token);
        self.abandon_reads(cx, token, search_error);
        self.retry(cx, token, None);
        self.followers.forget(token);
        if !self.logs().is_current(token) {
            self.census.on_removed(&mut self.partitions[token]);
            self.partitions.remove(token);
        }
    }

    /// Advances the high watermark and completes what has waited for it.
    fn advance(&mut self, cx: &mut Context<'_>, token: Token) {
        let log = &mut self.storage.logs_mut()[token];
        let Self { partitions, produces, operations, feed, .. } = self;
        let waiters = &mut Waiters { produces, operations, feed, token };
        if partitions[token].advance(cx, log, waiters) {
            self.feed.publish(token, PartitionEvent::HighWatermark(log.high_watermark()));
            self.on_log_changed(token, LogChange::HighWatermark);
        }
    }

    fn fail_writes(&mut self, cx: &mut Context<'_>, token: Token, error: ErrorCode) {
        self.fail_appends(cx, token, Offset(0), error);
        debug_assert!(!self.partitions[token].has_waiters(), "an append outlives its leader");
        self.operations.fail_deletions(cx, token);
    }

    fn fail_appends(&mut self, cx: &mut Context<'_>, token: Token, from: Offset, error: ErrorCode) {
        let Self { partitions, produces, operations, feed, .. } = self;
        let waiters = &mut Waiters { produces, operations, feed, token };
        partitions[token].fail_appends(cx, from, error, waiters);
    }

    fn reject_queued(&mut self, cx: &mut Context<'_>, token: Token) {
        let logs = self.storage.logs_mut();
        let error = self.partitions.leader(logs, logs[token].key()).err();
        self.partitions.guards_mut().on_resigned(token);
        let error = error.unwrap_or(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        self.waiting.reject(cx, logs, &mut self.produces, token, error);
    }
}

/// Metadata changes.
impl ReplicaManager {
    /// Adds a partition and starts to open or create its log.
    pub fn add_partition(
        &mut self,
        cx: &mut Context<'_>,
        log: NewLog,
        state: &metadata::Partition,
    ) {
        let logs = self.storage.logs_mut();
        let (key, token) = (log.key, logs.open(cx, log));
        self.partitions.add(token).update(cx, &mut logs[token], state);
        for batch in self.waiting.held.take(key) {
            self.verify_and_append(cx, batch);
        }
    }

    /// Applies a change of the leader, the replicas or the ISR.
    pub fn update_partition(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        state: &metadata::Partition,
    ) {
        let Some(token) = self.logs().find(key) else { return };
        self.on_log_changed(token, LogChange::Any);
        let (log, partition) = (&mut self.storage.logs_mut()[token], &mut self.partitions[token]);
        partition.is_draining = false;
        partition.update(cx, log, state);
        self.tier_feed.wake(log);
        if !partition.is_leader() {
            self.feed.resign(token);
            if partition.is_follower() {
                self.fail_writes(cx, token, ErrorCode::NOT_LEADER_OR_FOLLOWER);
            }
            return self.reject_queued(cx, token);
        }
        if self.start_epoch(cx, token) {
            self.propose_isr(cx, token);
        }
        self.feed.update(token, &self.storage.logs()[token], &self.partitions[token]);
        for batch in self.waiting.held.take(key) {
            self.verify_and_append(cx, batch);
        }
    }

    /// Deletes a replica, as the metadata at `offset` demands. `id` makes its new name unique.
    pub fn delete_partition(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        offset: Offset,
        id: Uuid,
    ) {
        let Some(token) = self.logs().find(key) else { return };
        self.storage.delete(cx, token, offset, id);
        self.apply_log_updates(cx);
    }

    pub fn set_config(&mut self, key: PartitionKey, config: &Arc<PartitionConfig>) {
        let Some(token) = self.logs().find(key) else { return };
        let start = self.logs()[token].log_start_offset();
        self.tier_feed.wake(&self.storage.logs()[token]);
        self.storage.set_config(key, config);
        self.tier_feed.wake(&self.storage.logs()[token]);
        if self.logs()[token].log_start_offset() != start {
            self.notify_sessions(token, LogUpdate::StartMoved);
        }
    }

    pub fn contains(&self, key: PartitionKey) -> bool {
        self.logs().find(key).is_some()
    }
}

/// Logs and log directories.
impl ReplicaManager {
    #[inline]
    pub fn log_manager(&self) -> &LogManager {
        &self.storage
    }

    /// For housekeeping and the queue of events. A call whose log updates must reach the partitions
    /// at once is a method of this type instead.
    #[inline]
    pub fn log_manager_mut(&mut self) -> &mut LogManager {
        &mut self.storage
    }

    pub fn logs(&self) -> &LogSet {
        self.storage.logs()
    }

    pub fn share_logs(&mut self) -> ShareLogs<'_> {
        let (logs, feed) = (self.storage.logs_mut(), &mut self.share_feed);
        ShareLogs { logs, partitions: &self.partitions, feed, remote: &mut self.reader.remote }
    }

    /// Whether any partition would restart from its checkpointed high watermark.
    pub fn needs_high_watermarks(&self) -> bool {
        self.partitions.iter().any(|(_, partition)| partition.is_replicated())
    }

    /// The checkpoints that [`ReplicaEvent::CheckpointNeeded`] asked for are written.
    pub fn on_checkpointed(&mut self, cx: &mut Context<'_>) {
        self.storage.on_checkpointed(cx);
        self.apply_log_updates(cx);
    }

    pub fn fail_directory(&mut self, cx: &mut Context<'_>, directory: u16) {
        self.storage.fail_directory(cx, directory);
        self.apply_log_updates(cx);
    }

    /// Closes every log. [`ReplicaEvent::AllClosed`] follows.
    pub fn close_all(&mut self, cx: &mut Context<'_>) {
        for batch in self.waiting.diversion.take_held() {
            self.produces.reject(cx, batch.slot, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        self.append_from_backlog(cx, usize::MAX);
        let (moves, logs) = self.storage.moves();
        moves.stop(logs);
        self.apply_log_updates(cx);
        self.storage.close_all(cx);
        self.apply_log_updates(cx);
    }

    /// AlterReplicaLogDirs for one replica. `may_start` is false while a directory is offline.
    pub fn move_replica(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        target: u16,
        may_start: bool,
    ) -> ErrorCode {
        let (moves, logs) = self.storage.moves();
        let result = moves.request(cx, logs, key, target, may_start);
        self.apply_log_updates(cx);
        result.err().unwrap_or(ErrorCode::NONE)
    }

    /// Resumes the move whose future replica was found at startup.
    pub fn resume_move(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        target: u16,
        future: (&str, Checkpoints),
        is_assigned: bool,
    ) {
        let (moves, logs) = self.storage.moves();
        moves.recover(cx, logs, key, target, future, is_assigned);
    }

    /// The controller has assigned a replica to the log directory with this id.
    pub fn directory_assigned(&mut self, cx: &mut Context<'_>, key: PartitionKey, id: Uuid) {
        let (moves, logs) = self.storage.moves();
        moves.on_assigned(cx, logs, key, id);
        self.apply_log_updates(cx);
    }

    #[inline(never)]
    fn advance_moves(&mut self, cx: &mut Context<'_>) {
        let mut can_advance = true;
        while can_advance {
            let (moves, logs) = self.storage.moves();
            moves.advance(cx, logs, |token| {
                self.partitions.get(token).is_some_and(|it| it.has_unstored_appends())
            });
            self.apply_log_updates(cx);
            can_advance = self.storage.moves().0.can_advance();
        }
    }
}

/// This method is here because its warning belongs to this module's logger.
impl CoordinatorLogs<'_> {
    /// Deletes the records of a coordinator's log below `before`, without waiting for followers.
    pub fn prune(&mut self, cx: &mut Context<'_>, key: PartitionKey, before: Offset) {
        let logs = self.0.storage.logs_mut();
        let Ok(token) = self.0.partitions.leader(logs, key) else { return };
        if before > logs[token].log_start_offset()
            && let Err(error) = delete_records(cx, logs, token, before)
        {
            tracing::warn!(partition = %logs[token].partition(), %error, "cannot prune the log");
        }
        self.0.on_log_changed(token, LogChange::Any);
        self.0.apply_log_updates(cx);
    }
}
