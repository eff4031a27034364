//! The last stage of recovery: removes obsolete files, syncs, and returns the log's state.

use base::{Now, Offset};
use io_api::{FileEffect, IoResult};

use super::{Last, Mode, Out, Progress, Recovered, Recovery, STEP, Stage};
use crate::atomic_file::AtomicFile;
use crate::config::Checkpoints;
use crate::names;
use crate::recovery_case::Case;
use crate::segment::Segment;

impl Recovery {
    /// Runs after the last segment. Ensures that the log has a segment and reaches its start
    /// offset.
    pub(super) fn end(&mut self, now: Now, out: &mut Out) -> IoResult<Progress> {
        let start = self.found.log_start_offset;
        let mut outstanding = 0;
        if !self.segments.is_empty() && self.last.end < start {
            let end = self.last.end;
            self.note(
                Case::EndsBeforeStart,
                format_args!("log end offset {end} is below log start offset {start}"),
            );
            for segment in std::mem::take(&mut self.segments) {
                outstanding += self.delete_segment(&segment, out);
            }
            self.epochs_changed |= self.epochs.truncate_from_end(start.plus(1));
        }
        self.report_missing_records();
        if self.segments.is_empty() {
            let known = self.found.recovery_point.max(start);
            // A log that was never written or was just emptied has no segment.
            if known > Offset(0)
                && !self.is_reload()
                && !matches!(self.mode, Mode::Create(_))
                && !self.has(Case::EndsBeforeStart)
            {
                let detail = format_args!(
                    "creating a segment at offset {start}; the log had reached {known}"
                );
                self.note(Case::SegmentMissing, detail);
            }
            let base = self.restart.as_ref().map_or(start, |point| point.offset);
            let mut segment = Segment::empty(base, now.wall_ms);
            outstanding += segment.create_files(&self.params.directory, STEP, out);
            if let Some(parent) = self.params.directory.parent() {
                let directory = parent.to_path_buf();
                out.push(FileEffect::SyncDirectory { token: STEP, directory });
                outstanding += 1;
            }
            self.must_sync_directory |= self.restart.is_some();
            self.segments.push(segment);
            self.last = Last { end: base, ..Last::default() };
        }
        outstanding += self.write_aborted(out);
        outstanding += self.remove_snapshots(out);
        outstanding += self.remove_checkpoints(out);
        outstanding += self.sync_recovered(out);
        let log_start = if self.may_be_tiered() {
            start
        } else {
            self.kept_start.unwrap_or(start.max(self.segments[0].base))
        };
        self.found.log_start_offset = log_start;
        let end = self.last.end;
        if self.epochs.truncate_from_end(end.plus(1)) {
            let detail = format_args!("dropping leader epochs that start above offset {end}");
            self.note(Case::EpochsAboveEnd, detail);
            self.epochs_changed = true;
        }
        // An epoch that starts at the log end has no record. A log whose records were all deleted
        // keeps it, or a leader could not detect that this replica has diverged.
        if end > log_start || end == Offset(0) {
            self.epochs_changed |= self.epochs.truncate_from_end(end);
        }
        self.epochs.truncate_from_start(log_start);
        if outstanding == 0 {
            return Ok(self.write_epochs(out));
        }
        self.stage = Stage::Finishing { outstanding };
        Ok(Progress::Pending)
    }

    /// Rewrites the `.txnindex` of recovered or truncated segments. Returns the number of effects.
    fn write_aborted(&mut self, out: &mut Out) -> u32 {
        self.rebuild.aborted.truncate_from_end(self.last.end);
        self.rebuild.aborted.truncate_from_start(self.segments[0].base);
        let mut outstanding = 0;
        let truncated = self.segments.last().map(|last| last.base).filter(|_| self.is_reload());
        let ends: Vec<Offset> = self.segments.iter().skip(1).map(|next| next.base).collect();
        for (segment, end) in self.segments.iter_mut().zip(ends.into_iter().chain([self.last.end]))
        {
            if self.recovered.contains(&segment.base) || truncated == Some(segment.base) {
                let aborted = self.rebuild.aborted.between(segment.base, end);
                outstanding += segment.write_aborted(&self.params.directory, aborted, STEP, out);
            }
        }
        if outstanding > 0 {
            let directory = self.params.directory.clone();
            out.push(FileEffect::SyncDirectory { token: STEP, directory });
            outstanding += 1;
        }
        outstanding
    }

