//! Routes the work on segment checkpoints. The owner of the log chooses when to write one.

use base::{LeaderEpoch, Now, Offset};
use io_api::{IoErrorKind, IoResult};

use super::{Handled, Log};
use crate::lifecycle::{LogState, Operation, TruncationPlan};
use crate::segment_checkpoint::{CheckpointName, Draft, SegmentCheckpoint, StoredEntries};
use crate::step::LogEffects;

/// A checkpoint is formatted in one turn, which more producers would make too long.
const CHECKPOINTED_PRODUCERS_MAX: usize = 100_000;

impl Log {
    /// The bytes of the active segment that a recovery would have to validate.
    pub fn unverified_bytes(&self) -> u32 {
        let Some(active) = self.segments.last().filter(|_| self.state() == LogState::Open) else {
            return 0;
        };
        let newest = self.checkpoints.newest().filter(|it| it.offset > active.base);
        active.bytes.saturating_sub(newest.map_or(0, |it| it.position))
    }

    /// The number of producers, which determines the size of a checkpoint.
    #[inline]
    pub fn producer_count(&self) -> usize {
        self.producers.count()
    }

    /// An estimate of the memory that the producers take.
    pub fn producer_bytes(&self) -> usize {
        self.producers.bytes()
    }

    /// The number of producers that have written more than transaction markers.
    #[inline]
    pub fn writer_count(&self) -> usize {
        self.producers.writer_count()
    }

    /// Whether [`Log::writer_count`] includes this producer.
    pub fn has_writer(&self, id: base::ProducerId) -> bool {
        self.producers.is_writer(id)
    }

    /// Whether [`Log::write_checkpoint`] would start one. A checkpoint also covers the earlier
    /// segments and the leader epochs, so those must be durable.
    pub fn can_write_checkpoint(&self) -> bool {
        self.lifecycle.is_idle()
            && self.checkpoints.is_idle()
            && self.unverified_bytes() > 0
            && self.producers.count() <= CHECKPOINTED_PRODUCERS_MAX
            && self.sealer.oldest().is_none()
            && self.epochs.is_persisted()
            && self.appender.accepts_batches()
            && self.retry_at.is_none()
            && !self.needs_space
            && !self.integrity.damaged.contains_key(&self.segments.active().base)
    }

    /// Makes the log's end a point from which recovery can start. The last such point below the
    /// high watermark stays for truncations.
    pub fn write_checkpoint(&mut self, high_watermark: Offset, out: &mut LogEffects) {
        if !self.can_write_checkpoint() {
            return;
        }
        let (segments, segment) = (&self.segments, self.segments.active().base);
        let name = CheckpointName { offset: self.end_offset(), position: segments.active().bytes };
        let epoch = self.epochs.epoch_at(name.offset.plus(-1)).unwrap_or(LeaderEpoch::NONE);
        let aborted =
            (self.aborted.between(segment, name.offset), self.aborted_writer.entries_of(segment));
        let content = SegmentCheckpoint::format(segments, epoch, aborted, &self.producers);
        let entries = segments.active_index().stored();
        let stored: StoredEntries = [entries.offsets, entries.times, aborted.1 as u32];
        let draft = Draft { name, segment, stored, content };
        self.checkpoints.start(draft, high_watermark, segments, out);
        if self.dirty_bytes() > 0 {
            self.write_back(out);
        }
        self.sync_for_checkpoint(out);
    }

    /// Syncs the segment once the checkpoint's batches are written back. A sync would put all of
    /// them into the disk's queue at once, and on ext4 every append would wait for them.
    pub(super) fn sync_for_checkpoint(&mut self, out: &mut LogEffects) {
        let is_ready = |end| !self.write_back.is_writing_below(&self.segments, end);
        let Some(offset) = self.checkpoints.take_sync(is_ready) else { return };
        if !self.lifecycle.is_idle() {
            return self.checkpoints.cancel();
        }
        self.syncer.request_segment_sync(offset);
        self.sync(out);
        self.advance_checkpoint(out);
    }

    /// Whether a checkpoint is being written or removed.
    pub fn is_checkpointing(&self) -> bool {
        self.state() == LogState::Open && !self.checkpoints.is_idle()
    }

    /// Writes the checkpoint once its batches are synced in the segment itself. A journal would not
    /// do: recovery could not notice that a damaged page of it has left a hole.
    pub(super) fn advance_checkpoint(&mut self, out: &mut LogEffects) {
        let Some(offset) = self.checkpoints.awaited_offset() else { return };
        if !self.lifecycle.is_idle() {
            self.checkpoints.cancel();
        } else if self.syncer.segment_synced_end() >= offset {
            self.checkpoints.write(&self.segments, out);
        } else if self.flushed_end_offset() >= offset && !self.syncer.is_in_flight() {
            self.sync_segment(out);
        }
    }

    pub(super) fn on_checkpoint_step(
        &mut self,
        now: Now,
        result: IoResult<()>,
        out: &mut LogEffects,
    ) -> Handled {
        let is_refused = self.checkpoints.on_done(&self.segments, result, out)?;
        if is_refused && matches!(self.lifecycle.operation(), Some(Operation::Draining(_))) {
            self.schedule_retry(now);
        }
        self.advance_checkpoint(out);
        Ok(())
    }

    pub(super) fn on_index_synced(
        &mut self,
        now: Now,
        result: IoResult<()>,
        out: &mut LogEffects,
    ) -> Handled {
        match result {
            // A second sync would succeed without having written the entries.
            Err(cause) if cause.kind != IoErrorKind::NotFound => Err(cause.into()),
            result => self.on_checkpoint_step(now, result, out),
        }
    }

    /// Returns whether no checkpoint covers what the truncation removes. Otherwise those are being
    /// removed. The log must have no effect in flight.
    pub(super) fn invalidate_checkpoints(
        &mut self,
        plan: TruncationPlan,
        out: &mut LogEffects,
    ) -> bool {
        let kept_end = plan.kept_end(&self.segments);
        self.checkpoints.cancel();
        let is_done = self.checkpoints.retire(|offset| Some(offset) > kept_end);
        if self.retry_at.is_none() {
            self.checkpoints.remove_obsolete(&self.segments, out);
        }
        is_done
    }

    /// Starts to remove the checkpoints of the segments that end at or below `end`.
    pub(super) fn remove_checkpoints_up_to(&mut self, end: Offset, out: &mut LogEffects) {
        if self.lifecycle.is_idle() && self.checkpoints.is_idle() {
            self.checkpoints.retire(|offset| offset <= end);
            self.checkpoints.remove_obsolete(&self.segments, out);
        }
    }

    /// Lowers `end` to the first sealed segment that must not be rewritten yet, because it has a
    /// checkpoint. The removal of those begins.
    pub(super) fn rewritable_end(&mut self, end: Offset, out: &mut LogEffects) -> Offset {
        let sealed_end = self.sealer.sealed_end(&self.segments);
        let Some(lowest) = self.checkpoints.lowest_offset().filter(|it| *it <= sealed_end) else {
            return end;
        };
        self.remove_checkpoints_up_to(sealed_end, out);
        end.min(self.segments[self.segments.index_containing(lowest.plus(-1))].base)
    }
}
