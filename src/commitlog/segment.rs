//! One segment of a log.

use std::path::Path;

use api::{DirectoryEntry, FileEffect, FileRef};
use base::{LeaderEpoch, Offset};
use bytes::Bytes;

use crate::aborted::{self, AbortedTransaction};
use crate::batch_positions::BatchPositions;
use crate::index::{OFFSET_ENTRY_BYTES, SegmentIndex, TIME_ENTRY_BYTES};
use crate::names;

/// A segment's metadata in memory.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) base: Offset,
    pub(crate) log: FileRef,
    /// The size of its batches, including unwritten ones.
    pub(crate) bytes: u32,
    pub(crate) positions: BatchPositions,
    /// The entries in the index files; 0 until the segment is sealed.
    pub(crate) offset_entries: u32,
    pub(crate) time_entries: u32,
    /// `None` until it is looked up; −1 if no batch has a timestamp.
    pub(crate) largest_timestamp: Option<i64>,
    /// The largest timestamp of the first batch, when it is known.
    pub(crate) first_timestamp: Option<i64>,
    /// The modification time of the `.log` file.
    pub(crate) modified_ms: i64,
    pub(crate) has_files: bool,
    /// Whether it has a `.txnindex`.
    pub(crate) has_aborted: bool,
    /// The entries that were appended to the `.txnindex` while the segment was active.
    pub(crate) aborted_entries: usize,
    pub(crate) epoch_check: EpochCheck,
}

/// Whether the log's leader epochs are those of a segment's batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EpochCheck {
    Due,
    /// They were compared, assigned as the batches were appended, or accepted for a copy.
    Passed,
    /// They cannot be repaired. The check is repeated when the log's latest epoch changes.
    Failed {
        latest: Option<LeaderEpoch>,
    },
}

impl Segment {
    pub(crate) fn empty(directory: &Path, base: Offset, now_ms: i64) -> Self {
        Self {
            base,
            log: FileRef::new(names::segment_file(directory, base, names::LOG)),
            bytes: 0,
            positions: BatchPositions::default(),
            offset_entries: 0,
            time_entries: 0,
            largest_timestamp: None,
            first_timestamp: None,
            modified_ms: now_ms,
            has_files: false,
            has_aborted: false,
            aborted_entries: 0,
            epoch_check: EpochCheck::Passed,
        }
    }

    /// Creates empty files, replacing any of the same names. Returns the number of effects.
    pub(crate) fn create_files<T: Copy>(
        &mut self,
        directory: &Path,
        token: T,
        out: &mut Vec<FileEffect<T>>,
    ) -> u32 {
        self.has_files = true;
        let index = FileRef::new(names::segment_file(directory, self.base, names::INDEX));
        let times = FileRef::new(names::segment_file(directory, self.base, names::TIME_INDEX));
        for file in [self.log.clone(), index, times] {
            out.push(FileEffect::Truncate { token, file, length: 0 });
        }
        3
    }

    /// Writes the indexes, frees preallocated space, and syncs. Returns the number of effects.
    pub(crate) fn seal<T: Copy>(
        &mut self,
        directory: &Path,
        index: &SegmentIndex,
        token: T,
        out: &mut Vec<FileEffect<T>>,
    ) -> u32 {
        let before = out.len();
        self.has_files = true;
        let length = u64::from(self.bytes);
        out.push(FileEffect::Truncate { token, file: self.log.clone(), length });
        out.push(FileEffect::Sync { token, file: self.log.clone() });
        for (extension, content) in
            [(names::INDEX, index.offset_bytes()), (names::TIME_INDEX, index.time_bytes())]
        {
            let file = FileRef::new(names::segment_file(directory, self.base, extension));
            write_whole(file, content, token, out);
        }
        out.push(FileEffect::SyncDirectory { token, directory: directory.to_path_buf() });
        u32::try_from(out.len() - before).expect("the effect count is small")
    }

    /// Lets searches use the index files, which hold `index`.
    pub(crate) fn use_index_files(&mut self, index: &SegmentIndex) {
        self.offset_entries = u32::try_from(index.offsets().len()).expect("indexes fit 2 GB");
        self.time_entries = u32::try_from(index.times().len()).expect("indexes fit 2 GB");
        self.largest_timestamp = Some(index.largest_timestamp());
    }

