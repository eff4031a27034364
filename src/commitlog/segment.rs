//! One segment of a log.

use std::cell::OnceCell;
use std::path::Path;

use base::Offset;
use bytes::Bytes;
use io_api::{DirectoryEntry, FileEffect, FileRef};
use smart_default::SmartDefault;

use crate::aborted::{self, AbortedTransaction};
use crate::batch_positions::BatchPositions;
use crate::index::{EntryCounts, IndexPart, OFFSET_ENTRY_BYTES, SegmentIndex, TIME_ENTRY_BYTES};
use crate::names;

/// A segment's metadata in memory. A node can have hundreds of thousands, so what only the segments
/// in use need is allocated on demand.
#[derive(Debug, SmartDefault)]
pub(crate) struct Segment {
    pub(crate) base: Offset,
    log: OnceCell<FileRef>,
    /// The size of its batches, including unwritten ones.
    pub(crate) bytes: u32,
    positions: Option<Box<BatchPositions>>,
    /// The entries that searches may read from the index files: all of them once it is sealed.
    pub(crate) offset_entries: u32,
    pub(crate) time_entries: u32,
    /// −1 if no batch has a timestamp.
    #[default(LazyTimestamp::UNKNOWN)]
    pub(crate) largest_timestamp: LazyTimestamp,
    /// The largest timestamp of the first batch.
    #[default(LazyTimestamp::UNKNOWN)]
    pub(crate) first_timestamp: LazyTimestamp,
    /// The modification time of the `.log` file.
    pub(crate) modified_ms: i64,
    pub(crate) has_files: bool,
    /// Whether it has a `.txnindex`.
    pub(crate) has_aborted: bool,
    #[default(EpochCheck::Passed)]
    pub(crate) epoch_check: EpochCheck,
}

const _: () = assert!(size_of::<Segment>() <= 64, "this much memory grows with the stored bytes");

/// A timestamp that is unknown until it is looked up, in half the size of an `Option`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LazyTimestamp(i64);

impl LazyTimestamp {
    const UNKNOWN: Self = Self(i64::MIN);

    pub(crate) fn get(self) -> Option<i64> {
        (self != Self::UNKNOWN).then_some(self.0)
    }

    pub(crate) fn is_unknown(self) -> bool {
        self == Self::UNKNOWN
    }

    /// All negative values mean no timestamp, so raising the lowest one loses nothing.
    pub(crate) fn set(&mut self, timestamp: i64) {
        self.0 = timestamp.max(i64::MIN + 1);
    }
}

/// Whether the log's leader epochs are those of a segment's batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EpochCheck {
    Due,
    /// They were compared, assigned as the batches were appended, or accepted for a copy.
    Passed,
    /// They cannot be repaired. The check is repeated when the log's latest epoch changes.
    Failed,
}

impl Segment {
    pub(crate) fn empty(base: Offset, now_ms: i64) -> Self {
        Self { base, modified_ms: now_ms, ..Self::default() }
    }

    /// Whether its largest timestamp must still be read from its `.timeindex`.
    pub(crate) fn lacks_timestamp(&self) -> bool {
        self.largest_timestamp.is_unknown() && self.time_entries > 0
    }

    /// Its `.log` in `directory`. Only a reference that exists follows a rename, so this must be
    /// called for every segment before one.
    #[inline]
    pub(crate) fn log(&self, directory: &Path) -> FileRef {
        let new = || FileRef::new(names::segment_file(directory, self.base, names::LOG));
        self.log.get_or_init(new).clone()
    }

    /// The reference to its `.log`, if anything has used the file.
    pub(crate) fn used_log(&self) -> Option<&FileRef> {
        self.log.get()
    }

    pub(crate) fn set_log(&mut self, file: FileRef) {
        self.log = file.into();
    }

    /// Drops the reference to its `.log`, which closes the file. A reference that a slice or an
    /// effect shares stays, because it must still follow a rename.
    pub(crate) fn release_log(&mut self) {
        let weak = self.log.take().map(|file| file.downgrade());
        if let Some(file) = weak.and_then(|weak| weak.upgrade()) {
            self.set_log(file);
        }
    }

    /// See [`FileRef::revoke`].
    pub(crate) fn revoke(&self) {
        self.used_log().into_iter().for_each(FileRef::revoke);
    }

    #[inline]
    pub(crate) fn positions(&self) -> &BatchPositions {
        static NONE: BatchPositions = BatchPositions::new();
        self.positions.as_deref().unwrap_or(&NONE)
    }

    #[inline]
    pub(crate) fn positions_mut(&mut self) -> &mut BatchPositions {
        self.positions.get_or_insert_default()
    }

    /// Reads then find their positions through the index.
    pub(crate) fn drop_positions(&mut self) {
        self.positions = None;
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
        for file in [self.log(directory), index, times] {
            out.push(FileEffect::Truncate { token, file, length: 0 });
        }
        3
    }

    /// Completes the indexes, frees preallocated space, and syncs. Returns the number of effects.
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
        out.push(FileEffect::Truncate { token, file: self.log(directory), length });
        out.push(FileEffect::Sync { token, file: self.log(directory) });
        for IndexPart { extension, position, content } in index.parts(index.entries()) {
            let file = FileRef::new(names::segment_file(directory, self.base, extension));
            write_end(file, position, content, token, out);
        }
        out.push(FileEffect::SyncDirectory { token, directory: directory.to_path_buf() });
        u32::try_from(out.len() - before).expect("the effect count is small")
    }

    /// Lets searches use the index files, which hold `index`.
    pub(crate) fn use_index_files(&mut self, index: &SegmentIndex) {
        self.set_entries(index.entries());
        self.largest_timestamp.set(index.largest_timestamp());
    }

    pub(crate) fn set_entries(&mut self, entries: EntryCounts) {
        (self.offset_entries, self.time_entries) = (entries.offsets, entries.times);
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
        let mut files = vec![(names::LOG, self.log(directory))];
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
        let mark = self.positions().last_up_to(position.saturating_add(bytes_max))?;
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

    /// The whole entries that fit the index files. The last ones may be padding.
    pub(crate) fn entries(&self) -> EntryCounts {
        let entries = |bytes: u64, entry_bytes: usize| {
            u32::try_from(bytes / entry_bytes as u64).unwrap_or(u32::MAX)
        };
        EntryCounts {
            offsets: entries(self.index_bytes.unwrap_or(0), OFFSET_ENTRY_BYTES),
            times: entries(self.time_index_bytes, TIME_ENTRY_BYTES),
        }
    }

    pub(crate) fn segment(&self, bytes: u32) -> Segment {
        Segment {
            bytes,
            offset_entries: self.entries().offsets,
            time_entries: self.entries().times,
            has_files: true,
            has_aborted: self.has_aborted,
            epoch_check: if bytes == 0 { EpochCheck::Passed } else { EpochCheck::Due },
            ..Segment::empty(self.base, self.modified_ms)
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
    write_end(file, 0, content, token, out);
}

/// Replaces everything from `position` on, and syncs the file.
fn write_end<T: Copy>(
    file: FileRef,
    position: u64,
    content: Bytes,
    token: T,
    out: &mut Vec<FileEffect<T>>,
) {
    let length = position + content.len() as u64;
    if !content.is_empty() {
        let parts = vec![content];
        out.push(FileEffect::Write { token, file: file.clone(), position, parts });
    }
    out.push(FileEffect::Truncate { token, file: file.clone(), length });
    out.push(FileEffect::Sync { token, file });
}
