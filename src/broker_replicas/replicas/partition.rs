//! The replication state of one partition: leadership, leader appends and the high watermark.

use std::cell::Cell;

use base::{Duration, Instant, LeaderEpoch, NodeId, Now, Offset, Token};
use commitlog::{AppendError, EarlierBatch, LogState, ProducerError};
use protocol::ErrorCode;
use records::{Batch, MaxTimestamp, Stamp, TimestampType};
use replication_rules::{Leader, is_kept_out};
use shard_messages::{AppendPartition, Appended, RequiredAcks, WriteMarker};
use smart_default::SmartDefault;

use super::acks::{AckSink, Acks, Milestone, PendingAck, Slot, Waiter};
use super::markers;
use super::producer_limit::ProducerLimit;
use super::validation::{ValidationCost, core_work};
use super::weak_writes::WeakFlags;
use crate::context::Context;
use crate::logs::ManagedLog;
use crate::topics::is_internal;

/// The work of an append or a read besides its bytes, as the bytes that take as long to append.
const CALL_WORK: u64 = 8 << 10;

/// One local replica. Its methods borrow its log.
#[derive(Debug, SmartDefault)]
#[repr(C)] // The fields that every append uses come first, so that they share cache lines.
pub(super) struct Partition {
    is_leader: bool,
    is_in_sync: bool,
    /// As a follower: whether its fetches name no epoch, because the current leader's are wrong.
    skips_epoch_checks: bool,
    pub(super) weak: WeakFlags,
    /// Whether it still leads, but sends new batches to its successor.
    pub(super) is_draining: bool,
    /// Whether it has been in the ISR of a leader since this process registered.
    has_been_in_sync: bool,
    /// Whether an internal topic's ISR has been too small since this replica was last in it.
    is_needed_in_isr: bool,
    /// Whether the partition is writable and redundant without this replica.
    is_spare: bool,
    #[default(LeaderEpoch::NONE)]
    leader_epoch: LeaderEpoch,
    replica_count: u16,
    /// Without the replicas that a reassignment is adding.
    replication_factor: u16,
    /// The followers' progress, while this broker leads a replicated partition.
    followers: Option<Box<Leader>>,
    /// As a follower: the latest high watermark from the current leader.
    leader_high_watermark: Option<Offset>,
    /// The estimated work since the last [`Self::take_work`].
    work: Cell<u64>,
    /// As a follower: the bytes that it has copied since the last [`Self::take_activity`].
    replication_bytes_in: u64,
    acks: Acks,
    activity: Activity,
    validation_cost: ValidationCost,
    pub(super) watch: Watch,
    pub(super) producer_limit: ProducerLimit,
}

const _: () = assert!(size_of::<(Token, Partition)>() == 256, "no two share a cache line");

/// What a health check leaves for the next one, and for the writes until then.
#[derive(Clone, Copy, Debug, Default)]
#[repr(C)] // The fields that every append uses come first, so that they share cache lines.
pub(super) struct Watch {
    /// The followers' acknowledgement of the first write beyond this offset is timed.
    pub(super) timed_after: Option<Offset>,
    /// Clients are sent away until then. A leader has probably been replaced, or a follower has
    /// left the ISR, and the metadata cannot show that.
    pub(super) abandoned_until: Option<Instant>,
    /// The log end at the last check.
    pub(super) seen_end: Option<Offset>,
    /// The end of the stored records while others wait, and since when it has not moved.
    pub(super) stalled: Option<(Offset, Instant)>,
}

/// What a replica has done since the last report.
#[derive(Clone, Copy, Debug, Default)]
#[repr(C)] // The fields that every append uses come last, next to the first of the `Watch`.
pub(super) struct Activity {
    pub(super) isr_shrinks: u32,
    pub(super) isr_expands: u32,
    pub(super) producer_refusals: u64,
    pub(super) messages_in: u64,
    pub(super) bytes_in: u64,
}

