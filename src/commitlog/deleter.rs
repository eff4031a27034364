//! Deletes segment files: renames them to `.deleted`, and unlinks them after
//! `file.delete.delay.ms`, so that slices that are being sent stay readable.
//!
//! Segments below the log start offset are renamed oldest first, each durably before the next.
//! Otherwise a power loss could leave a gap, which recovery would treat as lost records.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use base::{Instant, Offset, Set, TopicPartition};
use io_api::{FileEffect, FileRef, IoErrorKind, IoResult};

use crate::names::{self, DirectoryName};
use crate::segment::mark_file_deleted;
use crate::segments::Segments;
use crate::step::{LogEffects, LogStep, Step, ignore_missing};

/// Files, each with its extension, that a full disk could neither rename nor unlink.
type Refused = Vec<(&'static str, PathBuf)>;

#[derive(Debug, Default)]
pub(crate) struct SegmentDeleter {
    /// The deletion of the segment that was removed from the log last.
    current: Option<Stage>,
    /// That segment's producer snapshot and deadline, if it follows the other files. A segment that
    /// a power loss brings back needs it for the transactions that began in remote storage.
    snapshot: Option<(Offset, Instant)>,
    /// Renamed files, in the order of their deadlines.
    scheduled: VecDeque<(Instant, FileRef)>,
    unlinks_in_flight: u32,
    is_paused: bool,
}

#[derive(Debug)]
enum Stage {
    Renaming { outstanding: usize, refused: Refused },
    AwaitingSpace(Offset, Refused),
    SyncingDirectory,
}

impl SegmentDeleter {
    pub(crate) fn is_deleting_segment(&self) -> bool {
        self.current.is_some()
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.current.is_none() && self.unlinks_in_flight == 0
    }

    /// Whether unlinks must wait, on request or because files do not have their final names yet.
    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused || matches!(self.current, Some(Stage::Renaming { .. }))
    }

    pub(crate) fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    /// Removes the oldest segment from the log. Its files are unlinked at `due`.
    pub(crate) fn delete_oldest(
        &mut self,
        segments: &mut Segments,
        due: Instant,
        out: &mut LogEffects,
    ) {
        let segment = segments.remove_oldest();
        tracing::info!(partition = %segments.partition(), base = %segment.base, "deleting segment");
        self.snapshot = (segments.log_start_offset() < segment.base).then_some((segment.base, due));
        self.mark(
            segment.base,
            segment.files(segments.directory(), self.snapshot.is_none()),
            due,
            out,
        );
    }

    fn mark(
        &mut self,
        base: Offset,
        files: Vec<(&'static str, FileRef)>,
        due: Instant,
        out: &mut LogEffects,
    ) {
        for (extension, file) in &files {
            mark_file_deleted(file, LogStep(Step::MarkDeleted(base, extension)), out);
        }
        let files: Vec<FileRef> = files.into_iter().map(|(_, file)| file).collect();
        self.current = Some(Stage::Renaming { outstanding: files.len(), refused: Vec::new() });
        self.revoke_replaced_by(&files);
        self.schedule(due, files);
    }

    /// Takes the outcome of a rename. A new name can need space, so on a full disk the file is
    /// unlinked at once. Returns whether that failed too, and [`Self::retry`] must follow.
    pub(crate) fn on_marked(
        &mut self,
        segments: &Segments,
        (base, extension): (Offset, &'static str),
        result: IoResult<()>,
        out: &mut LogEffects,
    ) -> IoResult<bool> {
        let mut refused_path = None;
        match ignore_missing(result) {
            Err(cause) if cause.kind == IoErrorKind::NoSpace => {
                let path = names::segment_file(segments.directory(), base, extension);
                let index = self.scheduled.iter().position(|(_, file)| *file.path() == *path);
                if let Some((_, file)) = index.and_then(|index| self.scheduled.remove(index)) {
                    file.revoke();
                    let token = LogStep(Step::MarkDeleted(base, extension));
                    out.push(FileEffect::Remove { token, path, files: vec![file] });
                    return Ok(false);
                }
                let partition = segments.partition();
                tracing::warn!(%partition, %cause, "segment deletion failed; retrying");
                refused_path = Some((extension, path));
            }
            result => result?,
        }
        let Some(Stage::Renaming { outstanding, refused }) = &mut self.current else {
            return Ok(false);
        };
        refused.extend(refused_path);
        *outstanding -= 1;
        if *outstanding > 0 {
            return Ok(false);
        }
        if !refused.is_empty() {
            self.current = Some(Stage::AwaitingSpace(base, std::mem::take(refused)));
            return Ok(true);
        }
        self.current = Some(Stage::SyncingDirectory);
        let directory = segments.directory().into();
        out.push(FileEffect::SyncDirectory { token: LogStep(Step::SyncDeletion), directory });
        Ok(false)
    }

    pub(crate) fn retry(&mut self, out: &mut LogEffects) {
        let Some(Stage::AwaitingSpace(base, files)) = &mut self.current else { return };
        let outstanding = files.len();
        for (extension, path) in files.drain(..) {
            let token = LogStep(Step::MarkDeleted(*base, extension));
            out.push(FileEffect::Remove { token, path, files: Vec::new() });
        }
        self.current = Some(Stage::Renaming { outstanding, refused: Vec::new() });
    }

    pub(crate) fn cancel_retry(&mut self) {
        self.current.take_if(|stage| matches!(stage, Stage::AwaitingSpace(..)));
    }

    /// Returns whether the deletion of the segment is complete.
    pub(crate) fn on_directory_synced(
        &mut self,
        segments: &Segments,
        out: &mut LogEffects,
    ) -> bool {
        self.current = None;
        let Some((base, due)) = self.snapshot.take() else { return true };
        let file = FileRef::new(names::segment_file(segments.directory(), base, names::SNAPSHOT));
        self.mark(base, vec![(names::SNAPSHOT, file)], due, out);
        false
    }

    /// Unlinks `files` at `due`, if they have the `.deleted` suffix by then.
    pub(crate) fn schedule(&mut self, due: Instant, files: impl IntoIterator<Item = FileRef>) {
        // Earlier files are due later if `file.delete.delay.ms` was lowered since.
        let first = self.scheduled.partition_point(|(other, _)| *other <= due);
        for (index, file) in (first..).zip(files) {
            self.scheduled.insert(index, (due, file));
        }
    }

    /// Revokes the scheduled files that `files` will replace when they get the `.deleted` suffix.
    pub(crate) fn revoke_replaced_by(&self, files: &[FileRef]) {
        let target = |file: &FileRef| {
            let mut path = file.path().as_os_str().to_owned();
            path.push(names::DELETED);
            path
        };
        let targets: Set<_> = files.iter().map(target).collect();
        let replaced = self.files().filter(|file| targets.contains(file.path().as_os_str()));
        replaced.for_each(|file| file.revoke());
    }

    /// The scheduled files, which must follow a rename of the directory.
    pub(crate) fn files(&self) -> impl Iterator<Item = FileRef> {
        self.scheduled.iter().map(|(_, file)| file.clone())
    }

    /// Leaves the scheduled files to the deletion of the whole directory.
    pub(crate) fn take_files(&mut self) -> impl Iterator<Item = FileRef> {
        self.scheduled.drain(..).map(|(_, file)| file)
    }

    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.scheduled.front().map(|(due, _)| *due)
    }

    /// Unless that `is_urgent`, the driver may spread the work over time.
    pub(crate) fn unlink_due(&mut self, due_by: Instant, is_urgent: bool, out: &mut LogEffects) {
        while let Some((_, file)) = self.scheduled.pop_front_if(|(due, _)| *due <= due_by) {
            file.revoke();
            let path = file.path().to_path_buf();
            // A file that was missing at the rename has a name that a new file may have by now.
            if has_deleted_suffix(&path) {
                let token = LogStep(Step::Unlink);
                out.push(match is_urgent || is_in_future_replica(&path) {
                    true => FileEffect::Remove { token, path, files: vec![file] },
                    false => FileEffect::Discard { token, path, files: vec![file] },
                });
                self.unlinks_in_flight += 1;
            }
        }
    }

    /// A file that a full disk cannot unlink stays until the log is opened again.
    pub(crate) fn on_unlinked(
        &mut self,
        partition: &TopicPartition,
        result: IoResult<()>,
    ) -> IoResult<()> {
        self.unlinks_in_flight -= 1;
        match ignore_missing(result) {
            Err(cause) if cause.kind == IoErrorKind::NoSpace => {
                tracing::warn!(%partition, %cause, "cannot remove a deleted segment's file");
                Ok(())
            }
            result => result,
        }
    }

    /// Revokes every file, since the log no longer tracks their paths.
    pub(crate) fn abandon(&mut self) {
        self.take_files().for_each(|file| file.revoke());
        self.current = None;
    }
}

impl Drop for SegmentDeleter {
    fn drop(&mut self) {
        self.abandon();
    }
}

/// That directory will be renamed, and a discarded file would stay in it until the next start.
fn is_in_future_replica(path: &Path) -> bool {
    let name = path.parent().and_then(Path::file_name).and_then(|name| name.to_str());
    name.is_some_and(|it| matches!(names::parse_directory_name(it), DirectoryName::Future(_)))
}

fn has_deleted_suffix(path: &Path) -> bool {
    path.as_os_str().as_encoded_bytes().ends_with(names::DELETED.as_bytes())
}
