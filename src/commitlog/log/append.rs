//! Routes the write path: append, write, sync, write-back and sealing.

use base::{Duration, LeaderEpoch, Now, Offset};
use bytes::Bytes;
use io_api::{IoErrorKind, IoResult};
use records::BatchHeader;

use super::{Handled, Log};
use crate::aborted_writer::AbortedProgress;
use crate::appender::{AppendBatch, BatchBytes};
use crate::index;
use crate::index_writer::IndexWriter;
use crate::lifecycle::LogState;
use crate::segments::{Rolled, Savepoint};
use crate::step::{LogEffects, LogEvent, ignore_missing};

/// The producer state needs only the records of a control batch.
static NO_RECORDS: Bytes = Bytes::new();

/// The offsets of appended batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendInfo {
    /// The offset of the first record.
    pub base_offset: Offset,
    /// The offset of the last record.
    pub last_offset: Offset,
}

/// Why an append was rejected as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// The log is not open.
    #[error("the log is not open")]
    NotOpen,
    /// A rollback, truncation or rename is in progress, or too many bytes are unwritten. Retry in a
    /// later turn.
    #[error("the log is waiting for disk I/O")]
    Busy,
    /// A batch is larger than a segment (RECORD_LIST_TOO_LARGE).
    #[error("a batch of {bytes} bytes is larger than a segment of {segment_bytes}")]
    TooLarge {
        /// The size of the batch.
        bytes: usize,
        /// `segment.bytes`.
        segment_bytes: u32,
    },
}

/// Appends and writes.
impl Log {
    /// Queues batches for [`Log::flush_turn`]. Their offsets increase from [`Log::end_offset`], and
    /// may have gaps.
    ///
    /// # Errors
    /// See [`AppendError`].
    ///
    /// # Panics
    /// If the offsets do not increase, or a header has the wrong length: the caller stamped them.
    #[inline]
    pub fn append(&mut self, now: Now, batches: &[AppendBatch]) -> Result<AppendInfo, AppendError> {
        let appended = self.append_up_to(now, batches, self.config.segment_bytes)?;
        self.eviction.keep_cached(&self.segments);
        Ok(appended)
    }

    /// Like [`Log::append`], for batches from another replica. They may exceed `segment.bytes`,
    /// which can have been lowered since they were written.
    ///
    /// # Errors
    /// See [`AppendError`].
    #[inline]
    pub fn append_copied(
        &mut self,
        now: Now,
        batches: &[AppendBatch],
    ) -> Result<AppendInfo, AppendError> {
        self.append_up_to(now, batches, u32::MAX)
    }

    fn append_up_to(
        &mut self,
        now: Now,
        batches: &[AppendBatch],
        segment_bytes: u32,
    ) -> Result<AppendInfo, AppendError> {
        self.check_accepting()?;
        for batch in batches {
            check_size(&batch.header(), batch.size(), segment_bytes)?;
        }
        let first = batches.first().map(|batch| batch.header().base_offset);
        let base_offset = first.unwrap_or(self.end_offset());
        for batch in batches {
            self.append_one(now, &batch.header(), batch.bytes());
        }
        Ok(AppendInfo { base_offset, last_offset: Offset(self.end_offset().0 - 1) })
    }

    #[inline(always)]
    pub(super) fn check_accepting(&self) -> Result<(), AppendError> {
        if self.lifecycle.is_idle() && self.appender.accepts_batches() {
            return Ok(());
        }
        Err(if self.state() == LogState::Open { AppendError::Busy } else { AppendError::NotOpen })
    }

    #[inline(never)]
    pub(super) fn append_one(&mut self, now: Now, header: &BatchHeader, batch: BatchBytes<'_>) {
        self.epochs.on_append(header.leader_epoch, header.base_offset);
        let bytes = u32::try_from(batch.received.len()).expect("a segment is below 2 GB");
        if self.segments.must_roll(now, &self.config, header, bytes) {
            // A gap in copied batches stays inside a segment, where recovery expects no contiguity.
            let fits = index::fits(self.end_offset(), header.last_offset());
            self.roll(now, if fits { self.end_offset() } else { header.base_offset });
        }
        self.append_to_active(now, header, batch, bytes);
    }