/// Leadership.
impl Partition {
    /// Applies the partition's metadata.
    pub(super) fn update(
        &mut self,
        cx: &Context<'_>,
        log: &mut ManagedLog,
        state: &metadata::Partition,
    ) {
        let (now, node) = (cx.now.mono, cx.setup.node);
        self.is_leader = state.leader == node;
        self.producer_limit.set(cx.setup.config.simple.corelane_partition_max_producer_ids);
        log.set_replicated(state.replicas.len() > 1, state.leader_epoch);
        self.is_in_sync = state.isr.contains(&node);
        self.has_been_in_sync |= self.is_in_sync
            && state.leader != NodeId::NONE
            && cx.view.is_some_and(|view| view.is_registered(node));
        let is_short =
            is_internal(&log.partition().topic) && state.isr.len() < log.config().isr_min;
        // It stays set until the replica joins, or the high watermark would wait for it in vain.
        self.is_needed_in_isr = !self.is_in_sync && (self.is_needed_in_isr || is_short);
        let others = state.isr.len() - usize::from(self.is_in_sync);
        self.is_spare = others >= log.config().isr_min.max(2);
        self.review_damage(log);
        let count = |nodes: &[NodeId]| u16::try_from(nodes.len()).unwrap_or(u16::MAX);
        self.replica_count = count(&state.replicas);
        self.replication_factor = self.replica_count.saturating_sub(count(&state.adding_replicas));
        let isr_before = self.isr_len();
        if std::mem::replace(&mut self.leader_epoch, state.leader_epoch) != state.leader_epoch {
            (self.leader_high_watermark, self.skips_epoch_checks) = (None, false);
            self.watch.timed_after = self.is_leader.then(|| log.end_offset());
            self.watch.abandoned_until = None;
            self.weak.forget_writes();
        }
        let is_replicated = self.is_replicated();
        match &mut self.followers {
            Some(leader) if self.is_leader && leader.leader_epoch() == state.leader_epoch => {
                leader.update(now, state);
            }
            _ if self.is_leader && is_replicated => {
                let lag_max = u64::try_from(cx.setup.config.simple.replica_lag_time_max_ms);
                let lag_max = Duration::from_millis(lag_max.unwrap_or(0));
                let leader = Leader::new(now, node, state, log.end_offset(), lag_max);
                self.followers = Some(Box::new(leader));
            }
            _ => self.followers = None,
        }
        assert!(
            self.followers()
                .is_none_or(|it| self.is_leader && it.leader_epoch() == self.leader_epoch),
            "{}: the followers' progress has outlived its leader epoch",
            log.partition()
        );
        self.count_isr_change(isr_before);
        if self.is_leader && !is_replicated && log.has_opened() {
            log.set_high_watermark(self.stored_end(log).max(log.high_watermark()));
            self.acks.skip_replication();
        }
    }

    /// The controller has accepted a proposed ISR.
    pub(super) fn on_isr_accepted(&mut self, epochs: (LeaderEpoch, i32), isr: &[NodeId]) {
        let before = self.isr_len();
        if let Some(leader) = &mut self.followers {
            leader.on_change_applied(epochs.0, epochs.1, isr);
        }
        self.count_isr_change(before);
    }

    /// A sole replica may have acknowledged everything that it has.
    pub(super) fn on_opened(&mut self, log: &mut ManagedLog) {
        if !self.is_replicated() {
            log.set_high_watermark(log.written_end_offset());
            log.forget_lost_end();
        }
        if let Some(to) = log.lost_end() {
            let (partition, from) = (log.partition(), log.end_offset());
            tracing::error!(%partition, %from, %to, "the log is damaged: its end is missing");
        }
        self.review_damage(log);
        self.reset_epoch_start(log);
    }

    fn review_damage(&self, log: &mut ManagedLog) {
        if self.has_been_in_sync || !self.is_spare {
            log.allow_fetching();
        }
        // A replica in the ISR has fetched its lost end again, or was elected without it.
        if self.has_been_in_sync {
            log.forget_lost_end();
        }
    }

    /// For a leader that was elected while its log was opening or truncating.
    pub(super) fn reset_epoch_start(&mut self, log: &ManagedLog) {
        if let Some(leader) = &mut self.followers {
            leader.set_epoch_start(log.end_offset());
        }
    }

