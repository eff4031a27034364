//! Routes background work on an open log: retention, segment deletion and compaction.

use base::{ExpiryGuard, Instant, Now, Offset};
use io_api::{FileOutcome, IoErrorKind, IoResult};

use super::{Handled, Log};
use crate::cleaner::{Cleanable, Cleaner, CleanerContext, CleanerError, CleaningLimits};
use crate::lifecycle::{Deletion, LogState};
use crate::producers::{Expiry, ExpiryProgress};
use crate::retention::{self, Limits};
use crate::segment::Segment;
use crate::step::{LogEffects, LogEvent, ignore_missing};

/// An offset that the log does not hold (OFFSET_OUT_OF_RANGE).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("offset {offset} is outside {log_start_offset}..={end_offset}")]
pub struct OffsetOutOfRange {
    /// The requested offset.
    pub offset: Offset,
    /// The log start offset.
    pub log_start_offset: Offset,
    /// The written end offset.
    pub end_offset: Offset,
}

/// Whether a log starts its seals and segment deletions by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pacing {
    Off,
    Idle,
    /// Something was deferred, and the owner does not know yet.
    Due,
    /// The owner will call [`Log::maintain`].
    Requested,
    /// What that call has started is in flight.
    Running,
}

/// Pacing, so that logs that roll together do not flood their disk's queues.
impl Log {
    /// Leaves seals and segment deletions that nothing waits for to [`Log::maintain`]. At most one
    /// of each is deferred, so a log cannot fall behind.
    pub fn pace_maintenance(&mut self) {
        self.pacing = Pacing::Idle;
    }

    /// Whether [`Log::maintain`] has to follow. It is true once until then.
    pub fn take_maintenance_request(&mut self) -> bool {
        let is_due = self.pacing == Pacing::Due;
        if is_due {
            self.pacing = Pacing::Requested;
        }
        is_due
    }

    /// Whether a seal or a deletion is deferred.
    pub fn awaits_maintenance(&self) -> bool {
        matches!(self.pacing, Pacing::Due | Pacing::Requested)
    }

    /// Starts at most one seal and one segment deletion.
    pub fn maintain(&mut self, now: Now, out: &mut LogEffects) {
        self.pacing = Pacing::Off;
        if self.lifecycle.is_idle() {
            self.seal_next(out);
            self.delete_segments_below_start(now, out);
        }
        self.pacing = Pacing::Running;
    }

    /// Whether what [`Log::maintain`] has started is running. It is not while it waits for space.
    pub fn is_maintaining(&self) -> bool {
        self.pacing == Pacing::Running
            && self.retry_at.is_none()
            && (self.sealer.is_in_flight()
                || (self.sealer.awaits_write_back() && self.write_back.is_in_flight())
                || self.deleter.is_deleting_segment())
    }

    /// A seal or a deletion has ended. Urgent work that follows must not keep other logs waiting.
    pub(super) fn on_maintained(&mut self) {
        if self.pacing == Pacing::Running {
            self.pacing = Pacing::Idle;
        }
    }

    pub(super) fn has_deferred_deletion(&self) -> bool {
        self.awaits_maintenance() && self.is_below_start(0)
    }

    /// Returns whether the work has to wait for [`Log::maintain`].
    pub(super) fn defer_maintenance(&mut self) -> bool {
        let defers = self.pacing != Pacing::Off && self.lifecycle.is_idle() && !self.needs_space;
        if defers && self.pacing != Pacing::Requested {
            self.pacing = Pacing::Due;
        }
        defers
    }
}

/// Retention and segment deletion.
impl Log {
    /// Limits what retention, compaction and the expiry of producers delete from now on.
    #[inline]
    pub fn guard_expiry(&mut self, guard: ExpiryGuard) {
        self.expiry = guard;
    }

    /// Raises the log start offset to `new_start`, and deletes the segments below it. The caller
    /// has limited it to the high watermark.
    ///
    /// # Errors
    /// `new_start` is beyond the written end offset.
    pub fn delete_records(
        &mut self,
        now: Now,
        new_start: Offset,
        out: &mut LogEffects,
    ) -> Result<(), OffsetOutOfRange> {
        let (log_start_offset, end_offset) = (self.log_start_offset(), self.written_end_offset());
        if new_start > end_offset {
            return Err(OffsetOutOfRange { offset: new_start, log_start_offset, end_offset });
        }
        if new_start > log_start_offset && self.state() == LogState::Open {
            self.raise_log_start(now, new_start, out);
        }
        Ok(())
    }

