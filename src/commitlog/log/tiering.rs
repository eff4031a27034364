//! The local side of tiered storage (KIP-405): the segments to copy, and local retention.
//!
//! The records from the log start offset up to the local log start offset are only in remote
//! storage. The log keeps their leader epochs, and the producer snapshot at its first segment.

use base::{LeaderEpoch, NodeId, Now, Offset};
use bytes::Bytes;
use io_api::{FileRef, FileSlice, IoResult, Part, SegmentDescription, SegmentUpload};

use super::{Handled, Log};
use crate::config::Tiering;
use crate::epochs::Runs;
use crate::index::{OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES};
use crate::retention::{self, Limits};
use crate::segment::EpochCheck;
use crate::segments::total_bytes;
use crate::step::{LogEffects, LogEvent};
use crate::{aborted, checkpoint_format, names};

/// The result of [`Log::next_segment`].
#[derive(Debug)]
pub enum NextSegment {
    /// No segment can be copied now.
    None,
    /// Ask again after [`LogEvent::SegmentPrepared`].
    Loading,
    /// This segment is next.
    Ready(Box<ClosedSegment>),
}

/// A sealed segment, with everything that its copy consists of.
#[derive(Debug)]
pub struct ClosedSegment {
    /// Its base offset.
    pub base: Offset,
    /// The size of its batches. Compaction can have left none.
    pub bytes: u32,
    /// The size of the later segments.
    pub bytes_after: u64,
    /// Its content. The paths of the indexes can be reused after a truncation.
    pub upload: SegmentUpload,
}

/// Offsets.
impl Log {
    /// Whether the topic uses remote storage, even if only for reads.
    pub fn is_tiered(&self) -> bool {
        self.config.tiering.is_enabled()
    }

    /// Whether the topic is tiered and `remote.log.copy.disable` is off.
    pub fn copies_segments(&self) -> bool {
        matches!(self.config.tiering, Tiering::Copying { .. })
    }

    /// `retention.bytes`, and the limit on the local segments.
    pub fn retention_bytes(&self) -> (Option<u64>, Option<u64>) {
        let total = self.config.retention_bytes;
        match self.config.tiering {
            Tiering::Copying { local_retention_bytes, .. } => (total, local_retention_bytes),
            _ => (total, total),
        }
    }

    /// The first offset that [`Log::read`] serves.
    pub fn local_log_start_offset(&self) -> Offset {
        self.segments.local_log_start_offset()
    }

    /// Whether the record at `offset` has to be read from remote storage.
    pub fn is_remote(&self, offset: Offset) -> bool {
        self.is_tiered()
            && (self.log_start_offset()..self.local_log_start_offset()).contains(&offset)
    }

    /// The last offset that is known to be in remote storage.
    pub fn highest_remote_offset(&self) -> Option<Offset> {
        self.highest_remote
    }

    /// Lets local retention delete the segments that end at or below `offset`. It must follow from
    /// [`Log::leader_epochs`], so a truncation resets it.
    pub fn set_highest_remote_offset(&mut self, offset: Option<Offset>) {
        let last = self.written_end_offset().plus(-1);
        self.highest_remote =
            offset.map(|it| it.min(last)).filter(|it| self.is_tiered() && it.0 >= 0);
    }

    /// The last offset that was copied to remote storage, even if its segment has been deleted.
    pub fn latest_tiered_offset(&self) -> Option<Offset> {
        self.highest_remote.or(self.last_expired_remote).filter(|_| self.is_tiered())
    }

    /// Sets what [`Log::latest_tiered_offset`] returns while no copy reaches the log start.
    pub fn set_last_expired_remote_offset(&mut self, offset: Option<Offset>) {
        self.last_expired_remote = offset;
    }

    /// Each leader epoch with its start offset, in both tiers. The last may have no record.
    pub fn leader_epochs(&self) -> &[(LeaderEpoch, Offset)] {
        self.epochs.entries()
    }