    /// The epochs know the batch already, and it fits the active segment.
    #[inline(never)]
    pub(super) fn append_to_active(
        &mut self,
        now: Now,
        header: &BatchHeader,
        batch: BatchBytes<'_>,
        bytes: u32,
    ) {
        let end = self.end_offset();
        assert!(
            header.base_offset >= end && header.last_offset() >= header.base_offset,
            "{} appends {} to {} at log end {end}",
            self.partition(),
            header.base_offset,
            header.last_offset()
        );
        let marker = if header.is_control() { &batch.records() } else { &NO_RECORDS };
        if let Some(aborted) = self.producers.append(self.expiry.date_ms(now), header, marker) {
            self.aborted.insert(aborted);
        }
        self.appender.push(&self.segments, &mut self.tail, (batch, header), bytes);
        self.segments.append(header, bytes, self.config.index_interval_bytes);
    }

    #[inline(never)]
    fn roll(&mut self, now: Now, base: Offset) {
        self.write_back.on_roll(self.segments.active().bytes);
        self.sealer.push(self.segments.roll(now, base), self.producers.snapshot(base));
        self.appender.on_roll();
        self.checkpoints.cancel();
        self.syncer.on_roll(base);
        tracing::debug!(partition = %self.partition(), %base, "rolled a new segment");
    }

    /// Rolls to an empty segment at `base`, which is the new log end. The appender must be idle.
    pub(super) fn roll_empty(&mut self, now: Now, base: Offset, out: &mut LogEffects) {
        assert!(self.appender.is_idle(), "only a fully written log rolls to an empty segment");
        let has_gap = base > self.end_offset();
        self.roll(now, base);
        if has_gap {
            self.segments.skip_to_active();
        }
        let active = self.segments.len() - 1;
        self.appender.create_files(&mut self.segments, active, out);
        self.assert_offsets();
    }

    /// Whether [`Log::flush_turn`] has a write to issue, or a seal to start that the write needs.
    #[inline]
    pub fn needs_flush(&self) -> bool {
        self.appender.is_waiting() && self.state() != LogState::Deleting
    }

    /// The bytes that are appended and not written yet.
    pub fn unwritten_bytes(&self) -> usize {
        self.appender.unwritten_bytes()
    }

    /// Whether appends should wait until rolled segments are sealed. On a full disk they should
    /// not, because that can take indefinitely.
    #[inline]
    pub fn has_seal_backlog(&self) -> bool {
        self.sealer.is_behind(&self.segments) && self.retry_at.is_none() && !self.needs_space
    }

    /// Issues one write for the queued batches, unless one is in flight. Call it at the end of
    /// every turn with an append, or in which [`Log::on_file`] has left [`Log::needs_flush`] true.
    pub fn flush_turn(&mut self, now: Now, out: &mut LogEffects) {
        self.write_epochs(now, out);
        self.record_damage(out);
        self.seal_next(out);
        if self.needs_flush() && !self.appender.awaits_seal(&self.segments) {
            self.syncer.copy_next_write(&self.segments, &self.appender);
            self.appender.write(now, &mut self.segments, self.config.segment_bytes, out);
        }
    }

    /// Disables preallocation on a nearly full disk, so that it does not take the last space.
    pub fn set_may_preallocate(&mut self, may_preallocate: bool) {
        self.appender.set_may_preallocate(may_preallocate);
    }

    /// Declares that the file system reserves space behind growing files, as XFS does. The log
    /// prevents that from the first time that it may not preallocate.
    pub fn expect_speculative_preallocation(&mut self) {
        self.appender.expect_speculation();
    }

    /// Frees the space preallocated beyond the log's end, unless it was written within `idle_for`.
    pub fn release_preallocated(&mut self, now: Now, idle_for: Duration, out: &mut LogEffects) {
        if self.lifecycle.is_idle() {
            self.appender.release_preallocated(now, idle_for, &self.segments, out);
        }
    }

    pub(super) fn on_file_created(
        &mut self,
        result: IoResult<()>,
        out: &mut LogEffects,
    ) -> Handled {
        self.appender.on_file_created();
        self.was_creation_refused |= result.is_err();
        // Missing index files are harmless, and a write reports a full disk by itself.
        result.or_else(|it| if it.kind == IoErrorKind::NoSpace { Ok(()) } else { Err(it) })?;
        self.seal_next(out);
        self.write_index(out);
        Ok(())
    }