    /// A follower adopts a high watermark, and may be elected, before the batches that it has
    /// fetched are written. Neither offset may stay beyond the log end if they did not fit.
    pub(super) fn on_rolled_back(&mut self, log: &mut ManagedLog) {
        let end = log.end_offset();
        log.set_high_watermark(log.high_watermark().min(end));
        if self.followers().is_some_and(|leader| leader.epoch_start() > end) {
            self.reset_epoch_start(log);
        }
    }

    pub(super) fn is_leader(&self) -> bool {
        self.is_leader
    }

    pub(super) fn is_follower(&self) -> bool {
        self.is_replicated() && !self.is_leader
    }

    /// Whether other brokers have replicas.
    pub(super) fn is_replicated(&self) -> bool {
        self.replica_count > 1
    }

    pub(super) fn replica_count(&self) -> usize {
        self.replica_count.into()
    }

    pub(super) fn replication_factor(&self) -> usize {
        self.replication_factor.into()
    }

    pub(super) fn is_in_sync(&self) -> bool {
        self.is_in_sync
    }

    pub(super) fn has_been_in_sync(&self) -> bool {
        self.has_been_in_sync
    }

    pub(super) fn may_stay_behind(&self) -> bool {
        self.is_spare && !self.is_in_sync
    }

    pub(super) fn is_needed_in_isr(&self) -> bool {
        self.is_needed_in_isr
    }

    pub(super) fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    pub(super) fn followers(&self) -> Option<&Leader> {
        self.followers.as_deref()
    }

    pub(super) fn followers_mut(&mut self) -> Option<&mut Leader> {
        self.followers.as_deref_mut()
    }

    /// Checks that this replica serves requests as the leader, now or once its log is open.
    #[inline(always)]
    pub(super) fn check_leader(&self, log: &ManagedLog) -> Result<(), ErrorCode> {
        match log.state() {
            LogState::Opening if log.waits_for_space() => Err(ErrorCode::KAFKA_STORAGE_ERROR),
            LogState::Open | LogState::Opening if self.is_leader => Ok(()),
            LogState::Failed => Err(ErrorCode::KAFKA_STORAGE_ERROR),
            _ => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        }
    }

    /// Checks that this replica serves reads, as the leader or as a follower.
    #[inline(always)]
    pub(super) fn check_replica(&self, log: &ManagedLog) -> Result<(), ErrorCode> {
        match self.is_follower() && (log.is_open() || log.is_being_created()) {
            true => Ok(()),
            false => self.check_leader(log),
        }
    }

    /// Checks the current leader epoch of a request (KIP-320).
    pub(super) fn check_leader_epoch(&self, epoch: LeaderEpoch) -> Result<(), ErrorCode> {
        if epoch == LeaderEpoch::NONE || epoch == self.leader_epoch {
            Ok(())
        } else if epoch < self.leader_epoch {
            Err(ErrorCode::FENCED_LEADER_EPOCH)
        } else {
            Err(ErrorCode::UNKNOWN_LEADER_EPOCH)
        }
    }

    pub(super) fn is_under_min_isr(&self, log: &ManagedLog) -> bool {
        self.followers().is_some_and(|leader| leader.is_under_min_isr(log.config().isr_min))
    }
}

/// Metrics.
impl Partition {
    /// Also returns the bytes that it has copied as a follower.
    pub(super) fn take_activity(&mut self) -> (Activity, u64) {
        (std::mem::take(&mut self.activity), std::mem::take(&mut self.replication_bytes_in))
    }

    pub(super) fn count_replicated(&mut self, bytes: usize) {
        self.replication_bytes_in += bytes as u64;
        self.count_work(bytes);
    }

    /// Counts an append of this size. A read counts with none: the home shard sends its records.
    #[inline]
    pub(super) fn count_work(&self, bytes: usize) {
        self.work.set(self.work.get().wrapping_add(CALL_WORK + bytes as u64));
    }

    /// Counts the validation of a batch of this size. Only a local one is load on this shard.
    pub(super) fn count_validation(&mut self, bytes: usize, work: usize, is_local: bool) {
        self.validation_cost.add(bytes, work);
        if is_local {
            self.work.set(self.work.get().wrapping_add(core_work(work) as u64));
        }
    }

    pub(super) fn validation_cost(&self) -> ValidationCost {
        self.validation_cost
    }