    /// The size of the local segments that start at or above `offset`.
    pub fn size_from(&self, offset: Offset) -> u64 {
        total_bytes(&self.segments[self.segments.index_from(offset)..])
    }

    /// The size and number of the closed segments with records that are not in remote storage.
    pub fn copy_lag(&self) -> (u64, usize) {
        let first = self.segments.index_containing(self.copied_end());
        let closed = &self.segments[first..self.segments.len().saturating_sub(1)];
        (total_bytes(closed), closed.len())
    }

    fn copied_end(&self) -> Offset {
        let end = self.highest_remote.map_or(Offset(0), |last| last.plus(1));
        end.max(self.local_log_start_offset())
    }

    /// Whether retention and compaction must wait until it is known whether the topic is tiered.
    pub(super) fn awaits_tiering_config(&self) -> bool {
        self.config.tiering == Tiering::Unknown && self.segments.has_remote_part()
    }

    /// Writes a higher log start to the epoch file, if a crash must not undo it.
    pub(super) fn record_start(&mut self, now: Now, start: Offset, out: &mut LogEffects) {
        if !self.is_tiered() && !self.config.may_become_tiered && !self.config.is_replicated {
            return;
        }
        let uncopied = self.copied_end();
        let end = self.segments.end_of(self.segments.index_containing(uncopied));
        if start > uncopied && start >= end.min(self.written_end_offset()) {
            self.epochs.keep_from(uncopied);
        } else if !self.is_tiered() {
            return;
        }
        self.epochs.record_start(start);
        self.write_epochs(now, out);
    }

    /// Whether the deletion of the oldest segment waits for the epoch file. If a crash undid a
    /// higher log start, an uncopied segment would leave a gap between the tiers.
    pub(super) fn awaits_recorded_start(&mut self, out: &mut LogEffects) -> bool {
        let is_kept = self.epochs.kept_from().is_some_and(|from| from < self.segments.end_of(0));
        if is_kept && !self.segments.has_remote_part() {
            return match self.is_tiered() {
                true => !self.epochs.fall_back(self.segments.directory(), out),
                // Its epochs matter more than a gap that appears only if it becomes tiered.
                false => !self.epochs.has_failed(),
            };
        }
        self.is_tiered() && !self.epochs.is_persisted() && !self.needs_space
    }

    /// A log that is not tiered starts where its local segments do.
    pub(super) fn apply_tiering_config(&mut self) {
        self.resolve_start();
        if !self.is_tiered() {
            self.highest_remote = None;
            self.uploads.cancel();
        }
        if self.config.tiering == Tiering::Off && self.segments.has_remote_part() {
            self.set_log_start(self.local_log_start_offset());
        }
    }
}

/// Copying.
impl Log {
    /// The first segment with offsets from `from` on, if it is sealed and ends at or below the last
    /// stable offset `up_to`. `broker_id` is recorded as its origin.
    pub fn next_segment(
        &mut self,
        now: Now,
        (from, up_to): (Offset, Offset),
        broker_id: NodeId,
        out: &mut LogEffects,
    ) -> NextSegment {
        if !self.copies_segments()
            || !self.lifecycle.is_idle()
            || !self.cleaner.is_idle()
            || self.awaits_repair()
        {
            return NextSegment::None;
        }
        let index = self.segments.index_containing(from.max(self.local_log_start_offset()));
        let limit = up_to.min(self.sealer.sealed_end(&self.segments));
        if self.segments.is_active(index) || self.segments.end_of(index) > limit {
            return NextSegment::None;
        }
        let first = self.segments[index].base.max(self.log_start_offset());
        if !self.has_checked_epochs(first) {
            self.uploads.check(&self.segments, index, out);
            return NextSegment::Loading;
        }
        // Later copies and retention wait for this one. As in Kafka, a damaged segment is copied
        // with the epochs of the checkpoint file.
        if self.epochs.epoch_at(first).is_some() {
            self.segments.at_mut(index).epoch_check = EpochCheck::Passed;
        }
        let Some(snapshot) = self.uploads.take(&self.segments, index, out) else {
            return NextSegment::Loading;
        };
        NextSegment::Ready(Box::new(ClosedSegment {
            base: self.segments[index].base,
            bytes: self.segments[index].bytes,
            bytes_after: total_bytes(&self.segments[index + 1..]),
            upload: self.upload(now, index, snapshot, broker_id),
        }))
    }