    pub(super) fn on_written(
        &mut self,
        result: IoResult<()>,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) -> Handled {
        let Err(cause) = result else {
            let written = self.complete_write(out);
            events.extend(written.map(|end_offset| LogEvent::Written { end_offset }));
            return Ok(());
        };
        let Some(write) = self.appender.on_write_failed() else { return Ok(()) };
        if cause.kind != IoErrorKind::NoSpace {
            return Err(cause.into());
        }
        self.roll_back(&write.start, out);
        events.push(LogEvent::RolledBack { from: write.first_offset, cause });
        // A sync of earlier records must not wait for the next append.
        self.seal_next(out);
        self.sync(out);
        Ok(())
    }

    /// Returns the new written end offset, unless no write is in flight.
    #[inline(always)]
    pub(super) fn record_written(&mut self) -> Option<Offset> {
        let end_offset = self.appender.on_written(&mut self.segments)?;
        assert!(end_offset <= self.end_offset(), "{} writes beyond its end", self.partition());
        self.producers.written(end_offset);
        Some(end_offset)
    }

    /// [`Self::record_written`], and the work that has waited for the write.
    #[inline(never)]
    pub(super) fn complete_write(&mut self, out: &mut LogEffects) -> Option<Offset> {
        let end_offset = self.record_written()?;
        self.assert_offsets();
        self.write_aborted(out);
        self.write_index(out);
        self.limit_caches();
        self.seal_next(out);
        self.sync(out);
        Some(end_offset)
    }

    /// Discards every unwritten batch, after a write has failed on a full disk.
    #[inline(never)]
    fn roll_back(&mut self, to: &Savepoint, out: &mut LogEffects) {
        self.write_back.roll_back(&self.segments, to);
        self.segments.roll_back(to, self.sealer.roll_back(to.segment, &mut self.producers));
        self.syncer.roll_back(&self.segments);
        self.producers.roll_back();
        self.checkpoints.cancel();
        self.aborted.truncate_from_end(self.segments.end_offset());
        self.tail.truncate_to(self.segments.end_offset());
        self.searcher.clear_cache();
        self.appender.start_rollback(&self.segments, out);
    }

    pub(super) fn on_rolled_back(&mut self, now: Now, result: IoResult<()>) -> Handled {
        match result {
            // The partial write of a deleted log is removed with its directory.
            Err(cause) if !(cause.kind == IoErrorKind::NoSpace && self.lifecycle.is_deleted()) => {
                self.retry_later(now, cause)?;
                self.appender.postpone_rollback();
            }
            _ => self.appender.on_rolled_back(),
        }
        Ok(())
    }
}

/// Syncs, write-back and sealing.
impl Log {
    /// Requests a sync of every appended record, written or not. Returns the offset that
    /// [`LogEvent::Synced`] will reach.
    pub fn request_sync(&mut self, out: &mut LogEffects) -> Offset {
        if self.state() == LogState::Open {
            self.syncer.request(self.end_offset());
            self.seal_next(out);
            self.sync(out);
        }
        self.end_offset()
    }

    #[inline]
    pub(super) fn sync(&mut self, out: &mut LogEffects) {
        if self.state() != LogState::Deleting {
            self.syncer.sync(&self.segments, &self.write_back, out);
        }
    }

    pub(super) fn on_synced(
        &mut self,
        result: IoResult<()>,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) -> Handled {
        // A failed sync leaves the page cache in an unknown state, so it is never retried.
        result?;
        if self.syncer.on_synced(&self.segments, &mut self.write_back) {
            // The removal of a marker may have waited for this sync.
            self.seal_next(out);
            self.advance_flushed_end(out, events);
        }
        Ok(())
    }

    pub(super) fn advance_flushed_end(&mut self, out: &mut LogEffects, events: &mut Vec<LogEvent>) {
        if let Some(end_offset) = self.syncer.advance(self.sealer.oldest()) {
            events.push(LogEvent::Synced { end_offset });
        }
        self.assert_offsets();
        self.sync(out);
        self.advance_checkpoint(out);
    }

    /// The appended bytes that may not be on the disk. It is an estimate: the rest of a rolled
    /// segment counts as clean once a part of the next one is.
    #[inline]
    pub fn dirty_bytes(&self) -> u64 {
        let is_open = matches!(self.state(), LogState::Open | LogState::Closing);
        if is_open { self.write_back.dirty_bytes(&self.segments) } else { 0 }
    }