    /// Rewrites the `.txnindex`, unless there is neither an entry nor a file. Returns the number of
    /// effects.
    pub(crate) fn write_aborted<T: Copy>(
        &mut self,
        directory: &Path,
        aborted: &[AbortedTransaction],
        token: T,
        out: &mut Vec<FileEffect<T>>,
    ) -> u32 {
        self.has_aborted |= !aborted.is_empty();
        if !self.has_aborted {
            return 0;
        }
        let before = out.len();
        let path = names::segment_file(directory, self.base, names::TRANSACTION_INDEX);
        write_whole(FileRef::new(path), aborted::format(aborted), token, out);
        u32::try_from(out.len() - before).expect("the effect count is small")
    }

    /// The segment's files and their extensions.
    pub(crate) fn files(
        &self,
        directory: &Path,
        with_snapshot: bool,
    ) -> Vec<(&'static str, FileRef)> {
        let mut files = vec![(names::LOG, self.log.clone())];
        let snapshot = with_snapshot.then_some(names::SNAPSHOT);
        let indexes = [names::INDEX, names::TIME_INDEX, names::TRANSACTION_INDEX];
        for extension in indexes.into_iter().chain(snapshot) {
            files.push((
                extension,
                FileRef::new(names::segment_file(directory, self.base, extension)),
            ));
        }
        files
    }

    /// The last known batch boundary within `bytes_max` after `position`.
    pub(crate) fn boundary_up_to(&self, position: u32, bytes_max: u32) -> Option<u32> {
        let mark = self.positions.last_up_to(position.saturating_add(bytes_max))?;
        (mark.position > position).then_some(mark.position)
    }
}

/// Renames a file to `.deleted`, unless it has that suffix.
pub(crate) fn mark_file_deleted<T>(file: &FileRef, token: T, out: &mut Vec<FileEffect<T>>) {
    let from = file.path().to_path_buf();
    let mut to = from.clone().into_os_string();
    if to.as_encoded_bytes().ends_with(names::DELETED.as_bytes()) {
        return;
    }
    to.push(names::DELETED);
    out.push(FileEffect::Rename { token, from, to: to.into(), files: vec![file.clone()] });
}

/// A segment as the directory listing shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SegmentFiles {
    pub(crate) base: Offset,
    pub(crate) log_bytes: u64,
    pub(crate) modified_ms: i64,
    pub(crate) index_bytes: Option<u64>,
    pub(crate) time_index_bytes: u64,
    /// The size of the `.txnindex`, until it is loaded.
    pub(crate) aborted_bytes: Option<u64>,
    pub(crate) has_aborted: bool,
}

impl SegmentFiles {
    pub(crate) fn new(base: Offset, log: &DirectoryEntry) -> Self {
        let (log_bytes, modified_ms) = (log.length, log.modified_ms);
        Self { base, log_bytes, modified_ms, ..Self::default() }
    }

    pub(crate) fn segment(&self, directory: &Path, bytes: u32) -> Segment {
        let entries = |bytes: u64, entry_bytes: usize| {
            u32::try_from(bytes / entry_bytes as u64).unwrap_or(u32::MAX)
        };
        Segment {
            bytes,
            offset_entries: entries(self.index_bytes.unwrap_or(0), OFFSET_ENTRY_BYTES),
            time_entries: entries(self.time_index_bytes, TIME_ENTRY_BYTES),
            has_files: true,
            has_aborted: self.has_aborted,
            epoch_check: if bytes == 0 { EpochCheck::Passed } else { EpochCheck::Due },
            ..Segment::empty(directory, self.base, self.modified_ms)
        }
    }
}

/// Overwrites a file and syncs it.
pub(crate) fn write_whole<T: Copy>(
    file: FileRef,
    content: Bytes,
    token: T,
    out: &mut Vec<FileEffect<T>>,
) {
    let length = content.len() as u64;
    if length > 0 {
        let parts = vec![content];
        out.push(FileEffect::Write { token, file: file.clone(), position: 0, parts });
    }
    out.push(FileEffect::Truncate { token, file: file.clone(), length });
    out.push(FileEffect::Sync { token, file });
}
