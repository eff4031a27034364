//! Starts the scan of a segment at its newest usable checkpoint, and removes the checkpoints that
//! recovery is about to make false.
//!
//! Restored or edited files may no longer be those that a checkpoint describes. It is used only if
//! they are long enough, and the batches from its last index entry on end where it says.

use std::ops::ControlFlow;

use base::{LeaderEpoch, Now, Offset};
use io_api::{FileEffect, FileOutcome, FileRef, IoResult};

use super::walk::Walk;
use super::{ABORTED_BYTES_MAX, Mode, Out, Progress, Recovery, STEP, Stage, found_bytes};
use crate::damage_record::Finding;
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

#[derive(Debug)]
pub(super) enum CheckpointStage {
    Reading,
    ReadingAborted(Box<SegmentCheckpoint>),
    Verifying(Box<Verification>),
    Removing { walk: Box<Walk>, outstanding: usize },
    SyncingRemovals(Box<Walk>),
}

/// A scan of the last batches that a checkpoint covers.
#[derive(Debug)]
pub(super) struct Verification {
    checkpoint: Box<SegmentCheckpoint>,
    log: FileRef,
    scanner: Scanner,
    /// The offset after the last batch so far, and its leader epoch.
    last: Option<(Offset, LeaderEpoch)>,
}

impl FoundCheckpoints {
    /// The batches or the index entries from `offset` on may change.
    pub(super) fn invalidate_above(&mut self, offset: Offset) {
        self.stale.extend(self.files.extract_if(.., |it| it.offset > offset));
        self.chosen.take_if(|it| it.name.offset > offset);
    }

    pub(super) fn has_stale(&self) -> bool {
        !self.stale.is_empty()
    }
}

impl Recovery {
    /// Loads the initial state from the newest checkpoint that saves a scan, or from a snapshot.
    pub(super) fn load_checkpoint(&mut self, now: Now, out: &mut Out) -> IoResult<Progress> {
        let scanned_from = match self.mode {
            Mode::Open(found) if !found.clean_shutdown => Some(self.recovers_from),
            Mode::Reload(_) => self.waiting.back().map(|files| files.base),
            Mode::Open(_) | Mode::Create(_) => None,
        };
        let saves_scan = |it: &&CheckpointName| scanned_from.is_some_and(|from| it.offset > from);
        let Some(name) = self.checkpoints.files.last().filter(saves_scan) else {
            return self.load_first_snapshot(now, out);
        };
        let file = FileRef::new(name.path(&self.params.directory));
        out.push(FileEffect::Read { token: STEP, file, position: 0, length: SNAPSHOT_BYTES_MAX });
        self.checkpoint_in(CheckpointStage::Reading)
    }

    pub(super) fn on_checkpoint(
        &mut self,
        now: Now,
        stage: CheckpointStage,
        outcome: FileOutcome,
        out: &mut Out,
    ) -> IoResult<Progress> {
        match stage {
            CheckpointStage::Reading => {
                // The file is unreadable after its own sync has failed, and the log can do without.
                let read = outcome.read().map_err(|cause| cause.to_string());
                match read.and_then(|it| SegmentCheckpoint::parse(&it).map_err(|e| e.to_string())) {
                    Ok(checkpoint) => self.on_parsed(now, Box::new(checkpoint), out),
                    Err(cause) => self.reject(now, Case::CheckpointUnusable, &cause, out),
                }
            }
            CheckpointStage::ReadingAborted(mut it) => {
                let stored = aborted::parse(&found_bytes(outcome)?, it.segment).unwrap_or_default();
                if stored.len() != it.stored_aborted as usize {
                    let cause = "the transaction index lacks entries";
                    return self.reject(now, Case::CheckpointMismatch, cause, out);
                }
                it.aborted.splice(..0, stored);
                self.begin_checking(now, it, out)
            }
            CheckpointStage::Verifying(mut it) => {
                let Verification { scanner, last, .. } = &mut *it;
                let is_valid = outcome.read().is_ok_and(|bytes| {
                    let scanned = scanner.feed(&bytes, |_, header, _| {
                        *last = Some((header.next_offset(), header.leader_epoch));
                        ControlFlow::Continue(())
                    });
                    scanned.is_ok()
                });
                match is_valid {
                    true => self.continue_checking(now, it, out),
                    false => self.reject(now, Case::CheckpointMismatch, "a batch is invalid", out),
                }
            }
            CheckpointStage::Removing { walk, outstanding } => {
                outcome.done()?;
                if let outstanding @ 1.. = outstanding - 1 {
                    return self.checkpoint_in(CheckpointStage::Removing { walk, outstanding });
                }
                let directory = self.params.directory.clone();
                out.push(FileEffect::SyncDirectory { token: STEP, directory });
                self.checkpoint_in(CheckpointStage::SyncingRemovals(walk))
            }
            CheckpointStage::SyncingRemovals(walk) => {
                outcome.done()?;
                self.continue_walk(now, walk, out)
            }
        }
    }

    /// A walk that continues from the chosen checkpoint, if that is in this segment.
    pub(super) fn resumed_walk(&mut self, files: &SegmentFiles) -> Option<Box<Walk>> {
        let SegmentCheckpoint { name, first_timestamp, index, aborted, .. } =
            *self.checkpoints.chosen.take_if(|it| it.segment == files.base)?;
        let (segment, offset, recovers) = (files.base, name.offset, !self.is_reload());
        if recovers {
            self.note(Case::Unflushed, format_args!("recovering segment {segment} from {offset}"));
            self.recovered.push(segment);
        }
        aborted.into_iter().for_each(|it| self.rebuild.aborted.insert(it));
        let scan = if recovers { Scanner::checking } else { Scanner::headers };
        let scanner = scan(name.position.into(), files.log_bytes, self.params.config.tuning);
        let mut walk = self.walk(files.clone(), scanner, index, recovers);
        (walk.end, walk.first_timestamp, walk.follows) = (offset, Some(first_timestamp), true);
        Some(walk)
    }