    /// Whether a write-back is in flight.
    pub fn is_writing_back(&self) -> bool {
        self.write_back.is_in_flight()
    }

    /// Writes back every written byte, without the guarantees of a sync.
    pub fn write_back(&mut self, out: &mut LogEffects) {
        // A rolled segment precedes the active one.
        if self.sealer.oldest().is_none() || self.write_back.has_reached_active() {
            self.write_back.request(self.segments.written_to());
        } else if let Some(base) = self.sealer.oldest().filter(|_| self.sealer.is_unstarted()) {
            self.write_back.request_rolled(&self.segments, base);
        }
        self.continue_write_back(out);
    }

    /// While memory is short, a follower drops what it has written back from the page cache.
    pub fn set_memory_short(&mut self, is_short: bool) {
        self.eviction.is_memory_short = is_short;
    }

    fn continue_write_back(&mut self, out: &mut LogEffects) {
        // A truncation would wait for it, and a renamed log may change owners.
        if self.lifecycle.is_idle() {
            self.write_back.write_next_chunk(&self.segments, out);
        }
    }

    pub(super) fn on_written_back(
        &mut self,
        result: IoResult<()>,
        out: &mut LogEffects,
    ) -> Handled {
        // The kernel reports a write-back error only once, so a later sync would miss it.
        ignore_missing(result)?;
        let clean_to = self.write_back.on_chunk_written();
        if !self.config.compact && self.lifecycle.is_idle() {
            self.eviction.on_written_back(&self.segments, clean_to, out);
        }
        self.continue_write_back(out);
        self.sync_for_checkpoint(out);
        self.seal_next(out);
        Ok(())
    }

    /// Advances the sealing of the oldest rolled segment, once all of it is written.
    #[inline]
    pub(super) fn seal_next(&mut self, out: &mut LogEffects) {
        if self.sealer.oldest().is_some() {
            self.seal_rolled(out);
        }
    }

    fn seal_rolled(&mut self, out: &mut LogEffects) {
        while let Some(base) = self.sealer.next()
            && self.state() != LogState::Deleting
            && !self.lifecycle.is_renaming()
            && self.retry_at.is_none()
            && self.appender.has_finished(base)
            && !self.aborted_writer.is_in_flight()
            && self.index_writer.segment() != Some(base)
            && self.invalidate_entries(base, out)
        {
            let is_urgent = self.state() != LogState::Open || self.syncer.is_requested_beyond(base);
            let is_awaited = is_urgent || self.appender.awaits_seal(&self.segments);
            if !is_awaited && self.sealer.is_unstarted() && self.defer_maintenance() {
                return;
            }
            self.sealer.start();
            if !self.write_back.prepare_seal(&self.segments, base, is_urgent, out)
                || self.sealer.advance(&mut self.segments, &self.aborted, out)
            {
                return;
            }
        }
    }

    pub(super) fn on_segment_synced(
        &mut self,
        now: Now,
        base: Offset,
        result: IoResult<()>,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) -> Handled {
        // A file that a full disk has refused to create is missing when its sync runs.
        let may_be_missing = self.segments.index_of(base).is_none() || self.sealer.was_refused();
        let result = if may_be_missing { ignore_missing(result) } else { result };
        let is_refused = result.is_err();
        result.or_else(|cause| self.retry_later(now, cause))?;
        match self.sealer.on_synced(base, is_refused) {
            Some(true) => self.on_sealed(now, out, events),
            Some(false) => self.seal_next(out),
            None => {}
        }
        Ok(())
    }

    pub(super) fn on_snapshot(
        &mut self,
        now: Now,
        base: Offset,
        result: IoResult<()>,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) -> Handled {
        match self.sealer.on_snapshot(base, result, out) {
            Ok(true) => self.on_sealed(now, out, events),
            Ok(false) => {}
            Err(cause) => self.retry_later(now, cause)?,
        }
        Ok(())
    }

