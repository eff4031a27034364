//! Drives the operations of `lifecycle.rs`: recovery, truncation, renaming, closing and deletion.

use base::{Now, Offset, Token, Uuid};
use bytes::Bytes;
use io_api::{FileOutcome, IoResult};

use super::{Handled, Log};
use crate::aborted_writer::AbortedWriter;
use crate::config::{Checkpoints, LogParams};
use crate::index_writer::IndexWriter;
use crate::integrity::Integrity;
use crate::lifecycle::{
    Deletion, DeletionProgress, Input, LogState, Operation, Rename, RenameProgress, Truncation,
    TruncationPlan, TruncationProgress, TruncationTarget,
};
use crate::names;
use crate::producers::Producers;
use crate::recovery::{Progress, Recovered, Recovery};
use crate::recovery_case::Case;
use crate::restart::RestartPoint;
use crate::searcher::Searcher;
use crate::segment_checkpoint::CheckpointWriter;
use crate::step::{LogEffects, LogEvent};
use crate::syncer::Syncer;
use crate::write_back::WriteBack;

impl Log {
    /// Continues the operation that waits for other effects, after each outcome.
    pub(super) fn advance_lifecycle(
        &mut self,
        now: Now,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) {
        match (self.state(), self.lifecycle.operation()) {
            (LogState::Closing, _) => self.advance_close(now, out, events),
            (LogState::Deleting, _) => self.advance_deletion(out),
            (_, Some(&Operation::Draining(target))) => self.try_truncate(now, target, out, events),
            _ => {}
        }
    }

    /// Whether the write path has an effect in flight.
    pub(super) fn is_writing(&self) -> bool {
        self.appender.is_in_flight()
            || self.syncer.is_in_flight()
            || self.sealer.is_in_flight()
            || self.write_back.is_in_flight()
            || self.aborted_writer.is_in_flight()
            || self.index_writer.segment().is_some()
            || self.checkpoints.is_in_flight()
    }

    /// Whether a component that changes files has an effect in flight.
    pub(super) fn is_changing_files(&self) -> bool {
        self.is_writing()
            || self.epochs.is_in_flight()
            || self.damage_record.is_in_flight()
            || !self.cleaner.is_idle()
            || self.deleter.is_deleting_segment()
    }
}

/// Recovery.
impl Log {
    /// Whether the log cannot open until the disk has space.
    pub fn waits_for_space(&self) -> bool {
        match self.lifecycle.operation() {
            Some(Operation::Recovering(recovery)) => recovery.waits_for_space(),
            Some(Operation::Truncating(truncation)) => truncation.waits_for_space(),
            _ => false,
        }
    }

    pub(super) fn on_recovery(
        &mut self,
        now: Now,
        tag: usize,
        outcome: FileOutcome,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) -> Handled {
        let is_deleted = self.lifecycle.is_deleted();
        let Some(Operation::Recovering(recovery)) = self.lifecycle.operation_mut() else {
            return Ok(());
        };
        let is_reload = recovery.is_reload();
        match recovery.on_file(now, tag, outcome, out)? {
            Progress::Pending => {}
            Progress::NoSpace(cause) => {
                events.extend(cause.map(|cause| LogEvent::NoSpace { cause }));
                match recovery.is_stalled() {
                    true if is_deleted => self.lifecycle.apply(Input::Finish),
                    true => self.schedule_retry(now),
                    false => {}
                }
            }
            Progress::Done(recovered) => {
                let event = self.load(now, *recovered, is_reload);
                self.lifecycle.apply(Input::Finish);
                if is_deleted {
                    return Ok(());
                }
                if is_reload && self.segments.active().bytes > 0 {
                    // Slices rely on the bytes of a truncated segment never being overwritten.
                    self.roll_empty(now, self.end_offset(), out);
                }
                self.assert_loaded();
                events.push(event);
                self.write_epochs(now, out);
                self.write_index(out);
                self.limit_caches();
            }
            Progress::Stray => {
                self.lifecycle.apply(Input::Stray);
                events.extend((!is_deleted).then_some(LogEvent::Stray));
            }
            Progress::Unreadable(message) => {
                self.lifecycle.apply(Input::Fail);
                events.push(LogEvent::Unreadable { message });
            }
        }
        Ok(())
    }