    /// Removes the stale checkpoints, and then continues the walk.
    pub(super) fn remove_stale_before(
        &mut self,
        walk: Box<Walk>,
        out: &mut Out,
    ) -> IoResult<Progress> {
        let outstanding = self.remove_stale(out);
        self.checkpoint_in(CheckpointStage::Removing { walk, outstanding })
    }

    /// Removes the checkpoints outside the recovered log. Returns the number of effects.
    pub(super) fn remove_checkpoints(&mut self, out: &mut Out) -> u32 {
        let (found, first) = (&mut self.checkpoints, self.segments[0].base);
        found.invalidate_above(self.last.end);
        found.stale.extend(found.files.extract_if(.., |it| it.offset <= first));
        self.must_sync_directory |= found.has_stale();
        u32::try_from(self.remove_stale(out)).expect("a directory has few files")
    }

    fn remove_stale(&mut self, out: &mut Out) -> usize {
        let stale = std::mem::take(&mut self.checkpoints.stale);
        for name in &stale {
            let path = name.path(&self.params.directory);
            out.push(FileEffect::Remove { token: STEP, path, files: Vec::new() });
        }
        stale.len()
    }

    fn on_parsed(
        &mut self,
        now: Now,
        checkpoint: Box<SegmentCheckpoint>,
        out: &mut Out,
    ) -> IoResult<Progress> {
        let (name, stored) = (checkpoint.name, checkpoint.index.stored());
        let matches = |files: &&SegmentFiles| {
            self.checkpoints.files.last() == Some(&name)
                && files.base == checkpoint.segment
                && files.log_bytes >= u64::from(name.position)
                && files.entries().offsets >= stored.offsets
                && files.entries().times >= stored.times
        };
        let Some(files) = self.waiting.iter().rfind(|it| it.base < name.offset).filter(matches)
        else {
            return self.reject(now, Case::CheckpointMismatch, "a file is short or missing", out);
        };
        if !self.has_epochs_below(&checkpoint) {
            return self.reject(now, Case::CheckpointUnusable, "leader epochs are missing", out);
        }
        if checkpoint.stored_aborted == 0 {
            return self.begin_checking(now, checkpoint, out);
        }
        let length = checkpoint.stored_aborted.saturating_mul(aborted::ENTRY_BYTES as u32);
        self.read(files, names::TRANSACTION_INDEX, length.min(ABORTED_BYTES_MAX), out);
        self.checkpoint_in(CheckpointStage::ReadingAborted(checkpoint))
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

    fn begin_checking(
        &mut self,
        now: Now,
        checkpoint: Box<SegmentCheckpoint>,
        out: &mut Out,
    ) -> IoResult<Progress> {
        let from = checkpoint.index.offsets().last().map_or(0, |entry| entry.position);
        let (to, tuning) = (checkpoint.name.position, self.params.config.tuning);
        let scanner = Scanner::checking(from.into(), to.into(), tuning);
        let path = names::segment_file(&self.params.directory, checkpoint.segment, names::LOG);
        let log = FileRef::uncached(path);
        self.continue_checking(
            now,
            Box::new(Verification { checkpoint, log, scanner, last: None }),
            out,
        )
    }

    fn continue_checking(
        &mut self,
        now: Now,
        it: Box<Verification>,
        out: &mut Out,
    ) -> IoResult<Progress> {
        if let Some((position, length)) = it.scanner.next_read() {
            out.push(FileEffect::Read { token: STEP, file: it.log.clone(), position, length });
            return self.checkpoint_in(CheckpointStage::Verifying(it));
        }
        let Verification { mut checkpoint, scanner, last, .. } = *it;
        let offset = checkpoint.name.offset;
        // A log does not know the epochs of its deleted records.
        let is_deleted = offset <= self.found.log_start_offset;
        let is_same = |(end, epoch)| {
            end == offset
                && (epoch == checkpoint.epoch
                    || is_deleted && checkpoint.epoch == LeaderEpoch::NONE)
        };
        if scanner.finish().is_err() || !last.is_some_and(is_same) {
            return self.reject(now, Case::CheckpointMismatch, "the batches differ", out);
        }
        self.rebuild.resume(offset, std::mem::take(&mut checkpoint.producers));
        if !self.is_reload() {
            let skipped = self.recovers_from..=checkpoint.segment;
            let bases = self.waiting.iter().map(|it| it.base).filter(|it| skipped.contains(it));
            self.findings.extend(bases.map(Finding::Unverified));
        }
        self.recovers_from = checkpoint.segment;
        self.checkpoints.chosen = Some(checkpoint);
        self.next_segment(now, out)
    }

    /// Gives up the newest checkpoint, and tries the one before it.
    fn reject(&mut self, now: Now, case: Case, cause: &str, out: &mut Out) -> IoResult<Progress> {
        let name = self.checkpoints.files.pop().expect("a checkpoint is being loaded");
        self.note(case, format_args!("ignoring the checkpoint at offset {}: {cause}", name.offset));
        self.checkpoints.stale.push(name);
        self.load_checkpoint(now, out)
    }

    fn checkpoint_in(&mut self, stage: CheckpointStage) -> IoResult<Progress> {
        self.stage = Stage::Checkpoint(stage);
        Ok(Progress::Pending)
    }
}