    /// Removes unreadable and obsolete snapshots. Returns the number of effects.
    fn remove_snapshots(&mut self, out: &mut Out) -> u32 {
        let bases = self.segments.iter().map(|segment| segment.base).collect();
        let (bad, needless) = self.rebuild.needless(self.last.end, &bases);
        if let Some(first) = needless.first() {
            self.note(
                Case::SnapshotNeedless,
                format_args!("removing obsolete producer snapshots, first at offset {first}"),
            );
        }
        let gone = [bad, needless].concat();
        for offset in &gone {
            let path = names::segment_file(&self.params.directory, *offset, names::SNAPSHOT);
            out.push(FileEffect::Remove { token: STEP, path, files: Vec::new() });
        }
        if gone.iter().any(|offset| *offset > self.last.end) {
            // If it came back, it would pass for the snapshot of the records that get its offsets.
            self.must_sync_directory = true;
        }
        u32::try_from(gone.len()).expect("a directory has few files")
    }

    /// Syncs the records that a killed process had only written, since they become readable now.
    /// Earlier segments were synced when their recovery ended. Returns the number of effects.
    fn sync_recovered(&mut self, out: &mut Out) -> u32 {
        let end = self.last.end;
        let is_ahead = !self.found.clean_shutdown && end > self.found.recovery_point;
        let mut outstanding = 0;
        if is_ahead {
            self.note(Case::EndUnflushed, format_args!("flushing up to offset {end}"));
            self.found.recovery_point = end;
            let last = self.segments.last().expect("the log has a segment");
            let file = last.log(&self.params.directory);
            out.push(FileEffect::Sync { token: STEP, file });
            outstanding += 1;
        }
        // A power loss must not restore the deleted segments beside their replacement.
        if is_ahead || self.has(Case::EndsBeforeStart) {
            let directory = self.params.directory.clone();
            out.push(FileEffect::SyncDirectory { token: STEP, directory });
            outstanding += 1;
        }
        outstanding
    }

    pub(super) fn write_epochs(&mut self, out: &mut Out) -> Progress {
        if !self.epochs_changed {
            return self.done();
        }
        self.stage = Stage::WritingEpochs(self.replace_epochs(out));
        Progress::Pending
    }

    pub(super) fn replace_epochs(&mut self, out: &mut Out) -> AtomicFile {
        let path = self.params.directory.join(names::LEADER_EPOCH_CHECKPOINT);
        self.epochs_text = self.epochs.format();
        AtomicFile::replace(path, self.epochs_text.clone(), STEP, out)
    }

    pub(super) fn done(&mut self) -> Progress {
        let end_offset = self.last.end;
        let flushed_end_offset = if self.found.clean_shutdown {
            end_offset
        } else {
            self.found.recovery_point.min(end_offset)
        };
        Progress::Done(Box::new(Recovered {
            unchecked_ends: self.ends_to_check(),
            shortened: std::mem::take(&mut self.shortened),
            findings: std::mem::take(&mut self.findings),
            record: std::mem::take(&mut self.record),
            segments: std::mem::take(&mut self.segments),
            index: std::mem::take(&mut self.last.index),
            first_timestamp: self.last.first_timestamp,
            epochs: std::mem::take(&mut self.epochs),
            epochs_text: std::mem::take(&mut self.epochs_text),
            producers: std::mem::take(&mut self.rebuild.producers),
            aborted: std::mem::take(&mut self.rebuild.aborted),
            log_start_offset: self.found.log_start_offset,
            has_deleted_start: self.has_deleted_start,
            end_offset,
            flushed_end_offset,
            deleted_files: std::mem::take(&mut self.deleted_files),
            checkpoints: std::mem::take(&mut self.checkpoints.files),
            cases: self.cases,
        }))
    }

    /// Reports records that the checkpoints promise and the files lack, for example after a file
    /// system repair. Only another replica can restore them.
    pub(super) fn report_missing_records(&mut self) {
        let Some(first) = self.segments.first().map(|first| first.base) else { return };
        let Checkpoints { clean_shutdown, recovery_point, log_start_offset, .. } = self.found;
        // Kafka checkpoints no start offset for a log from which nothing was deleted.
        if clean_shutdown
            && log_start_offset.0 > 0
            && first > log_start_offset
            && !self.may_be_tiered()
        {
            let detail = format_args!("records from {log_start_offset} up to {first} are missing");
            self.note(Case::StartMissing, detail);
        }
        let end = self.last.end;
        if end < recovery_point {
            let detail = format_args!("records from {end} up to {recovery_point} are missing");
            self.note(Case::EndMissing, detail);
        }
    }
}