    /// Gives each component its recovered state. Returns the event that reports it.
    fn load(&mut self, now: Now, recovered: Recovered, is_reload: bool) -> LogEvent {
        let Recovered { log_start_offset, end_offset, cases, .. } = recovered;
        self.epochs.set_text(recovered.epochs_text);
        let flushed_end = if is_reload {
            // After a truncation, memory is newer than the files.
            self.epochs.reload(&recovered.epochs, end_offset);
            self.aborted.truncate_from_end(end_offset);
            self.syncer.flushed_end().min(end_offset)
        } else {
            self.epochs.load(recovered.epochs);
            self.aborted = recovered.aborted;
            self.deleter
                .schedule(now.mono + self.config.file_delete_delay, recovered.deleted_files);
            recovered.flushed_end_offset
        };
        let active = (recovered.index, recovered.first_timestamp);
        self.segments.load(now, recovered.segments, (log_start_offset, end_offset), active);
        self.aborted_writer = AbortedWriter::new(&self.segments, &self.aborted);
        self.syncer = Syncer::new(flushed_end, self.segments.active().base);
        self.write_back = WriteBack::new(&self.segments);
        self.load_producers(now, recovered.producers);
        self.appender.reset();
        self.index_writer = IndexWriter::default();
        self.checkpoints = CheckpointWriter::new(recovered.checkpoints);
        if cases.contains(Case::Unflushed) && self.segments.active().bytes > 0 {
            self.appender.assume_preallocated();
        }
        self.cleaner.truncate_to(end_offset);
        if is_reload {
            self.reload_damage();
        } else {
            self.integrity.unchecked_ends = recovered.unchecked_ends;
            self.integrity.shortened = recovered.shortened;
            self.integrity.is_start_in_doubt =
                self.segments.has_remote_part() && !recovered.has_deleted_start;
            self.damage_record = recovered.record;
            self.damage_record.allow_retry();
        }
        self.load_findings(&recovered.findings);
        self.apply_tiering_config();
        if is_reload { LogEvent::Truncated } else { LogEvent::Opened(cases) }
    }

    /// A producer has last written no later than the segment with its last record was modified.
    fn load_producers(&mut self, now: Now, mut producers: Producers) {
        producers.estimate_write_times(now.wall_ms, &self.producers, |offset| {
            let modified_ms = self.segments[self.segments.index_containing(offset)].modified_ms;
            // Some tools reset the times of the files that they copy.
            if modified_ms > 0 { modified_ms.min(now.wall_ms) } else { now.wall_ms }
        });
        producers.inherit(&self.producers, self.log_start_offset()..self.end_offset());
        producers.expire(self.expiry.earliest_ms(now), self.config.producer_id_expiration_ms);
        self.producers = producers;
    }
}

/// Truncation.
impl Log {
    /// The highest recovery point that stays valid through a truncation to `offset`.
    pub fn recovery_point_after_truncation(&self, offset: Offset) -> Offset {
        let containing = self.segments.get(self.segments.index_containing(offset));
        containing.map_or(offset, |segment| segment.base.min(offset))
    }

    /// Where a truncation to `offset` ends. The producer state at a remote offset is unknown, so
    /// the log then returns to its start, from where a follower is rebuilt.
    pub fn truncation_offset(&self, offset: Offset) -> Offset {
        match offset < self.local_log_start_offset() {
            true => offset.min(self.log_start_offset()),
            false => offset,
        }
    }

    /// Removes the records from `offset` on, and lowers the log start offset to it if necessary.
    /// Appends are rejected until [`LogEvent::Truncated`]. Checkpoints above
    /// [`Log::truncation_offset`] must be lowered first, or a crash would apply them to the new
    /// records.
    ///
    /// # Panics
    /// If the log is not open, or is being truncated or renamed.
    pub fn truncate_to(
        &mut self,
        now: Now,
        offset: Offset,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) {
        let offset = self.truncation_offset(offset);
        self.lifecycle.apply(Input::Truncate(TruncationTarget { offset, is_full: false }));
        if self.searcher.cached(offset).is_err() {
            // That search may have failed on a short read.
            self.searcher.clear_cache();
        }
        self.advance_lifecycle(now, out, events);
    }