    /// Deletes the expired segments below the high watermark `up_to`. Call it every
    /// `log.retention.check.interval.ms`. Returns true if it should be called again soon, because
    /// a deletion waits for the lookup of timestamps, or for the roll and seal of a segment.
    pub fn apply_retention(
        &mut self,
        now: Now,
        up_to: Offset,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) -> bool {
        if !self.lifecycle.is_idle() || self.awaits_tiering_config() {
            return false;
        }
        self.delete_segments_below_start(now, out);
        let (end, count) = (self.end_offset(), self.segments.len());
        let can_roll = self.can_roll();
        if self.needs_space && self.log_start_offset() == end && can_roll {
            // Only a sealed segment can be deleted.
            self.roll_empty(now, end, out);
            return false;
        }
        let Some(limits) = Limits::of(&self.config) else { return false };
        if limits.ms.is_some() && !self.searcher.load_timestamps(&self.segments, 0..count - 1, out)
        {
            return true;
        }
        if self.copies_segments() {
            self.apply_local_retention(now, limits, up_to, out);
            return false;
        }
        let expired = retention::expired_count(now, self.expiry, &self.segments, limits);
        if expired == count && can_roll && up_to >= end {
            self.roll_empty(now, end, out);
        }
        let ends = self.segments.iter().skip(1).take(expired).map(|next| next.base);
        let reached = ends.take_while(|end| *end <= up_to).last();
        let new_start = reached.map(|end| end.min(self.sealer.sealed_end(&self.segments)));
        if let Some(log_start_offset) = new_start.filter(|it| *it > self.log_start_offset()) {
            events.push(LogEvent::LogStartAdvanced);
            self.raise_log_start(now, log_start_offset, out);
        }
        reached > Some(self.log_start_offset())
    }

    /// The largest timestamp in its last segment with records, without any I/O. If that is not
    /// known, or there are no records, the time when the segment was created or changed.
    pub fn last_change_ms(&self) -> Option<i64> {
        let (active, rolled) = self.segments.split_last()?;
        let (segment, largest) = match rolled.last().filter(|_| active.bytes == 0) {
            Some(last) => (last, last.largest_timestamp.get()),
            None => (active, self.segments.active_index().largest().map(|it| it.timestamp)),
        };
        Some(largest.filter(|it| *it >= 0).unwrap_or(segment.modified_ms))
    }

    /// Whether [`Log::apply_retention`] must first read the timestamps of segments.
    pub fn lacks_timestamps(&self) -> bool {
        let rolled = self.segments.split_last().map_or(&[][..], |(_, rolled)| rolled);
        self.lifecycle.is_idle()
            && Limits::of(&self.config).is_some_and(|limits| limits.ms.is_some())
            && rolled.iter().any(Segment::lacks_timestamp)
    }

    /// Runs a slice of the check that expires idle producers, and subtracts the producers that it
    /// visits from `budget`. Run a whole check every `producer.id.expiration.check.interval.ms`.
    ///
    /// With `early_before_ms`, those that last wrote before that time expire too, unless they have
    /// an open transaction or have written within [`crate::RETRY_WINDOW_MS`].
    pub fn expire_producers(
        &mut self,
        now: Now,
        early_before_ms: Option<i64>,
        budget: &mut usize,
    ) -> ExpiryProgress {
        let now_ms = self.expiry.earliest_ms(now);
        let expiration_ms = self.config.producer_id_expiration_ms;
        self.producers.expire_slice(Expiry { now_ms, expiration_ms, early_before_ms }, budget)
    }

    pub(super) fn can_roll(&self) -> bool {
        self.appender.is_idle() && self.segments.active().bytes > 0
    }

    pub(super) fn set_log_start(&mut self, offset: Offset) {
        self.integrity.lost_starts.clear();
        self.segments.set_log_start_offset(offset);
        self.epochs.truncate_from_start(offset);
    }