    #[cold]
    pub(super) fn time_write(&mut self, now: Instant, log: &ManagedLog) {
        let end = log.written_end_offset();
        // A sync ends here too, but the followers have had a head start on its records.
        if self.watch.timed_after.take_if(|it| *it < end).is_some()
            && let Some(leader) = &mut self.followers
        {
            leader.time_write(now, end);
        }
    }

    pub(super) fn take_work(&self) -> u64 {
        self.work.take()
    }

    fn isr_len(&self) -> Option<usize> {
        self.followers().map(|leader| leader.isr().len())
    }

    fn count_isr_change(&mut self, before: Option<usize>) {
        if let Some((before, after)) = before.zip(self.isr_len()) {
            self.activity.isr_shrinks += u32::from(after < before);
            self.activity.isr_expands += u32::from(after > before);
        }
    }
}

/// Offsets.
impl Partition {
    /// Whether a previous leader may have exposed a higher high watermark (KIP-207).
    pub(super) fn is_high_watermark_stale(&self, log: &ManagedLog) -> bool {
        self.followers().is_some_and(|leader| log.high_watermark() < leader.epoch_start())
    }

    /// The end of what meets the topic's flush policy on this broker.
    #[inline(always)]
    pub(super) fn stored_end(&self, log: &ManagedLog) -> Offset {
        let stored = log.stored_end();
        self.acks.first_unstored().map_or(stored, |first| first.min(stored))
    }

    /// How far a coordinator loads. With replicas that is the whole log, because the previous
    /// leader may have committed more than this broker knows.
    pub(super) fn loadable_end(&self, log: &ManagedLog) -> Offset {
        let first = self.acks.first_unstored().filter(|_| !self.is_replicated());
        first.unwrap_or(log.written_end_offset())
    }

    pub(super) fn leader_high_watermark(&self) -> Option<Offset> {
        self.leader_high_watermark
    }

    pub(super) fn skips_epoch_checks(&self) -> bool {
        self.skips_epoch_checks
    }

    pub(super) fn skip_epoch_checks(&mut self) {
        self.skips_epoch_checks = true;
    }

    /// As a follower: whether its log reaches the latest high watermark from the current leader.
    pub(super) fn has_caught_up(&self, log: &ManagedLog) -> bool {
        self.leader_high_watermark.is_some_and(|offset| offset <= log.end_offset())
    }

    pub(super) fn follow_high_watermark(&mut self, log: &mut ManagedLog, high_watermark: Offset) {
        debug_assert!(!self.is_leader, "a leader adopts another replica's high watermark");
        self.leader_high_watermark = Some(high_watermark);
        log.set_high_watermark(high_watermark.min(log.end_offset()));
    }
}

/// Appends.
impl Partition {
    /// Appends a client's validated batch. Returns the result if it is known at once: an error, or
    /// the offsets of a duplicate. Otherwise [`Self::advance`] reports it.
    pub(super) fn append_from_client(
        &mut self,
        now: Now,
        log: &mut ManagedLog,
        (batch, max_timestamp): (&Batch, MaxTimestamp),
        waiter: Waiter,
        part: &AppendPartition,
    ) -> Option<Appended> {
        let (acks, origin) = (part.acks, part.origin.as_deref());
        match log.check_producer(batch.header()) {
            Ok(None) => {
                if let Err(message) = self.producer_limit.check(now.mono, log, batch, origin) {
                    self.activity.producer_refusals += 1;
                    // Every client retries this code, and knows that nothing was appended.
                    return Some(Appended::rejected(ErrorCode::NOT_ENOUGH_REPLICAS, Some(message)));
                }
                let code = self.append(now, log, (batch, max_timestamp), waiter, acks).err()?;
                let message = (code == ErrorCode::RECORD_LIST_TOO_LARGE)
                    .then(|| format!("the batch exceeds segment.bytes of {}", log.partition()));
                Some(Appended::rejected(code, message))
            }
            Ok(Some(original)) => self.await_original(log, &original, waiter, acks),
            Err(error) => {
                tracing::debug!(partition = %log.partition(), %error, "rejected producer batch");
                let log_start_offset = log.log_start_offset();
                Some(Appended { log_start_offset, ..Appended::rejected(error_code(&error), None) })
            }
        }
    }

