//! The last steps of recovery: removes obsolete files, syncs, and returns the log's state.

use base::Offset;
use io_api::{FileEffect, IoResult};

use super::{Attempt, Last, Mode, Recovered, done_or_missing};
use crate::config::Checkpoints;
use crate::names;
use crate::procedure::{Group, directory_sync, removal};
use crate::recovery_case::Case;
use crate::segment::Segment;
use crate::step::ignore_missing;

impl Attempt<'_> {
    /// Ensures that the log has a segment and reaches its start offset, that no file describes
    /// records beyond its end, and that its records are durable. The changes run together.
    pub(super) async fn make_end_durable(&mut self) -> IoResult<()> {
        let mut changes = Group::new();
        // Whether the directory must be synced once they have ended.
        let mut needs_sync = false;
        if !self.segments.is_empty() && self.last.end < self.found.log_start_offset {
            self.delete_all_segments(&mut changes);
        }
        self.report_missing_records();
        if self.segments.is_empty() {
            self.create_first_segment(&mut changes);
            needs_sync |= self.restart.is_some();
        }
        self.write_aborted(&mut changes);
        needs_sync |= self.remove_snapshots(&mut changes);
        needs_sync |= self.remove_checkpoints_outside_log(&mut changes);
        self.sync_recovered(&mut changes);
        self.files.all(changes, done_or_missing).await?;
        if needs_sync {
            ignore_missing(self.files.sync_directory(&self.params.directory).await)?;
        }
        Ok(())
    }

    /// Limits the leader epochs to the offsets of the log, and stores them if they have changed.
    pub(super) async fn trim_leader_epochs(&mut self) -> IoResult<()> {
        let (start, end) = (self.log_start_offset(), self.last.end);
        if self.epochs.truncate_from_end(end.plus(1)) {
            self.note(
                Case::EpochsAboveEnd,
                format_args!("dropping leader epochs that start above offset {end}"),
            );
            self.epochs_changed = true;
        }
        // An epoch that starts at the log end has no record. A log whose records were all deleted
        // keeps it, or a leader could not detect that this replica has diverged.
        if end > start || end == Offset(0) {
            self.epochs_changed |= self.epochs.truncate_from_end(end);
        }
        self.epochs.truncate_from_start(start);
        if self.epochs_changed {
            self.write_leader_epochs().await?;
        }
        Ok(())
    }

    pub(super) async fn write_leader_epochs(&mut self) -> IoResult<()> {
        let path = self.params.directory.join(names::LEADER_EPOCH_CHECKPOINT);
        self.epochs_text = self.epochs.format();
        self.files.replace(path, self.epochs_text.clone()).await
    }

    pub(super) fn into_recovered(mut self) -> Recovered {
        self.found.log_start_offset = self.log_start_offset();
        let Checkpoints { clean_shutdown, recovery_point, log_start_offset, .. } = self.found;
        let Last { end, first_timestamp, .. } = self.last;
        Recovered {
            unchecked_ends: self.ends_to_check(),
            shortened: self.shortened,
            findings: self.findings,
            record: self.record,
            segments: self.segments,
            index: self.last.index,
            first_timestamp,
            epochs: self.epochs,
            epochs_text: self.epochs_text,
            producers: self.rebuild.producers,
            aborted: self.rebuild.aborted,
            log_start_offset,
            has_deleted_start: self.has_deleted_start,
            end_offset: end,
            flushed_end_offset: if clean_shutdown { end } else { recovery_point.min(end) },
            deleted_files: self.deleted_files,
            checkpoints: self.checkpoints.files,
            cases: self.learned.cases,
        }
    }

    /// The log starts in its first segment, unless earlier records are remote or must be restored.
    fn log_start_offset(&self) -> Offset {
        let start = self.found.log_start_offset;
        if self.may_be_tiered() {
            return start;
        }
        self.kept_start.unwrap_or(start.max(self.segments[0].base))
    }

    /// Empties a log that ends below its start offset.
    fn delete_all_segments(&mut self, changes: &mut Group) {
        let (start, end) = (self.found.log_start_offset, self.last.end);
        let detail = format_args!("log end offset {end} is below log start offset {start}");
        self.note(Case::EndsBeforeStart, detail);
        for segment in std::mem::take(&mut self.segments) {
            self.mark_deleted(segment.files(&self.params.directory, true), changes);
        }
        self.epochs_changed |= self.epochs.truncate_from_end(start.plus(1));
    }

    /// Reports records that the checkpoints promise and the files lack, for example after a file
    /// system repair. Only another replica can restore them.
    fn report_missing_records(&mut self) {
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

    fn create_first_segment(&mut self, changes: &mut Group) {
        let start = self.found.log_start_offset;
        let known = self.found.recovery_point.max(start);
        // A log that was never written or was just emptied has no segment.
        if known > Offset(0) && self.mode == Mode::Open && !self.has(Case::EndsBeforeStart) {
            let detail =
                format_args!("creating a segment at offset {start}; the log had reached {known}");
            self.note(Case::SegmentMissing, detail);
        }
        let base = self.restart.map_or(start, |point| point.offset);
        let mut segment = Segment::empty(base, self.now().wall_ms);
        segment.create_files(&self.params.directory, (), changes);
        changes.extend(self.params.directory.parent().map(directory_sync));
        self.segments.push(segment);
        self.last = Last { end: base, ..Last::default() };
    }

    /// Rewrites the `.txnindex` of recovered or truncated segments.
    fn write_aborted(&mut self, changes: &mut Group) {
        self.rebuild.aborted.truncate_from_end(self.last.end);
        self.rebuild.aborted.truncate_from_start(self.segments[0].base);
        let before = changes.len();
        let truncated = self.segments.last().map(|last| last.base).filter(|_| self.is_reload());
        let ends: Vec<Offset> = self.segments.iter().skip(1).map(|next| next.base).collect();
        for (segment, end) in self.segments.iter_mut().zip(ends.into_iter().chain([self.last.end]))
        {
            if self.recovered.contains(&segment.base) || truncated == Some(segment.base) {
                let aborted = self.rebuild.aborted.between(segment.base, end);
                segment.write_aborted(&self.params.directory, aborted, (), changes);
            }
        }
        if changes.len() > before {
            changes.push(directory_sync(&self.params.directory));
        }
    }

    /// Removes unreadable and obsolete snapshots. Returns whether that must be durable.
    fn remove_snapshots(&mut self, changes: &mut Group) -> bool {
        let bases = self.segments.iter().map(|segment| segment.base).collect();
        let (bad, needless) = self.rebuild.needless(self.last.end, &bases);
        if let Some(first) = needless.first() {
            self.note(
                Case::SnapshotNeedless,
                format_args!("removing obsolete producer snapshots, first at offset {first}"),
            );
        }
        let gone = [bad, needless].concat();
        changes.extend(gone.iter().map(|offset| removal(self.path(*offset, names::SNAPSHOT))));
        // If it came back, it would pass for the snapshot of the records that get its offsets.
        gone.iter().any(|offset| *offset > self.last.end)
    }

    /// Syncs the records that a killed process had only written, since they become readable now.
    /// Earlier segments were synced when their recovery ended.
    fn sync_recovered(&mut self, changes: &mut Group) {
        let (directory, end) = (&self.params.directory, self.last.end);
        let is_ahead = !self.found.clean_shutdown && end > self.found.recovery_point;
        if is_ahead {
            self.note(Case::EndUnflushed, format_args!("flushing up to offset {end}"));
            self.found.recovery_point = end;
            let last = self.segments.last().expect("the log has a segment");
            changes.push(FileEffect::Sync { token: (), file: last.log(directory) });
        }
        // A power loss must not restore the deleted segments beside their replacement.
        if is_ahead || self.has(Case::EndsBeforeStart) {
            changes.push(directory_sync(directory));
        }
    }
}