    /// Like [`Log::truncate_to`], but deletes every record and restarts the log at `offset`, which
    /// may be beyond its end.
    pub fn truncate_fully_and_start_at(
        &mut self,
        now: Now,
        offset: Offset,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) {
        self.lifecycle.apply(Input::Truncate(TruncationTarget { offset, is_full: true }));
        self.advance_lifecycle(now, out, events);
    }

    /// Like [`Log::truncate_fully_and_start_at`] with the log start offset of `point`, but the log
    /// then continues at its offset. After a crash it has all of that state or none.
    pub fn restart_at(
        &mut self,
        now: Now,
        point: RestartPoint,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) {
        let start = point.log_start;
        self.restart = Some(Box::new(point));
        self.truncate_fully_and_start_at(now, start, out, events);
    }

    /// Starts the truncation once everything is written and sealed, and its position is known.
    fn try_truncate(
        &mut self,
        now: Now,
        target: TruncationTarget,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) {
        self.flush_turn(now, out);
        self.stop_cleaning(out);
        if self.is_changing_files() || !self.appender.is_idle() || self.sealer.oldest().is_some() {
            return;
        }
        if target.offset >= self.end_offset() && !target.is_full {
            self.lifecycle.apply(Input::Finish);
            self.committed = None;
            // An epoch without records may start here.
            self.epochs.truncate_from_end(target.offset);
            self.write_epochs(now, out);
            events.push(LogEvent::Truncated);
        } else if let Some(plan) = target.plan(&self.segments, &self.searcher) {
            if self.invalidate_entries(self.segments.active().base, out)
                && self.invalidate_checkpoints(plan, out)
            {
                self.start_truncation(plan, target.is_full);
                self.advance_truncation(now, out, events);
            }
        } else {
            // Any search outcome leads here again, so a refusal needs no retry timer.
            self.searcher.locate(&self.segments, target.offset, out);
        }
    }

    /// A truncation removes the whole segment if it cannot find its position there. A short read
    /// must not cause that.
    pub(super) fn check_search_read(
        &self,
        search: Token,
        read: IoResult<Bytes>,
    ) -> IoResult<Bytes> {
        match self.lifecycle.operation() {
            Some(Operation::Draining(_)) => {
                self.searcher.require_bytes(&self.segments, search, read?)
            }
            _ => read,
        }
    }

    fn start_truncation(&mut self, plan: TruncationPlan, is_full: bool) {
        debug_assert!(
            self.syncer.oldest_entry().is_none() && !self.syncer.is_in_flight(),
            "neither a journal entry nor a sync outlasts the start of a truncation"
        );
        let truncation = Truncation::new(&mut self.segments, plan);
        self.lifecycle.apply(Input::StartTruncation(Box::new(truncation)));
        let (offset, from) = (plan.offset, if is_full { Offset(0) } else { plan.offset });
        self.searcher = Searcher::new(self.segments.tuning());
        if is_full {
            self.integrity = Integrity::default();
        }
        self.tail.clear();
        self.uploads.cancel();
        self.highest_remote = None;
        match &self.restart {
            Some(point) => self.epochs.replace(&point.epochs),
            None => self.epochs.truncate_from_end(from),
        }
        self.aborted.truncate_from_end(from);
        self.cleaner.truncate_to(offset);
        self.syncer.truncate_to(offset);
        let (point, start) = (self.recovery_point(), self.log_start_offset());
        assert!(
            point.max(start) <= offset,
            "{}: recovery point {point} or log start {start} is above the truncation to {offset}",
            self.partition()
        );
    }

    pub(super) fn on_truncation_step(
        &mut self,
        now: Now,
        result: IoResult<()>,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) -> Handled {
        let is_deleted = self.lifecycle.is_deleted();
        let Some(Operation::Truncating(truncation)) = self.lifecycle.operation_mut() else {
            return Ok(());
        };
        let was_waiting = truncation.waits_for_space();
        match truncation.on_done(result, out)? {
            TruncationProgress::Pending => {}
            TruncationProgress::StageDone => self.advance_truncation(now, out, events),
            TruncationProgress::Postponed(_) if is_deleted => self.lifecycle.apply(Input::Finish),
            TruncationProgress::Postponed(cause) => {
                events.extend((!was_waiting).then_some(LogEvent::NoSpace { cause }));
                self.schedule_retry(now);
            }
        }
        Ok(())
    }