    /// Appends a transaction marker with `acks=all`.
    pub(super) fn append_marker(
        &mut self,
        now: Now,
        log: &mut ManagedLog,
        marker: &WriteMarker,
        slot: Slot,
    ) -> Result<(), ErrorCode> {
        if self.is_under_min_isr(log) {
            return Err(ErrorCode::NOT_ENOUGH_REPLICAS);
        }
        markers::check(marker, log.producer(marker.producer_id))?;
        let timestamp = match log.config().timestamp_type {
            TimestampType::CreateTime => MaxTimestamp::Keep,
            TimestampType::LogAppendTime => MaxTimestamp::LogAppendTime(now.wall_ms),
        };
        let batch = markers::batch(marker, now.wall_ms);
        self.append(now, log, (&batch, timestamp), Waiter::Marker(slot), RequiredAcks::All)?;
        if is_internal(&log.partition().topic) {
            let (producer_id, committed) = (marker.producer_id, marker.is_commit);
            self.acks.listen_to_latest(Waiter::MarkerListener { producer_id, committed });
        }
        Ok(())
    }

    /// Assigns offsets and appends, without checking producer state.
    #[inline(always)]
    pub(super) fn append(
        &mut self,
        now: Now,
        log: &mut ManagedLog,
        (batch, max_timestamp): (&Batch, MaxTimestamp),
        waiter: Waiter,
        acks: RequiredAcks,
    ) -> Result<(), ErrorCode> {
        debug_assert!(self.is_leader, "a replica that does not lead assigns offsets");
        let base_offset = log.end_offset();
        let stamp = Stamp { base_offset, leader_epoch: self.leader_epoch, max_timestamp };
        log.append_stamped(now, batch, &stamp).map_err(|error| match error {
            AppendError::TooLarge { .. } => ErrorCode::RECORD_LIST_TOO_LARGE,
            AppendError::Busy => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            AppendError::NotOpen => ErrorCode::KAFKA_STORAGE_ERROR,
        })?;
        self.activity.messages_in += (log.end_offset().0 - base_offset.0).unsigned_abs();
        self.activity.bytes_in += batch.size() as u64;
        self.count_work(batch.size());
        self.acks.await_storage(PendingAck {
            waiter,
            base_offset,
            end_offset: log.end_offset(),
            needs_sync: log
                .count_appended(base_offset, batch.header().is_transactional())
                .is_synced(),
            acks,
            log_append_time_ms: match max_timestamp {
                MaxTimestamp::LogAppendTime(time) => time,
                MaxTimestamp::CreateTime(_) | MaxTimestamp::Keep => -1,
            },
            is_written: false,
        });
        Ok(())
    }

    /// Advances the high watermark and completes the finished appends. Returns whether the high
    /// watermark moved.
    #[inline(always)]
    pub(super) fn advance(
        &mut self,
        cx: &mut Context<'_>,
        log: &mut ManagedLog,
        sink: &mut impl AckSink,
    ) -> bool {
        let mut committed = None;
        if self.has_unstored_appends() {
            committed = self.complete_stored(cx, log, sink);
        }
        if self.is_replicated() {
            committed = self.replicated_end(cx, log);
        } else if self.check_leader(log).is_ok() {
            // This includes what a sole replica fetched while it was a follower.
            committed = committed.max(Some(self.stored_end(log)));
        }
        let committed = committed.filter(|offset| *offset > log.high_watermark());
        if let Some(offset) = committed {
            debug_assert!(offset <= log.end_offset(), "the high watermark passes the log end");
            log.set_high_watermark(offset);
        }
        if self.is_replicated()
            && let Some(leader) = &self.followers
        {
            while let Some(ack) = self.acks.pop_replicated(log.high_watermark()) {
                sink.replicated_by(leader.last_mover());
                let error = match ack.acks == RequiredAcks::All && self.is_under_min_isr(log) {
                    true => ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
                    false => ErrorCode::NONE,
                };
                sink.complete(cx, ack.waiter, result(log, &ack, error));
            }
        }
        committed.is_some()
    }