    fn raise_log_start(&mut self, now: Now, offset: Offset, out: &mut LogEffects) {
        self.record_start(now, offset, out);
        self.set_log_start(offset);
        self.delete_segments_below_start(now, out);
        self.assert_offsets();
    }

    /// Deletes the oldest segment if it is sealed and below the local log start. The end of that
    /// deletion, of a seal, of a step of the cleaner and of a write of the epochs each call this
    /// again. Unless the disk is full, it waits for a group that the cleaner is copying: a group
    /// that started again after each deletion might never be completed.
    pub(super) fn delete_segments_below_start(&mut self, now: Now, out: &mut LogEffects) {
        if self.lifecycle.is_idle()
            && !self.deleter.is_deleting_segment()
            && !self.cleaner.is_swapping()
            && self.is_below_start(0)
            && (self.needs_space || !self.cleaner.needs_oldest_segment(&self.segments))
            && self.segments[0].base < self.sealer.sealed_end(&self.segments)
            && !self.awaits_recorded_start(out)
            && (self.is_below_start(1) || !self.defer_maintenance())
        {
            if self.cleaner.repaired_segment() == Some(self.segments[0].base) {
                self.stop_cleaning(out);
            }
            let due = now.mono + self.config.file_delete_delay;
            self.deleter.delete_oldest(&mut self.segments, due, out);
            self.searcher.forget_below(self.segments[0].base);
            self.aborted.truncate_from_start(self.segments[0].base);
            self.integrity.retain(&self.segments);
            self.remove_checkpoints_up_to(self.segments[0].base, out);
        }
    }

    fn is_below_start(&self, index: usize) -> bool {
        self.segments.get(index + 1).is_some_and(|next| next.base <= self.local_log_start_offset())
    }

    pub(super) fn on_marked_deleted(
        &mut self,
        now: Now,
        file: (Offset, &'static str),
        mut result: IoResult<()>,
        out: &mut LogEffects,
    ) -> Handled {
        // The file of a deleted log is removed with its directory.
        if self.lifecycle.is_deleted() {
            result =
                result.or_else(|it| if it.kind == IoErrorKind::NoSpace { Ok(()) } else { Err(it) });
        }
        if self.deleter.on_marked(&self.segments, file, result, out)? {
            self.schedule_retry(now);
        }
        Ok(())
    }

    pub(super) fn on_segment_deleted(
        &mut self,
        now: Now,
        result: IoResult<()>,
        out: &mut LogEffects,
    ) -> Handled {
        ignore_missing(result)?;
        if !self.deleter.on_directory_synced(&self.segments, out) {
            return Ok(());
        }
        self.on_maintained();
        self.delete_segments_below_start(now, out);
        Ok(())
    }

    pub(super) fn defers_unlinks(&self) -> bool {
        self.deleter.is_paused() || self.lifecycle.is_moving_files()
    }

    /// A deletion that has failed keeps its backoff.
    pub(super) fn skips_delete_delay(&self) -> bool {
        self.needs_space && !self.lifecycle.deletion().is_some_and(Deletion::has_failed_before)
    }

    pub(super) fn unlink_due(&mut self, now: Now, out: &mut LogEffects) {
        if self.defers_unlinks() {
            return;
        }
        let due_by = if self.skips_delete_delay() { Instant::FAR_FUTURE } else { now.mono };
        self.deleter.unlink_due(due_by, self.needs_space, out);
        if let Some(deletion) = self.lifecycle.deletion_mut() {
            deletion.unlink_if_due(due_by, self.needs_space, out);
        }
    }
}

/// Compaction.
impl Log {
    /// The cleaner checkpoint; `None` if the log was never cleaned.
    pub fn first_dirty_offset(&self) -> Option<Offset> {
        self.cleaner.first_dirty()
    }

    /// Whether a cleaning round is in progress.
    pub fn is_cleaning(&self) -> bool {
        self.cleaner.is_cleaning()
    }

    /// Whether a corrupt segment keeps the cleaner from it and from all later segments.
    pub fn is_uncleanable(&self) -> bool {
        self.state() == LogState::Open && self.cleaner.is_blocked(&self.segments)
    }

    /// When `max.compaction.lag.ms` ends for the oldest dirty segment that is rolled, in
    /// milliseconds since 1970. It also counts segments that cannot be cleaned yet.
    pub fn compaction_deadline_ms(&self) -> Option<i64> {
        let is_open = self.state() == LogState::Open;
        is_open.then(|| self.cleaner.deadline_ms(&self.segments, &self.config))?
    }