    /// Takes the next step on the files, and reloads the log after the last one.
    pub(super) fn advance_truncation(
        &mut self,
        now: Now,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) {
        if self.start_transfer(now, out) {
            return;
        }
        let Some(Operation::Truncating(truncation)) = self.lifecycle.operation_mut() else {
            return;
        };
        let delay = self.config.file_delete_delay;
        if !truncation.advance(now, delay, &mut self.segments, &mut self.deleter, out) {
            return;
        }
        match self.committed.take() {
            Some(it) if it.is_confirmed() && !self.lifecycle.is_deleted() => {
                events.push(LogEvent::CommittedRemoved)
            }
            _ => self.finish_truncation(out),
        }
    }

    /// Reloads the log after [`LogEvent::CommittedRemoved`]. At any other time it does nothing.
    pub fn finish_truncation(&mut self, out: &mut LogEffects) {
        if !matches!(self.lifecycle.operation(), Some(Operation::Truncating(it)) if it.is_done()) {
            return;
        }
        // The reload deletes the remaining segments if the log now ends below its start offset.
        self.deleter.revoke_replaced_by(&self.segments.log_files().collect::<Vec<_>>());
        let found = Checkpoints {
            clean_shutdown: true,
            recovery_point: self.flushed_end_offset(),
            log_start_offset: self.log_start_offset(),
            first_dirty: self.first_dirty_offset(),
            ..Checkpoints::default()
        };
        let params = LogParams {
            directory: self.path().into(),
            partition: self.partition().clone(),
            topic_id: self.topic_id,
            renames_strays: false,
            config: self.config.clone(),
        };
        let recovery = Recovery::reload(params, found, self.restart.take(), out);
        self.lifecycle.apply(Input::Reload(Box::new(recovery)));
    }
}

/// Renaming.
impl Log {
    /// Renames the directory within its log directory. [`LogEvent::Moved`] follows when that is
    /// durable. The log then stays paused until the next rename or [`Log::resume`].
    ///
    /// # Panics
    /// If the log has unwritten batches or effects in flight; see [`Log::is_quiescent`].
    pub fn rename(&mut self, name: &str, out: &mut LogEffects) {
        self.resume();
        assert!(
            self.has_no_io(),
            "{}: a log is renamed while its files are in use",
            self.partition()
        );
        let mut rename = Rename::new(self.path().with_file_name(name));
        rename.start(&self.segments, &self.deleter, out);
        self.lifecycle.apply(Input::Rename(rename));
    }

    /// Cancels a rename that waits for disk space. Returns whether there was one.
    pub fn cancel_rename(&mut self) -> bool {
        self.finish_rename_if(Rename::is_stalled)
    }

    /// Unlinks no file until the next rename or [`Log::resume`], so that the log stays
    /// [`Log::is_quiescent`].
    pub fn pause_file_deletion(&mut self) {
        self.deleter.set_paused(true);
    }

    /// Resumes appends and background work after a rename or [`Log::pause_file_deletion`].
    pub fn resume(&mut self) {
        self.deleter.set_paused(false);
        self.finish_rename_if(Rename::is_done);
    }

    fn finish_rename_if(&mut self, condition: fn(&Rename) -> bool) -> bool {
        let holds =
            matches!(self.lifecycle.operation(), Some(Operation::Renaming(it)) if condition(it));
        if holds {
            self.lifecycle.apply(Input::Finish);
        }
        holds
    }

    pub(super) fn on_rename_step(
        &mut self,
        now: Now,
        result: IoResult<()>,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) -> Handled {
        let Some(Operation::Renaming(rename)) = self.lifecycle.operation_mut() else {
            return Ok(());
        };
        match rename.on_done(&mut self.segments, result, out)? {
            RenameProgress::Pending => {}
            RenameProgress::Postponed => self.schedule_retry(now),
            RenameProgress::Done => {
                if self.lifecycle.is_deleted() {
                    self.resume();
                }
                events.push(LogEvent::Moved);
            }
        }
        Ok(())
    }
}