    /// Whether a follower's Fetch has left anything for [`Self::advance`] to do.
    #[inline(always)]
    pub(super) fn may_advance(&self, cx: &Context<'_>, log: &ManagedLog) -> bool {
        !self.is_replicated()
            || self.has_unstored_appends()
            || self.replicated_end(cx, log).is_some_and(|end| end > log.high_watermark())
    }

    /// What this leader and its followers would allow as the high watermark.
    #[inline(always)]
    fn replicated_end(&self, cx: &Context<'_>, log: &ManagedLog) -> Option<Offset> {
        let is_eligible = |node, epoch| may_join_isr(cx, log, node, epoch);
        let (leader, end) = (self.followers()?, self.stored_end(log));
        leader.high_watermark(cx.now.mono, end, log.config().isr_min, is_eligible)
    }

    /// Passes on the appends that meet the flush policy. Returns their end if that commits them.
    #[inline(always)]
    fn complete_stored(
        &mut self,
        cx: &mut Context<'_>,
        log: &ManagedLog,
        sink: &mut impl AckSink,
    ) -> Option<Offset> {
        let mut committed = None;
        while let Some(ack) = self.acks.pop_stored(|needed| log.may_acknowledge(needed)) {
            if !ack.is_written {
                sink.reach(cx, ack.waiter, Milestone::Written);
            }
            sink.reach(cx, ack.waiter, Milestone::Stored);
            let is_held = self.weak.is_held()
                && ack.acks == RequiredAcks::Leader
                && matches!(ack.waiter, Waiter::Produce(_));
            if self.is_replicated() && (ack.acks == RequiredAcks::All || is_held) {
                self.acks.await_replication(ack);
            } else {
                committed = (!self.is_replicated()).then_some(ack.end_offset);
                sink.complete(cx, ack.waiter, result(log, &ack, ErrorCode::NONE));
            }
        }
        if self.has_unstored_appends() {
            let written = log.written_end_offset();
            self.acks.mark_written(written, |it| sink.reach(cx, it, Milestone::Written));
        }
        committed
    }

    /// Fails the appends from `from` on: they were rolled back, or another leader decides on them.
    pub(super) fn fail_appends(
        &mut self,
        cx: &mut Context<'_>,
        from: Offset,
        error: ErrorCode,
        sink: &mut impl AckSink,
    ) {
        for waiter in self.acks.drain_from(from) {
            sink.complete(cx, waiter, Appended::rejected(error, None));
        }
    }

    /// Whether it leads, and an in-sync follower could take over.
    pub(super) fn may_be_replaced(&self) -> bool {
        self.isr_len().is_some_and(|it| it > 1)
    }

    /// Acknowledges the held writes, unless another leader now decides on them.
    pub(super) fn release_acks(
        &mut self,
        cx: &mut Context<'_>,
        log: &ManagedLog,
        sink: &mut impl AckSink,
    ) {
        self.weak.set_held(false);
        if self.is_leader {
            for ack in self.acks.take_replicating(|it| it.acks != RequiredAcks::All) {
                sink.complete(cx, ack.waiter, result(log, &ack, ErrorCode::NONE));
            }
        }
    }

    /// Refuses the batches of producers that wait for followers, which will not fetch them.
    pub(super) fn refuse_unreplicated(&mut self, cx: &mut Context<'_>, sink: &mut impl AckSink) {
        for ack in self.acks.take_replicating(|it| matches!(it.waiter, Waiter::Produce(_))) {
            let refusal = Appended::rejected(ErrorCode::NOT_LEADER_OR_FOLLOWER, None);
            sink.complete(cx, ack.waiter, refusal);
        }
    }

    pub(super) fn has_waiters(&self) -> bool {
        !self.acks.is_empty()
    }

    pub(super) fn has_unstored_appends(&self) -> bool {
        self.acks.first_unstored().is_some()
    }

    pub(super) fn has_unstored_coordinator_appends(&self) -> bool {
        self.acks.unstored_waiters().any(|waiter| matches!(waiter, Waiter::Coordinator { .. }))
    }

    pub(super) fn waiters_mut(&mut self) -> impl Iterator<Item = &mut Waiter> {
        self.acks.waiters_mut()
    }

    /// Stops waiting for followers on behalf of expired requests.
    pub(super) fn retain_waiters(&mut self, is_waiting: impl Fn(Waiter) -> bool) {
        self.acks.retain_replicating(is_waiting);
    }