    /// Every file of the oldest rolled segment is durable.
    fn on_sealed(&mut self, now: Now, out: &mut LogEffects, events: &mut Vec<LogEvent>) {
        let (Rolled { base, index, .. }, segments) = (self.sealer.pop(), &mut self.segments);
        debug_assert!(!self.syncer.is_marked(base), "no journal entry can change a sealed segment");
        if let Some(at) = segments.index_of(base) {
            segments.at_mut(at).use_index_files(&index);
            let end = self.write_back.log_position(segments, (base, segments[at].bytes));
            self.write_back.mark_clean(end);
        }
        let next = segments.get(segments.index_from(base) + 1).map(|next| next.base);
        if let Some(next) = next.filter(|next| *next > segments.written_end()) {
            // The log now extends over the gap before the next segment.
            segments.set_written(next, next, 0);
        }
        if base == segments.active().base {
            self.syncer.on_active_sealed(segments.end_offset());
        }
        self.advance_flushed_end(out, events);
        if self.config.compact {
            // The cleaner would have to wait for that.
            self.remove_checkpoints_up_to(self.sealer.sealed_end(&self.segments), out);
        }
        self.on_maintained();
        self.seal_next(out);
        self.delete_segments_below_start(now, out);
    }
}

/// The leader epoch checkpoint and the indexes.
impl Log {
    /// Starts `epoch` at the end of the log, when this node becomes the leader.
    pub fn assign_leader_epoch(&mut self, now: Now, epoch: LeaderEpoch, out: &mut LogEffects) {
        let end = self.end_offset();
        // Recovery keeps an epoch without records only if all records were deleted.
        if end > self.log_start_offset() || end == Offset(0) {
            self.epochs.assign_lazily(epoch, end);
        } else {
            self.epochs.assign(epoch, end);
        }
        self.write_epochs(now, out);
    }

    #[inline(always)]
    pub(super) fn write_epochs(&mut self, now: Now, out: &mut LogEffects) {
        if self.epochs.needs_write()
            && self.retry_at.is_none_or(|at| at <= now.mono)
            && !matches!(self.state(), LogState::Opening | LogState::Deleting)
            && !self.lifecycle.is_renaming()
        {
            self.epochs.write(self.segments.directory(), out);
        }
    }

    pub(super) fn on_epochs_written(
        &mut self,
        now: Now,
        result: IoResult<()>,
        out: &mut LogEffects,
    ) -> Handled {
        match self.epochs.on_done(result, out) {
            Ok(true) => {
                self.delete_segments_below_start(now, out);
                self.write_epochs(now, out);
            }
            Ok(false) => {}
            Err(cause) => {
                self.retry_later(now, cause)?;
                self.delete_segments_below_start(now, out);
            }
        }
        Ok(())
    }

    #[inline(always)]
    pub(super) fn write_index(&mut self, out: &mut LogEffects) {
        if IndexWriter::may_be_due(&self.segments)
            && self.lifecycle.is_idle()
            && let Some(entries) = self.appender.written_entries(&self.segments)
        {
            self.index_writer.write(&self.segments, entries, out);
        }
    }

    pub(super) fn on_index_written(
        &mut self,
        result: IoResult<()>,
        out: &mut LogEffects,
    ) -> Handled {
        self.index_writer.on_done(&mut self.segments, result)?;
        self.seal_next(out);
        self.write_index(out);
        Ok(())
    }

    #[inline]
    pub(super) fn write_aborted(&mut self, out: &mut LogEffects) {
        if !self.aborted.is_empty() && self.lifecycle.may_open_files() {
            self.aborted_writer.write(&mut self.segments, &self.aborted, out);
        }
    }

    pub(super) fn on_aborted_written(
        &mut self,
        now: Now,
        base: Offset,
        result: IoResult<()>,
        out: &mut LogEffects,
    ) -> Handled {
        match self.aborted_writer.on_done(base, result, out)? {
            AbortedProgress::Written => self.write_aborted(out),
            AbortedProgress::Postponed if self.state() == LogState::Open => {
                self.schedule_retry(now)
            }
            AbortedProgress::Postponed | AbortedProgress::Trimming => {}
        }
        self.seal_next(out);
        Ok(())
    }
}

/// Returns the size of a batch that fits a segment.
#[inline(always)]
pub(super) fn check_size(
    header: &BatchHeader,
    bytes: usize,
    segment_bytes: u32,
) -> Result<u32, AppendError> {
    assert_eq!(header.batch_bytes(), Some(bytes), "the header has the length of its batch");
    let size = u32::try_from(bytes).ok().filter(|size| *size <= segment_bytes);
    size.ok_or(AppendError::TooLarge { bytes, segment_bytes })
}
