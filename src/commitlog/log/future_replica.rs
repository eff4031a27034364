//! Moving a log to another log directory: the source is copied batch by batch into a future
//! replica, which then takes its name.
//!
//! The owner of both logs orders the steps. The copy is durable before the source is renamed, and
//! that rename is durable before the future replica takes the name.

use std::ffi::OsStr;
use std::path::Path;

use base::{LeaderEpoch, Now, Offset};
use io_api::FileRef;

use super::Log;
use crate::epochs::Epochs;
use crate::names;
use crate::restart::{RestartPoint, SnapshotSource};
use crate::searcher::ReadError;
use crate::segment::EpochCheck;
use crate::segments::total_bytes;
use crate::step::LogEffects;

/// The position of the next bytes to copy from a source log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyPosition {
    segment: Offset,
    position: u32,
}

impl CopyPosition {
    /// Skips bytes that were copied.
    pub fn advance(&mut self, bytes: u32) {
        self.position += bytes;
    }
}

/// The next step of a copy.
#[derive(Debug)]
pub enum CopyRead {
    /// Copy this range, which starts with a batch.
    Next {
        /// The segment file.
        file: FileRef,
        /// The start of the range.
        position: u64,
        /// The length of the range.
        length: u32,
    },
    /// Every written batch is copied.
    End,
    /// The segment was deleted meanwhile.
    Gone,
}

/// The source.
impl Log {
    /// The position and base offset of the first segment.
    pub fn copy_start(&self) -> (CopyPosition, Offset) {
        let segment = self.segments.first().expect("an open log has a segment").base;
        (CopyPosition { segment, position: 0 }, segment)
    }

    /// The state at the first segment, if earlier records are in remote storage.
    pub fn remote_origin(&self) -> Option<RestartPoint> {
        let (log_start, offset) = (self.log_start_offset(), self.copy_start().1);
        (log_start < offset).then(|| RestartPoint {
            log_start,
            offset,
            epochs: self.epochs.below(offset),
            snapshot: SnapshotSource::File(self.segments.file(0, names::SNAPSHOT)),
        })
    }

    /// The position at which a copy that ends at `offset` continues. After `None`, retry on
    /// [`crate::LogEvent::Located`].
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn copy_position(
        &mut self,
        offset: Offset,
        out: &mut LogEffects,
    ) -> Result<Option<CopyPosition>, ReadError> {
        let (log_start_offset, end_offset) = (self.log_start_offset(), self.written_end_offset());
        if offset < self.copy_start().1 || offset > end_offset {
            return Err(ReadError::OutOfRange { log_start_offset, end_offset });
        }
        let (segments, at) = (&self.segments, self.segments.index_containing(offset));
        let (segment, position) = if offset == end_offset {
            segments.written_to()
        } else if segments.is_empty_from(at) {
            (segments[at].base, 0)
        } else if let Some((at, position)) = self.searcher.position_of(segments, offset)? {
            (segments[at].base, position)
        } else {
            if !self.lifecycle.is_renaming() {
                self.searcher.locate(segments, offset, out);
            }
            return Ok(None);
        };
        Ok(Some(CopyPosition { segment, position }))
    }

    /// The bytes that remain to be copied, including unwritten ones; `None` if the segment is gone.
    pub fn bytes_to_copy(&self, from: &CopyPosition) -> Option<u64> {
        let at = self.segments.index_of(from.segment)?;
        Some(total_bytes(&self.segments[at..]).saturating_sub(u64::from(from.position)))
    }

    /// The next range to copy, of at most `bytes_max`. At the end of a segment, `from` moves on.
    pub fn copy_next(&self, from: &mut CopyPosition, bytes_max: u32) -> CopyRead {
        while let Some(at) = self.segments.index_of(from.segment) {
            let length =
                self.segments.written_bytes(at).saturating_sub(from.position).min(bytes_max);
            if length > 0 {
                let (file, position) =
                    (self.segments.log_of(&self.segments[at]), u64::from(from.position));
                return CopyRead::Next { file, position, length };
            }
            match self.segments.get(at + 1) {
                Some(next) if next.base <= self.segments.written_to().0 => {
                    *from = CopyPosition { segment: next.base, position: 0 };
                }
                _ => return CopyRead::End,
            }
        }
        CopyRead::Gone
    }
}