    fn upload(&self, now: Now, index: usize, snapshot: Bytes, broker_id: NodeId) -> SegmentUpload {
        let (segment, end) = (&self.segments[index], self.segments.end_of(index));
        let mut epochs = self.epochs.below(end);
        let checkpoint = checkpoint_format::format_epochs(epochs.entries());
        epochs.truncate_from_start(segment.base);
        let index_file = |extension, entries: u32, entry_bytes: usize| {
            file_part(
                self.segments.file(index, extension),
                entries.saturating_mul(entry_bytes as u32),
            )
        };
        let aborted = Some(self.aborted.between(segment.base, end)).filter(|it| !it.is_empty());
        let largest_timestamp = segment.largest_timestamp.get().filter(|largest| *largest >= 0);
        SegmentUpload {
            check: self.upload_check(index),
            description: SegmentDescription {
                end_offset: end.plus(-1),
                max_timestamp_ms: largest_timestamp.unwrap_or(segment.modified_ms),
                broker_id,
                event_timestamp_ms: now.wall_ms,
                leader_epochs: epochs.entries().to_vec(),
            },
            log: file_part(self.segments.log_of(segment), segment.bytes),
            offset_index: index_file(names::INDEX, segment.offset_entries, OFFSET_ENTRY_BYTES),
            time_index: index_file(names::TIME_INDEX, segment.time_entries, TIME_ENTRY_BYTES),
            producer_snapshot: Part::Bytes(snapshot),
            leader_epochs: Part::Bytes(checkpoint.into()),
            transaction_index: aborted.map(|entries| Part::Bytes(aborted::format(entries))),
        }
    }

    pub(super) fn on_upload_read(
        &mut self,
        now: Now,
        result: IoResult<Bytes>,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) -> Handled {
        if !self.lifecycle.is_idle() {
            self.uploads.cancel();
        }
        let expiry = (now, self.config.producer_id_expiration_ms);
        if let Some((index, runs)) =
            self.uploads.on_read(expiry, &mut self.segments, result, out)?
        {
            self.repair_epochs(now, index, runs, out);
        }
        events.extend(self.uploads.is_idle().then_some(LogEvent::SegmentPrepared));
        Ok(())
    }
}

/// Checking leader epochs. Readers find a copy by its epochs, and compare them with its batches.
/// Those of a segment that an earlier process wrote can be missing or wrong.
impl Log {
    /// Whether the epochs of the local segment with `offset` were compared with its batches.
    pub fn has_checked_epochs(&self, offset: Offset) -> bool {
        match self.segments[self.segments.index_containing(offset)].epoch_check {
            EpochCheck::Due => false,
            EpochCheck::Passed => self.epochs.epoch_at(offset).is_some(),
            EpochCheck::Failed => self.epoch_of_failed_checks == self.epochs.latest(),
        }
    }

    /// Whether no record has an epoch below the first of [`Log::leader_epochs`].
    pub fn is_first_epoch_certain(&self) -> bool {
        let start = self.log_start_offset();
        let first = &self.segments[self.segments.index_containing(start)];
        // Segments leave the disk only if their epochs were checked, or are those of their copies.
        self.segments.has_remote_part()
            || start >= self.end_offset()
            || first.epoch_check == EpochCheck::Passed
    }

