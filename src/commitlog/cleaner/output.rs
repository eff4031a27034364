//! The segment that the cleaner writes to replace a group.

use std::path::{Path, PathBuf};

use base::Offset;
use bytes::{Bytes, BytesMut};
use io_api::{FileEffect, FileRef};
use records::BatchHeader;

use crate::aborted::{self, AbortedTransaction};
use crate::batch_positions::BatchPosition;
use crate::index::{self, EntryCounts, IndexPart, SegmentIndex};
use crate::names;
use crate::segment::{EpochCheck, Segment};

/// The files of a cleaned segment, in rename order. Most have no `.txnindex`.
const EXTENSIONS: [&str; 4] =
    [names::LOG, names::INDEX, names::TIME_INDEX, names::TRANSACTION_INDEX];

/// The largest segment that recovery accepts.
const SEGMENT_BYTES_MAX: usize = i32::MAX as usize;

/// Its files have a suffix until the swap is complete.
#[derive(Debug)]
pub(crate) struct CleanedSegment {
    segment: Segment,
    /// Its `.log`.
    file: FileRef,
    index: SegmentIndex,
    /// The aborted transactions whose marker it holds, and of which a batch remains.
    aborted: Vec<AbortedTransaction>,
    /// The offset after its last batch.
    end: Offset,
    /// Unwritten batches, copied into one buffer because they could exceed `IOV_MAX`.
    waiting: BytesMut,
    /// The bytes written.
    written: u32,
}

impl CleanedSegment {
    /// `modified_ms` is the modification time of the segments that it replaces.
    pub(crate) fn new(directory: &Path, base: Offset, modified_ms: i64) -> Self {
        let mut segment = Segment::empty(base, modified_ms);
        let file = FileRef::new(path(directory, base, names::LOG, names::CLEANED));
        segment.set_log(file.clone());
        (segment.has_files, segment.epoch_check) = (true, EpochCheck::Due);
        let (index, waiting) = (SegmentIndex::default(), BytesMut::new());
        Self { segment, file, index, aborted: Vec::new(), end: base, waiting, written: 0 }
    }

    /// Creates the empty `.log.cleaned`.
    pub(crate) fn create_files<T: Copy>(&self, token: T, out: &mut Vec<FileEffect<T>>) {
        out.push(FileEffect::Truncate { token, file: self.file.clone(), length: 0 });
    }

    /// Appends a batch, or returns false if the segment would be too large. `interval` is
    /// `index.interval.bytes`.
    pub(crate) fn push(&mut self, batch: &Bytes, interval: u32) -> bool {
        let header = &BatchHeader::stored(batch).expect("a batch has a header");
        let (base, position) = (self.segment.base, self.segment.bytes);
        let bytes = position as usize + batch.len();
        if bytes > SEGMENT_BYTES_MAX {
            return false;
        }
        self.index.add(base, header, position, interval);
        if position == 0 {
            self.segment.first_timestamp.set(header.max_timestamp);
        } else {
            let relative_offset = index::relative(base, self.end);
            self.segment.positions_mut().push(BatchPosition { relative_offset, position });
        }
        self.end = header.next_offset();
        self.segment.bytes = u32::try_from(bytes).expect("a segment is below 2 GB");
        self.waiting.extend_from_slice(batch);
        true
    }

    /// Appends an entry to the `.txnindex`.
    pub(crate) fn push_aborted(&mut self, entry: AbortedTransaction) {
        self.aborted.push(entry);
    }

    /// Writes the buffered batches, if any, and returns their size.
    pub(crate) fn write<T: Copy>(&mut self, token: T, out: &mut Vec<FileEffect<T>>) -> Option<u32> {
        if self.waiting.is_empty() {
            return None;
        }
        let file = self.file.clone();
        let parts = vec![std::mem::take(&mut self.waiting).freeze()];
        let position = u64::from(self.written);
        out.push(FileEffect::Write { token, file, position, parts });
        let bytes = self.segment.bytes - self.written;
        self.written = self.segment.bytes;
        Some(bytes)
    }