/// The future replica.
impl Log {
    /// Adopts the cleaner checkpoint of the source.
    pub fn set_first_dirty_offset(&mut self, first_dirty: Option<Offset>) {
        self.cleaner.set_first_dirty(first_dirty);
    }

    /// Extends the log to the end of its source, whose last batches compaction has removed.
    ///
    /// # Panics
    /// If batches are unwritten.
    pub fn skip_to(&mut self, now: Now, end: Offset, out: &mut LogEffects) {
        if end > self.end_offset() {
            assert!(self.appender.is_idle(), "a future replica skips only when fully written");
            self.roll_empty(now, end, out);
        }
    }

    /// Stores the leader epochs of its fully copied source, if compaction has removed the first
    /// batches of one. It would start too late, and followers would keep divergent records.
    pub fn adopt_epochs(
        &mut self,
        now: Now,
        epochs: Vec<(LeaderEpoch, Offset)>,
        out: &mut LogEffects,
    ) {
        let is_missing = |&(epoch, start): &(LeaderEpoch, Offset)| {
            start < self.end_offset()
                && self.leader_epoch_at(start).unwrap_or(LeaderEpoch::NONE) != epoch
        };
        if epochs.iter().any(is_missing) {
            self.replace_epochs(&Epochs::from_entries(epochs));
            self.write_epochs(now, out);
        }
    }

    /// Replaces the source `old`, and takes over the state that the batches do not carry.
    ///
    /// # Panics
    /// If the two logs have different offsets.
    pub fn promote(&mut self, now: Now, old: &mut Log, out: &mut LogEffects) {
        // If tiering was disabled during the renames, each log starts at its own first segment.
        self.set_log_start(self.log_start_offset().max(old.log_start_offset()));
        let offsets = |log: &Log| (log.log_start_offset(), log.end_offset());
        assert_eq!(offsets(self), offsets(old), "{}: the copy is complete", self.partition());
        self.replace_epochs(&old.epochs);
        self.highest_remote = old.highest_remote;
        (self.is_replica, self.config.is_replicated) = (old.is_replica, old.config.is_replicated);
        if self.config.is_replicated && self.log_start_offset() > Offset(0) {
            // The file must explain the segments that were deleted during the move.
            self.epochs.keep_from(self.segments[0].base);
        }
        let snapshot_end = self.producers.snapshot_end();
        self.producers = std::mem::take(&mut old.producers);
        self.producers.set_snapshot_end(snapshot_end);
        self.cleaner.set_first_dirty(old.first_dirty_offset());
        self.resume();
        self.write_epochs(now, out);
    }

    fn replace_epochs(&mut self, epochs: &Epochs) {
        if *self.epochs != *epochs {
            for index in 0..self.segments.len() {
                self.segments.at_mut(index).epoch_check = EpochCheck::Due;
            }
            self.epochs.replace(epochs);
        }
    }
}

/// Both logs.
impl Log {
    /// Whether no work is in flight or pending, so that the directory can be renamed.
    pub fn is_quiescent(&self) -> bool {
        self.has_no_background_work() && self.has_no_io()
    }

    /// Whether the only work left is what a full disk has refused. A future replica can replace
    /// such a log, because it writes its own indexes, snapshots and epochs.
    pub fn is_out_of_space(&self) -> bool {
        self.retry_at.is_some() && self.has_no_io()
    }

    /// Whether every batch is written, no effect is in flight, and no journal entry is needed.
    pub(super) fn has_no_io(&self) -> bool {
        self.lifecycle.is_idle()
            && self.appender.is_idle()
            && !self.is_changing_files()
            && self.oldest_journal_entry().is_none()
            && self.searcher.is_idle()
            && self.uploads.is_idle()
            && self.deleter.is_idle()
    }

    /// Whether the only work is that of requests, which ends soon after the last one. Background
    /// work can take long, especially on a full disk.
    pub fn has_no_background_work(&self) -> bool {
        self.lifecycle.is_idle()
            && self.retry_at.is_none()
            && self.sealer.oldest().is_none()
            && self.epochs.is_persisted()
            && self.cleaner.is_idle()
            && self.uploads.is_idle()
            && self.deleter.is_idle()
            && !self.has_deferred_deletion()
    }

    /// The name of the log's directory.
    pub fn directory_name(&self) -> &OsStr {
        self.path().file_name().expect("a log's directory has a name")
    }

    /// The path of the log's directory.
    pub fn path(&self) -> &Path {
        self.segments.directory()
    }
}
