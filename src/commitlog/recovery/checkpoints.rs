//! Starts the scan of a segment at its newest usable checkpoint, and removes the checkpoints that
//! recovery is about to make false.
//!
//! Restored or edited files may no longer be those that a checkpoint describes. It is used only if
//! they are long enough, and the batches from its last index entry on end where it says.

use base::{LeaderEpoch, Offset};
use io_api::{FileOutcome, FileRef, IoResult};

use super::walk::Walk;
use super::{ABORTED_BYTES_MAX, Attempt, Mode};
use crate::damage_record::Finding;
use crate::procedure::{Group, removal};
use crate::producers::SNAPSHOT_BYTES_MAX;
use crate::recovery_case::Case;
use crate::scan::Scanner;
use crate::segment::SegmentFiles;
use crate::segment_checkpoint::{CheckpointName, SegmentCheckpoint};
use crate::{aborted, names};

/// The checkpoints in a log's directory.
#[derive(Debug, Default)]
pub(super) struct FoundCheckpoints {
    /// In offset order.
    pub(super) files: Vec<CheckpointName>,
    /// Those that must be durably removed before any other file changes.
    stale: Vec<CheckpointName>,
    /// The one from which its segment will be scanned.
    chosen: Option<Box<SegmentCheckpoint>>,
}

impl FoundCheckpoints {
    /// The batches or the index entries from `offset` on may change.
    pub(super) fn invalidate_above(&mut self, offset: Offset) {
        self.stale.extend(self.files.extract_if(.., |it| it.offset > offset));
        self.chosen.take_if(|it| it.name.offset > offset);
    }
}