    /// A duplicate is acknowledged like its original, and no sooner.
    #[inline(never)]
    fn await_original(
        &mut self,
        log: &mut ManagedLog,
        original: &EarlierBatch,
        waiter: Waiter,
        acks: RequiredAcks,
    ) -> Option<Appended> {
        let end_offset = original.last_offset.plus(1);
        // A batch that was fetched from the previous leader has no pending acknowledgement.
        let pending = self.acks.durability_of(end_offset);
        let is_stored = pending.is_none() && end_offset <= log.stored_end();
        let ack = PendingAck {
            waiter,
            base_offset: original.first_offset,
            end_offset,
            needs_sync: pending.unwrap_or_else(|| log.require_stored(end_offset)).is_synced(),
            acks,
            // Kafka returns the batch's timestamp here, whatever its type.
            log_append_time_ms: original.timestamp,
            is_written: false,
        };
        if end_offset <= log.high_watermark() || (is_stored && acks != RequiredAcks::All) {
            return Some(result(log, &ack, ErrorCode::NONE));
        }
        match is_stored {
            true => self.acks.await_replication(ack),
            false => self.acks.await_storage(ack),
        }
        None
    }
}

/// Whether the metadata lets a follower with this broker epoch join the ISR.
#[inline(never)]
pub(super) fn may_join_isr(cx: &Context<'_>, log: &ManagedLog, node: NodeId, epoch: i64) -> bool {
    let (Some(image), key) = (cx.image, log.key()) else { return false };
    let state = image.demotion(node).and_then(|_| image.partition(key.topic, key.partition));
    replication_rules::is_isr_eligible(image, node, epoch)
        && !state.is_some_and(|it| is_kept_out(image, it, node, log.config().isr_min))
}

fn result(log: &ManagedLog, ack: &PendingAck, error: ErrorCode) -> Appended {
    Appended {
        error,
        base_offset: ack.base_offset,
        log_append_time_ms: ack.log_append_time_ms,
        log_start_offset: log.log_start_offset(),
        details: None,
    }
}

fn error_code(error: &ProducerError) -> ErrorCode {
    match error {
        ProducerError::OutOfOrderSequence { .. } => ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
        ProducerError::InvalidEpoch { .. } => ErrorCode::INVALID_PRODUCER_EPOCH,
        ProducerError::InvalidTransactionState { .. } => ErrorCode::INVALID_TXN_STATE,
    }
}

#[cfg(test)]
mod tests {
    use base::{ProducerEpoch, ProducerId};
    use io_api::IoErrorKind;
    use records::{BatchBuilder, Compression, NewRecord};

    use super::*;
    use crate::logs::testing::{TestLogs, append_request, config, state};
    use crate::logs::{LogUpdate, PartitionConfig};

    impl AckSink for Vec<(Waiter, Appended)> {
        fn reach(&mut self, _: &Context<'_>, _: Waiter, _: Milestone) {}

        fn replicated_by(&mut self, _: NodeId) {}

        fn complete(&mut self, _: &mut Context<'_>, waiter: Waiter, appended: Appended) {
            self.push((waiter, appended));
        }
    }

    struct Fixture {
        logs: TestLogs,
        token: Token,
        partition: Partition,
    }

    impl Fixture {
        fn new(flush_messages: i64) -> Self {
            let mut logs = TestLogs::new();
            let token = logs.open(0, PartitionConfig { flush_messages, ..config(&[]) });
            let mut fixture = Self { logs, token, partition: Partition::default() };
            fixture.lead(0);
            fixture
        }

        fn lead(&mut self, epoch: i32) {
            let log = &mut self.logs.manager.logs_mut()[self.token];
            self.partition.update(&self.logs.shard.cx(), log, &state(&[1], 1, epoch));
        }

