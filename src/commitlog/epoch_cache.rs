//! Keeps `leader-epoch-checkpoint` in step with the leader epochs in memory.
//!
//! Changes that recovery would repeat or undo cause no write: a higher log start offset, and an
//! epoch without records.
//!
//! A tiered log takes the offsets from the file's first epoch to its first segment for remote ones.
//! So a log that is or may become tiered records its start offset here, before it deletes a segment
//! that has no copy. If the disk is too full for that, a tiered log empties the file. Any other log
//! keeps the old one, because Kafka would not restore its epochs. A replicated log records its
//! start in the same way, to distinguish its own deletions from missing files.

use std::path::Path;

use base::{LeaderEpoch, Offset};
use bytes::Bytes;
use io_api::{FileEffect, FileRef, IoErrorKind, IoResult};

use crate::atomic_file::AtomicFile;
use crate::epochs::Epochs;
use crate::names;
use crate::step::{LogEffects, LogStep, Step};

/// Dereferences to the epochs, which change only through the cache.
#[derive(Debug, Default, derive_more::Deref)]
pub(crate) struct EpochCache {
    #[deref]
    epochs: Epochs,
    /// The text that was last read or written.
    text: Bytes,
    /// Whether the epochs have changed since the last write started.
    is_dirty: bool,
    /// The start of the first epoch added since then.
    dirty_from: Option<Offset>,
    /// Whether the last epoch was started without a record, and none has followed.
    awaits_record: bool,
    in_flight: Option<AtomicFile>,
    /// The start of the first epoch that the write in flight adds.
    in_flight_from: Option<Offset>,
    /// The segments from here on must stay until the file is up to date or empty.
    kept_from: Option<Offset>,
    fallback: Fallback,
}

/// A full disk cannot replace the file, but can empty it. Recovery then knows of no remote records,
/// and restores the epochs from the batches.
#[derive(Debug, Default)]
enum Fallback {
    #[default]
    Unneeded,
    /// The last write has failed.
    Available,
    Truncating(FileRef),
    Syncing,
    Emptied,
}

impl EpochCache {
    pub(crate) fn load(&mut self, stored: Epochs) {
        self.epochs = stored;
    }

    /// Takes what a recovery has left in the file.
    pub(crate) fn set_text(&mut self, text: Bytes) {
        self.text = text;
    }

    /// The content of the file, if [`Self::is_persisted`].
    pub(crate) fn stored(&self) -> Bytes {
        self.text.clone()
    }

    /// After a truncation, memory is newer than the file. The log may end below the requested
    /// offset, at a batch boundary or before a gap.
    pub(crate) fn reload(&mut self, stored: &Epochs, log_end: Offset) {
        self.epochs.truncate_from_end(log_end);
        self.is_dirty |= self.epochs != *stored;
    }

    pub(crate) fn assign(&mut self, epoch: LeaderEpoch, start: Offset) {
        if self.epochs.assign(epoch, start) {
            self.mark_dirty(start);
        }
    }

    /// Like [`Self::assign`], but the file changes only with the next append.
    pub(crate) fn assign_lazily(&mut self, epoch: LeaderEpoch, start: Offset) {
        self.awaits_record |= self.epochs.assign(epoch, start);
    }

    pub(crate) fn on_append(&mut self, epoch: LeaderEpoch, base_offset: Offset) {
        if self.epochs.drop_unused(epoch, base_offset) {
            self.mark_dirty(base_offset);
        }
        if epoch > self.epochs.latest().unwrap_or(LeaderEpoch::NONE) {
            self.assign(epoch, base_offset);
        }
        if std::mem::take(&mut self.awaits_record) {
            self.mark_dirty(base_offset);
        }
    }

    fn mark_dirty(&mut self, start: Offset) {
        self.is_dirty = true;
        self.dirty_from = Some(self.dirty_from.map_or(start, |from| from.min(start)));
    }

    pub(crate) fn truncate_from_start(&mut self, start: Offset) {
        self.epochs.truncate_from_start(start);
    }

    /// Like [`Self::truncate_from_start`], but the file changes too.
    pub(crate) fn record_start(&mut self, start: Offset) {
        self.is_dirty |= self.epochs.truncate_from_start(start);
    }

    /// Causes a write, until whose end [`Self::kept_from`] is at most `offset`.
    pub(crate) fn keep_from(&mut self, offset: Offset) {
        self.is_dirty = true;
        self.kept_from = Some(self.kept_from.map_or(offset, |from| from.min(offset)));
    }

    pub(crate) fn kept_from(&self) -> Option<Offset> {
        self.kept_from
    }

    /// Whether the last write has failed, and no other has begun.
    pub(crate) fn has_failed(&self) -> bool {
        !matches!(self.fallback, Fallback::Unneeded)
    }

    /// Empties the file if it cannot be replaced. Returns whether it is empty.
    pub(crate) fn fall_back(&mut self, directory: &Path, out: &mut LogEffects) -> bool {
        if matches!(self.fallback, Fallback::Available) {
            let file = FileRef::new(directory.join(names::LEADER_EPOCH_CHECKPOINT));
            let token = LogStep(Step::Epochs);
            out.push(FileEffect::Truncate { token, file: file.clone(), length: 0 });
            self.fallback = Fallback::Truncating(file);
        }
        matches!(self.fallback, Fallback::Emptied)
    }