    /// Compares the epochs of the segment with `offset` with its batches, if it is sealed, and
    /// repairs them. [`LogEvent::SegmentPrepared`] follows.
    pub fn check_epochs(&mut self, offset: Offset, out: &mut LogEffects) {
        let index = self.segments.index_containing(offset);
        if self.is_tiered()
            && self.lifecycle.is_idle()
            && self.cleaner.is_idle()
            && !self.segments.is_active(index)
            && self.segments.end_of(index) <= self.sealer.sealed_end(&self.segments)
        {
            self.uploads.check(&self.segments, index, out);
        }
    }

    /// `runs` is `None` if a batch header is damaged.
    fn repair_epochs(&mut self, now: Now, index: usize, runs: Option<Runs>, out: &mut LogEffects) {
        let (base, end) = (self.segments[index].base, self.segments.end_of(index));
        let offsets = base.max(self.log_start_offset())..end;
        let Some(epochs) = runs.and_then(|runs| self.epochs.repaired(offsets, &runs)) else {
            tracing::error!(
                partition = %self.partition(), %base,
                "a segment has a damaged batch header or contradictory leader epochs"
            );
            self.suspect(base);
            return self.fail_epoch_check(index);
        };
        self.segments.at_mut(index).epoch_check = EpochCheck::Passed;
        if epochs != *self.epochs {
            tracing::warn!(partition = %self.partition(), %base, "repaired the leader epochs");
            self.epochs.replace(&epochs);
            self.epochs.keep_from(base);
            self.write_epochs(now, out);
        }
    }

    fn fail_epoch_check(&mut self, index: usize) {
        let latest = self.epochs.latest();
        if std::mem::replace(&mut self.epoch_of_failed_checks, latest) != latest {
            for other in 0..self.segments.len() {
                if self.segments[other].epoch_check == EpochCheck::Failed {
                    self.segments.at_mut(other).epoch_check = EpochCheck::Due;
                }
            }
        }
        self.segments.at_mut(index).epoch_check = EpochCheck::Failed;
    }
}

/// Local retention.
impl Log {
    /// Deletes the expired segments that are in remote storage and below the high watermark
    /// `up_to`. An expired active segment is rolled, unless earlier ones still wait for their copy.
    pub(super) fn apply_local_retention(
        &mut self,
        now: Now,
        limits: Limits,
        up_to: Offset,
        out: &mut LogEffects,
    ) {
        let expired = retention::expired_count(now, self.expiry, &self.segments, limits);
        let (active, end) = (self.segments.active().base, self.end_offset());
        let mut limit = self.copied_end().min(up_to).min(self.sealer.sealed_end(&self.segments));
        // Without the segments, recovery could not restore an epoch that the file lacks.
        limit = limit.min(self.epochs.unpersisted_from().unwrap_or(limit));
        limit = limit.min(self.epochs.kept_from().unwrap_or(limit));
        if !self.ensure_active_file(out) {
            limit = limit.min(active.plus(-1));
        }
        let ends = self.segments.iter().skip(1).take(expired).map(|next| next.base);
        let reached = ends.take_while(|end| *end <= limit).last();
        if expired == self.segments.len() && self.can_roll() && limit >= active && up_to >= end {
            self.roll_empty(now, end, out);
        }
        if let Some(start) = reached {
            self.segments.raise_local_log_start(start);
            self.delete_segments_below_start(now, out);
            self.assert_offsets();
        }
    }

    /// Returns whether the active segment's file exists, and retries its creation if a full disk
    /// has refused that. Only that file records the end of a log whose records are all remote.
    fn ensure_active_file(&mut self, out: &mut LogEffects) -> bool {
        let active = self.segments.len() - 1;
        let is_settled = self.appender.is_idle();
        if self.segments.written_bytes(active) > 0 {
            return true;
        }
        if is_settled && std::mem::take(&mut self.was_creation_refused) {
            self.appender.create_files(&mut self.segments, active, out);
            return false;
        }
        is_settled
    }
}

/// An empty index may have no file.
fn file_part(file: FileRef, length: u32) -> Part {
    match length {
        0 => Part::Bytes(Bytes::new()),
        _ => Part::File(FileSlice { file, position: 0, length }),
    }
}