/// Closing and deletion.
impl Log {
    /// Writes and seals everything, unless the log is not open. [`LogEvent::Closed`] follows. A
    /// truncation that has not started is cancelled.
    ///
    /// # Panics
    /// If the log is being renamed.
    pub fn close(&mut self, now: Now, out: &mut LogEffects, events: &mut Vec<LogEvent>) {
        if self.state() == LogState::Open {
            self.lifecycle.apply(Input::Close);
            self.advance_close(now, out, events);
        }
    }

    fn advance_close(&mut self, now: Now, out: &mut LogEffects, events: &mut Vec<LogEvent>) {
        self.flush_turn(now, out);
        self.stop_cleaning(out);
        if !self.appender.is_idle() || !self.cleaner.is_idle() {
            return;
        }
        let end_offset = self.end_offset();
        if !self.lifecycle.is_sealing() {
            self.lifecycle.apply(Input::Seal);
            self.sealer.push(self.segments.active_as_rolled(), self.producers.snapshot(end_offset));
            self.seal_next(out);
        }
        self.update_damage_record(out);
        if self.sealer.oldest().is_none()
            && !self.damage_record.is_in_flight()
            && !self.syncer.is_in_flight()
            && !self.checkpoints.is_in_flight()
            && self.epochs.is_persisted()
        {
            self.lifecycle.apply(Input::Finish);
            self.searcher.cancel_all(self.segments.tuning());
            self.tail.clear();
            debug_assert_eq!(self.flushed_end_offset(), end_offset, "a closed log is fully synced");
            events.push(LogEvent::Closed { end_offset });
        }
    }

    /// The id for the `-delete` name of this log, from which a later process knows when it expires.
    pub fn deletion_id(&self, now: Now, guard: base::ExpiryGuard, random: Uuid) -> Uuid {
        crate::DeletionTime::new(now, guard, self.config.file_delete_delay).id(random)
    }

    /// Deletes the log. Once no effect is in flight, its directory gets a name made with `unique`
    /// ([`LogEvent::Renamed`]). It is removed after `file.delete.delay.ms` ([`LogEvent::Deleted`]),
    /// so that slices that are being sent stay readable.
    ///
    /// # Panics
    /// If the log is already deleted.
    pub fn delete(&mut self, unique: Uuid, out: &mut LogEffects) {
        let path =
            self.path().with_file_name(names::deleted_directory_name(self.partition(), unique));
        self.start_deletion(Deletion::new(path));
        // Nothing that a full disk has refused is worth a retry now.
        self.retry_at = None;
        self.appender.cancel_postponed_rollback();
        self.deleter.cancel_retry();
        self.stop_cleaning(out);
        self.advance_deletion(out);
    }

    /// Like [`Log::delete`], for a log that was already renamed to the name of a deleted one.
    pub fn delete_renamed(&mut self, now: Now) {
        let due = now.mono + self.config.file_delete_delay;
        self.start_deletion(Deletion::scheduled(self.path().into(), due));
        self.retry_at = None;
        self.searcher.clear_cache();
    }

    fn start_deletion(&mut self, deletion: Deletion) {
        self.lifecycle.apply(Input::Delete(Box::new(deletion)));
        self.deleter.set_paused(false);
        self.tail.clear();
    }

    /// Renames the directory once no effect is in flight.
    pub(super) fn advance_deletion(&mut self, out: &mut LogEffects) {
        self.searcher.cancel_queued();
        if self.retry_at.is_none()
            && !self.is_changing_files()
            && self.searcher.is_idle()
            && let Some(deletion) = self.lifecycle.deletion_mut()
        {
            deletion.rename(&self.segments, &mut self.deleter, out);
        }
    }

    pub(super) fn on_deletion_step(
        &mut self,
        now: Now,
        result: IoResult<()>,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) -> Handled {
        let deletion = self.lifecycle.deletion_mut().expect("the log is being deleted");
        match deletion.on_done(now, self.config.file_delete_delay, &self.segments, result, out)? {
            DeletionProgress::Pending => {}
            DeletionProgress::Postponed => {
                self.schedule_retry(now);
                events.push(LogEvent::DeletionDelayed);
            }
            DeletionProgress::Renamed => events.push(LogEvent::Renamed),
            DeletionProgress::Done => {
                self.lifecycle.apply(Input::Finish);
                events.push(LogEvent::Deleted);
            }
        }
        Ok(())
    }
}