    /// Rolls the active segment if its first batch is older than `max.compaction.lag.ms`, so that a
    /// log without appends is cleaned too. Call it every `log.cleaner.backoff.ms`.
    pub fn roll_for_compaction(&mut self, now: Now, out: &mut LogEffects) {
        if self.may_clean() && self.can_roll() && !self.needs_space {
            let (cleaner, cx) = self.cleaner();
            if cleaner.take_due_roll(now, &cx) {
                self.roll_empty(now, self.end_offset(), out);
            }
        }
    }

    /// The [dirty part](Log::dirty_part), if the log is due for cleaning.
    pub fn cleanable(
        &mut self,
        now: Now,
        up_to: Offset,
        out: &mut LogEffects,
    ) -> Option<Cleanable> {
        self.dirty_part(now, up_to, out).filter(|it| it.is_due)
    }

    /// The dirty part below the last stable offset `up_to`, if a round could start now. Unknown
    /// timestamps are looked up for the next call.
    pub fn dirty_part(
        &mut self,
        now: Now,
        up_to: Offset,
        out: &mut LogEffects,
    ) -> Option<Cleanable> {
        if !self.may_clean() || self.is_cleaning() {
            return None;
        }
        let up_to = self.rewritable_end(up_to, out);
        let (cleaner, mut cx) = self.cleaner();
        cleaner.dirty_part(now, &mut cx, up_to, out)
    }

    fn may_clean(&self) -> bool {
        let is_compacted = self.config.compact && !self.awaits_tiering_config();
        is_compacted && self.lifecycle.is_idle() && !self.awaits_repair()
    }

    /// Starts a cleaning round below the last stable offset `up_to`. [`LogEvent::Cleaned`] follows.
    /// The batch that ends at the high watermark stays, even if empty, so consumers reach it.
    ///
    /// # Panics
    /// If the log is not open, or is being cleaned, truncated or renamed; see [`Log::cleanable`].
    pub fn clean(
        &mut self,
        now: Now,
        up_to: Offset,
        high_watermark: Offset,
        limits: CleaningLimits,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) {
        assert!(self.lifecycle.is_idle() && !self.is_cleaning(), "only an idle log is cleaned");
        let up_to = self.rewritable_end(up_to, out);
        let (cleaner, mut cx) = self.cleaner();
        cleaner.start(now, &mut cx, (up_to, high_watermark), limits, out, events);
    }

    /// Aborts the cleaning round. A swap of segments that has started is completed first.
    pub fn stop_cleaning(&mut self, out: &mut LogEffects) {
        let (cleaner, mut cx) = self.cleaner();
        cleaner.stop(&mut cx, out);
    }

    pub(super) fn on_cleaning(
        &mut self,
        now: Now,
        outcome: FileOutcome,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) -> Handled {
        match self.cleaner.on_file(now, &self.segments, outcome) {
            Ok(()) => {}
            Err(CleanerError::Retriable(cause)) => self.retry_later(now, cause)?,
            Err(CleanerError::Fatal(cause)) => return Err(cause.into()),
        }
        self.advance_cleaner(now, out, events);
        // A deletion may have waited for the group or its swap.
        self.delete_segments_below_start(now, out);
        Ok(())
    }

    pub(super) fn advance_cleaner(
        &mut self,
        now: Now,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) {
        let (cleaner, mut cx) = self.cleaner();
        cleaner.advance(now, &mut cx, out, events);
        if self.cleaner.is_swapping() {
            self.assert_offsets();
        }
    }

    pub(super) fn cleaner(&mut self) -> (&mut Cleaner, CleanerContext<'_>) {
        let cx = CleanerContext {
            expiry: self.expiry,
            config: &self.config,
            producers: &self.producers,
            sealer: &self.sealer,
            segments: &mut self.segments,
            aborted: &mut self.aborted,
            deleter: &mut self.deleter,
            searcher: &mut self.searcher,
            tail: &mut self.tail,
            integrity: &mut self.integrity,
            is_log_deleted: self.lifecycle.is_deleted(),
        };
        (&mut self.cleaner, cx)
    }
}