    /// A former leader that had no appends drops an epoch that its file never had.
    pub(crate) fn truncate_from_end(&mut self, end: Offset) {
        self.is_dirty |= self.epochs.truncate_from_end(end) && self.epochs.format() != self.text;
    }

    pub(crate) fn replace(&mut self, epochs: &Epochs) {
        self.is_dirty |= self.epochs != *epochs;
        self.epochs = epochs.clone();
    }

    /// The start of the first epoch that the file may lack. Recovery must replay from there.
    pub(crate) fn unpersisted_from(&self) -> Option<Offset> {
        self.dirty_from.into_iter().chain(self.in_flight_from).min()
    }

    pub(crate) fn is_in_flight(&self) -> bool {
        self.in_flight.is_some() || self.is_emptying()
    }

    fn is_emptying(&self) -> bool {
        matches!(self.fallback, Fallback::Truncating(_) | Fallback::Syncing)
    }

    pub(crate) fn is_persisted(&self) -> bool {
        !self.is_dirty && !self.is_in_flight()
    }

    /// Whether an append in the latest epoch changes nothing here, and no write is due.
    pub(crate) fn is_settled(&self) -> bool {
        !self.awaits_record && !self.is_dirty
    }

    pub(crate) fn needs_write(&self) -> bool {
        self.is_dirty && !self.is_in_flight()
    }

    pub(crate) fn write(&mut self, directory: &Path, out: &mut LogEffects) {
        let path = directory.join(names::LEADER_EPOCH_CHECKPOINT);
        self.text = self.epochs.format();
        self.in_flight = Some(AtomicFile::replace(path, self.stored(), LogStep(Step::Epochs), out));
        (self.is_dirty, self.in_flight_from) = (false, self.dirty_from.take());
        self.fallback = Fallback::Unneeded;
    }

    /// Returns whether the write is complete. After an error, the cache is dirty again.
    pub(crate) fn on_done(&mut self, result: IoResult<()>, out: &mut LogEffects) -> IoResult<bool> {
        if self.is_emptying() {
            return self.on_emptying(result, out);
        }
        let Some(file) = &mut self.in_flight else { return Ok(false) };
        let result = file.on_done(result, LogStep(Step::Epochs), out);
        if result.is_err() {
            (self.is_dirty, self.dirty_from) = (true, self.unpersisted_from());
            self.fallback = Fallback::Available;
        }
        if !matches!(result, Ok(false)) {
            (self.in_flight, self.in_flight_from) = (None, None);
            self.kept_from.take_if(|_| !self.is_dirty);
        }
        result
    }

    /// After an error, the next attempt follows the next failed write.
    fn on_emptying(&mut self, result: IoResult<()>, out: &mut LogEffects) -> IoResult<bool> {
        self.fallback = match (std::mem::take(&mut self.fallback), result) {
            (Fallback::Truncating(file), Ok(())) => {
                out.push(FileEffect::Sync { token: LogStep(Step::Epochs), file });
                Fallback::Syncing
            }
            (_, Err(cause)) if cause.kind != IoErrorKind::NotFound => return Err(cause),
            // A missing file has the same effect as an empty one.
            _ => Fallback::Emptied,
        };
        Ok(!self.is_emptying())
    }

    /// Forgets the write in flight. [`Self::unpersisted_from`] still limits the last checkpoint.
    pub(crate) fn abandon(&mut self) {
        (self.in_flight, self.fallback) = (None, Fallback::Unneeded);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_empty_only_after_its_truncation_and_sync_have_succeeded() {
        let full = || Err(crate::tests::harness::io_error(IoErrorKind::NoSpace));
        for (results, is_empty) in
            [(vec![full()], false), (vec![Ok(()), full()], false), (vec![Ok(()), Ok(())], true)]
        {
            let mut cache = EpochCache { fallback: Fallback::Available, ..EpochCache::default() };
            let (directory, mut out) = (Path::new("t-0"), LogEffects::new());
            for result in results {
                assert!(!cache.fall_back(directory, &mut out));
                assert_eq!(out.drain(..).count(), 1);
                assert_eq!(cache.on_done(result.clone(), &mut out).is_ok(), result.is_ok());
            }
            assert_eq!(cache.fall_back(directory, &mut out), is_empty);
            assert!(out.is_empty() && !cache.is_in_flight());
        }
    }

    #[test]
    fn a_batch_of_an_older_epoch_replaces_an_epoch_without_records() {
        for (epoch, offset, expected) in [
            (0, 5, &[(0, 0)][..]),
            (1, 5, &[(0, 0), (1, 5)]),
            (2, 5, &[(0, 0), (2, 5)]),
            (-1, 5, &[(0, 0), (2, 5)]),
            (1, 6, &[(0, 0), (2, 5)]),
        ] {
            let mut cache = EpochCache::default();
            cache.assign(LeaderEpoch(0), Offset(0));
            cache.assign(LeaderEpoch(2), Offset(5));
            cache.on_append(LeaderEpoch(epoch), Offset(offset));
            let entries: Vec<_> = cache.entries().iter().map(|it| (it.0.0, it.1.0)).collect();
            assert_eq!(entries, expected, "epoch {epoch} at {offset}");
        }
    }
}