    /// Writes back the bytes from `position` on.
    pub(crate) fn write_back<T: Copy>(
        &self,
        position: u32,
        token: T,
        out: &mut Vec<FileEffect<T>>,
    ) {
        let (file, length) = (self.file.clone(), self.written - position);
        out.push(FileEffect::WriteBack { token, file, position: u64::from(position), length });
    }

    pub(crate) fn bytes(&self) -> u32 {
        self.segment.bytes
    }

    /// Gives the written `.log` the age of the segments that it replaces. After a restart, that is
    /// the only age of a segment that is empty or has no timestamps.
    pub(crate) fn keep_age<T: Copy>(&self, token: T, out: &mut Vec<FileEffect<T>>) {
        let (path, modified_ms) = (self.file.path().to_path_buf(), self.segment.modified_ms);
        out.push(FileEffect::SetModified { token, path, modified_ms });
    }

    /// Writes the indexes and syncs every file.
    pub(crate) fn seal<T: Copy>(
        &mut self,
        directory: &Path,
        token: T,
        out: &mut Vec<FileEffect<T>>,
    ) -> u32 {
        assert!(self.waiting.is_empty(), "a compacted segment is fully written before its sync");
        let before = out.len();
        self.index.add_largest_time();
        self.segment.positions_mut().thin_all();
        self.segment.largest_timestamp.set(self.index.largest_timestamp());
        out.push(FileEffect::Sync { token, file: self.file.clone() });
        for IndexPart { extension, content, .. } in self.index.parts(self.index.entries()) {
            let file = FileRef::new(path(directory, self.segment.base, extension, names::CLEANED));
            crate::segment::write_whole(file, content, token, out);
        }
        if !self.aborted.is_empty() {
            self.segment.has_aborted = true;
            let path = path(directory, self.segment.base, names::TRANSACTION_INDEX, names::CLEANED);
            let content = aborted::format(&self.aborted);
            crate::segment::write_whole(FileRef::new(path), content, token, out);
        }
        u32::try_from(out.len() - before).expect("the effect count is small")
    }

    /// Replaces the suffix `from` of the segment's files with `to`.
    pub(crate) fn rename<T: Copy>(
        directory: &Path,
        segment: &Segment,
        (from, to): (&str, &str),
        token: T,
        out: &mut Vec<FileEffect<T>>,
    ) -> u32 {
        let before = out.len();
        for extension in extensions(segment) {
            let files =
                if extension == names::LOG { vec![segment.log(directory)] } else { Vec::new() };
            let (from, to) = (
                path(directory, segment.base, extension, from),
                path(directory, segment.base, extension, to),
            );
            out.push(FileEffect::Rename { token, from, to, files });
        }
        u32::try_from(out.len() - before).expect("the effect count is small")
    }

    /// Removes the `.cleaned` files. Returns the number of effects.
    pub(crate) fn discard<T: Copy>(
        &self,
        directory: &Path,
        token: T,
        out: &mut Vec<FileEffect<T>>,
    ) -> u32 {
        let before = out.len();
        for extension in extensions(&self.segment) {
            let path = path(directory, self.segment.base, extension, names::CLEANED);
            let files = if extension == names::LOG { vec![self.file.clone()] } else { Vec::new() };
            out.push(FileEffect::Remove { token, path, files });
        }
        u32::try_from(out.len() - before).expect("the effect count is small")
    }

    /// The segment, and the entry counts of its indexes. The segment reports no entries until the
    /// files have their final names, so searches use its known positions.
    pub(crate) fn into_segment(self) -> (Segment, EntryCounts) {
        (self.segment, self.index.entries())
    }

    /// The entries of its `.txnindex`.
    pub(crate) fn aborted(&self) -> &[AbortedTransaction] {
        &self.aborted
    }

    pub(crate) fn segment(&self) -> &Segment {
        &self.segment
    }
}

fn extensions(segment: &Segment) -> impl Iterator<Item = &'static str> {
    let has_aborted = segment.has_aborted;
    let is_there = move |extension: &&str| has_aborted || *extension != names::TRANSACTION_INDEX;
    EXTENSIONS.into_iter().filter(is_there)
}

fn path(directory: &Path, base: Offset, extension: &str, suffix: &str) -> PathBuf {
    let mut path = names::segment_file(directory, base, extension).into_os_string();
    path.push(suffix);
    path.into()
}