impl Attempt<'_> {
    /// Takes the producer state of the newest usable checkpoint that saves a scan, and moves the
    /// start of the scan there. Returns false if there is none.
    pub(super) async fn resume_from_segment_checkpoint(&mut self) -> IoResult<bool> {
        let scanned_from = match self.mode {
            Mode::Open if !self.found.clean_shutdown => Some(self.recovers_from),
            Mode::Reload => self.waiting.back().map(|listed| listed.base),
            Mode::Open | Mode::Create => None,
        };
        let saves_scan =
            |it: &mut CheckpointName| scanned_from.is_some_and(|from| it.offset > from);
        while let Some(name) = self.checkpoints.files.pop_if(saves_scan) {
            let Some(mut checkpoint) = Box::pin(self.read_checkpoint(name)).await? else {
                self.checkpoints.stale.push(name);
                continue;
            };
            self.checkpoints.files.push(name);
            self.rebuild.resume(name.offset, std::mem::take(&mut checkpoint.producers));
            if !self.is_reload() {
                let skipped = self.recovers_from..=checkpoint.segment;
                let bases = self.waiting.iter().map(|it| it.base).filter(|it| skipped.contains(it));
                self.findings.extend(bases.map(Finding::Unverified));
            }
            self.recovers_from = checkpoint.segment;
            self.checkpoints.chosen = Some(checkpoint);
            return Ok(true);
        }
        Ok(false)
    }

    /// A walk that continues from the chosen checkpoint, if that is in this segment.
    pub(super) fn resumed_walk(&mut self, files: &SegmentFiles) -> Option<Box<Walk>> {
        let SegmentCheckpoint { name, first_timestamp, index, aborted, .. } =
            *self.checkpoints.chosen.take_if(|it| it.segment == files.base)?;
        let (segment, offset, validates) = (files.base, name.offset, !self.is_reload());
        if validates {
            self.note(Case::Unflushed, format_args!("recovering segment {segment} from {offset}"));
            self.recovered.push(segment);
        }
        aborted.into_iter().for_each(|it| self.rebuild.aborted.insert(it));
        let scan = if validates { Scanner::checking } else { Scanner::headers };
        let scanner = scan(name.position.into(), files.log_bytes, self.params.config.tuning);
        let mut walk = self.walk(files.clone(), scanner, index, validates);
        (walk.end, walk.first_timestamp, walk.is_state_current) =
            (offset, Some(first_timestamp), true);
        Some(walk)
    }

    /// Durably removes the checkpoints that were rejected, or that the next walk could make false.
    pub(super) async fn remove_stale_checkpoints(&mut self) -> IoResult<()> {
        let removals = self.take_stale();
        if removals.is_empty() {
            return Ok(());
        }
        self.files.all(removals, FileOutcome::done).await?;
        self.files.sync_directory(&self.params.directory).await
    }

    /// Removes the checkpoints outside the recovered log. Returns whether there are any.
    pub(super) fn remove_checkpoints_outside_log(&mut self, changes: &mut Group) -> bool {
        let (found, first) = (&mut self.checkpoints, self.segments[0].base);
        found.invalidate_above(self.last.end);
        found.stale.extend(found.files.extract_if(.., |it| it.offset <= first));
        let is_any = !found.stale.is_empty();
        changes.extend(self.take_stale());
        is_any
    }

    fn take_stale(&mut self) -> Group {
        self.checkpoints
            .stale
            .drain(..)
            .map(|it| removal(it.path(&self.params.directory)))
            .collect()
    }

    /// Reads a checkpoint, and compares it with the other files. `None` if it cannot be used.
    async fn read_checkpoint(
        &mut self,
        name: CheckpointName,
    ) -> IoResult<Option<Box<SegmentCheckpoint>>> {
        use Case::{CheckpointMismatch, CheckpointUnusable};
        let file = FileRef::new(name.path(&self.params.directory));
        // The file is unreadable after its own sync has failed, and the log can do without.
        let read = self.files.read(&file, 0, SNAPSHOT_BYTES_MAX).await.map_err(|it| it.to_string());
        let parse = |it| SegmentCheckpoint::parse(&it).map(Box::new).map_err(|it| it.to_string());
        let mut checkpoint = match read.and_then(parse) {
            Ok(checkpoint) => checkpoint,
            Err(cause) => return Ok(self.reject(name, CheckpointUnusable, &cause)),
        };
        let (case, cause) = if checkpoint.name != name || !self.has_files_of(&checkpoint) {
            (CheckpointMismatch, "a file is short or missing")
        } else if !self.has_epochs_below(&checkpoint) {
            (CheckpointUnusable, "leader epochs are missing")
        } else if !self.add_stored_aborted(&mut checkpoint).await? {
            (CheckpointMismatch, "the transaction index lacks entries")
        } else if let Err(cause) = self.compare_last_batches(&checkpoint).await {
            (CheckpointMismatch, cause)
        } else {
            return Ok(Some(checkpoint));
        };
        Ok(self.reject(name, case, cause))
    }

    fn reject<T>(&mut self, name: CheckpointName, case: Case, cause: &str) -> Option<T> {
        self.note(case, format_args!("ignoring the checkpoint at offset {}: {cause}", name.offset));
        None
    }

    /// Whether the checkpoint's segment and its indexes are long enough.
    fn has_files_of(&self, checkpoint: &SegmentCheckpoint) -> bool {
        let (name, stored) = (checkpoint.name, checkpoint.index.stored());
        self.waiting.iter().rfind(|it| it.base < name.offset).is_some_and(|listed| {
            listed.base == checkpoint.segment
                && listed.log_bytes >= u64::from(name.position)
                && listed.entries().offsets >= stored.offsets
                && listed.entries().times >= stored.times
        })
    }

    /// Whether a scan of the batches before the checkpoint would restore no leader epoch. After a
    /// truncation the log has them in memory.
    fn has_epochs_below(&self, checkpoint: &SegmentCheckpoint) -> bool {
        let start = self.found.log_start_offset.max(self.recovers_from);
        let last = checkpoint.name.offset.plus(-1);
        let known = self.epochs.epoch_at(last).unwrap_or(LeaderEpoch::NONE);
        self.is_reload()
            || (self.epochs.start().is_none_or(|first| first <= start)
                && (last < start || known == checkpoint.epoch))
    }

    /// Adds the aborted transactions that the checkpoint leaves to the `.txnindex`. Returns whether
    /// that has them all.
    async fn add_stored_aborted(&mut self, checkpoint: &mut SegmentCheckpoint) -> IoResult<bool> {
        let (base, count) = (checkpoint.segment, checkpoint.stored_aborted);
        if count == 0 {
            return Ok(true);
        }
        let length = count.saturating_mul(aborted::ENTRY_BYTES as u32).min(ABORTED_BYTES_MAX);
        let content = self.read(&self.file(base, names::TRANSACTION_INDEX), 0, length).await?;
        let stored = aborted::parse(&content, base).unwrap_or_default();
        let is_complete = stored.len() == count as usize;
        checkpoint.aborted.splice(..0, stored);
        Ok(is_complete)
    }

    /// Validates the batches from the checkpoint's last index entry on, which must end with its
    /// offset and leader epoch.
    async fn compare_last_batches(
        &mut self,
        checkpoint: &SegmentCheckpoint,
    ) -> Result<(), &'static str> {
        let CheckpointName { offset, position } = checkpoint.name;
        let from = checkpoint.index.offsets().last().map_or(0, |entry| entry.position);
        let mut scanner =
            Scanner::checking(from.into(), position.into(), self.params.config.tuning);
        let (log, mut last) = (FileRef::uncached(self.path(checkpoint.segment, names::LOG)), None);
        let scan = scanner.read_all(self.files, &log, |header, _| {
            last = Some((header.next_offset(), header.leader_epoch));
        });
        if scan.await != Ok(Ok(())) {
            return Err("a batch is invalid");
        }
        // A log does not know the epochs of its deleted records.
        let is_deleted = offset <= self.found.log_start_offset;
        let is_same = |(end, epoch)| {
            end == offset
                && (epoch == checkpoint.epoch
                    || is_deleted && checkpoint.epoch == LeaderEpoch::NONE)
        };
        if scanner.finish().is_err() || !last.is_some_and(is_same) {
            return Err("the batches differ");
        }
        Ok(())
    }
}