        /// Appends two records. Returns the result if it is immediate.
        fn send(&mut self, index: usize, sequence: i32) -> Option<Appended> {
            let builder = BatchBuilder::new(Offset(0), Compression::None);
            let mut builder = builder.producer(ProducerId(5), ProducerEpoch(0), sequence);
            for _ in 0..2 {
                builder.append(&NewRecord { timestamp: 7, ..NewRecord::default() });
            }
            let batch = (&builder.build(), MaxTimestamp::Keep);
            let waiter = Waiter::Produce(Slot { request: Token::NONE, index });
            let (now, logs) = (self.logs.shard.now, self.logs.manager.logs_mut());
            logs.schedule_flush(self.token);
            let part = &append_request(0, bytes::Bytes::new()).partitions[0];
            self.partition.append_from_client(now, &mut logs[self.token], batch, waiter, part)
        }

        /// The index and base offset of each completed append.
        fn completed(&mut self) -> Vec<(usize, i64)> {
            let (log, mut completed) = (&mut self.logs.manager.logs_mut()[self.token], Vec::new());
            self.partition.advance(&mut self.logs.shard.cx(), log, &mut completed);
            let rows = completed.into_iter().map(|(waiter, appended)| match waiter {
                Waiter::Produce(slot) => (slot.index, appended.base_offset.0),
                other => panic!("{other:?}"),
            });
            rows.collect()
        }
    }

    #[test]
    fn a_duplicate_is_acknowledged_with_its_original() {
        for (flush_messages, after_write) in [(1, 0), (i64::MAX, 4)] {
            let mut test = Fixture::new(flush_messages);
            assert_eq!([test.send(0, 0), test.send(1, 2), test.send(2, 0)], [None, None, None]);
            test.logs.flush();
            assert_eq!(test.send(3, 0), None, "the original is being written");
            test.logs.complete_io();
            let mut done = test.completed();
            assert_eq!(done.len(), after_write, "flush.messages={flush_messages}");
            test.logs.settle();
            done.extend(test.completed());
            assert_eq!(done, [(0, 0), (2, 0), (3, 0), (1, 2)]);
            let retry = test.send(4, 2).unwrap();
            assert_eq!((retry.error, retry.base_offset.0), (ErrorCode::NONE, 2));
            assert_eq!((retry.log_append_time_ms, retry.log_start_offset.0), (7, 0));
            assert_eq!(test.logs.manager.logs()[test.token].high_watermark(), Offset(4));
            assert_eq!(test.send(5, 8).unwrap().error, ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
        }
    }

    #[test]
    fn a_rollback_fails_duplicates_too_and_allows_a_retry() {
        let mut test = Fixture::new(i64::MAX);
        assert_eq!(test.send(0, 0), None);
        test.logs.settle();
        assert_eq!(test.completed(), [(0, 0)]);
        assert_eq!([test.send(1, 2), test.send(2, 2)], [None, None]);
        test.logs.flush();
        test.logs.shard.error = Some(IoErrorKind::NoSpace);
        test.logs.complete_io();
        let Some(&LogUpdate::RolledBack(from)) = test.logs.updates.last() else { panic!() };
        let mut failed = Vec::new();
        test.partition.fail_appends(
            &mut test.logs.shard.cx(),
            from,
            ErrorCode::KAFKA_STORAGE_ERROR,
            &mut failed,
        );
        let errors: Vec<_> = failed.iter().map(|(_, appended)| appended.error).collect();
        assert_eq!(errors, [ErrorCode::KAFKA_STORAGE_ERROR; 2]);
        test.logs.settle();
        assert_eq!(test.send(3, 2), None, "it is a new batch");
        assert_eq!(test.send(4, 0).unwrap().base_offset, Offset(0));
        test.logs.settle();
        assert_eq!(test.completed(), [(3, 2)]);
    }

    #[test]
    fn a_duplicate_of_an_unsynced_batch_from_an_earlier_epoch_waits_for_the_sync() {
        let mut test = Fixture::new(1);
        assert_eq!(test.send(0, 0), None);
        test.logs.flush();
        test.logs.complete_io();
        test.partition.fail_appends(
            &mut test.logs.shard.cx(),
            Offset(0),
            ErrorCode::NOT_LEADER_OR_FOLLOWER,
            &mut Vec::new(),
        );
        test.lead(2);
        assert_eq!(test.send(1, 0), None);
        assert_eq!(test.completed(), []);
        test.logs.settle();
        assert_eq!(test.completed(), [(1, 0)]);
    }
}
