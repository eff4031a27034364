//! Reads and writes the index files of the last segment, without holding them in memory.
//!
//! After a clean shutdown only their ends are read. While the segment is walked, new entries go to
//! the files. That is safe because a start after a crash trusts only those of a checkpoint.

use base::Now;
use bytes::Bytes;
use io_api::{FileEffect, FileOutcome, FileRef, IoResult, Tunable};

use super::walk::Walk;
use super::{INDEX_BYTES_MAX, Out, Progress, Recovery, STEP, Stage, found_bytes};
use crate::index::{EntryCounts, OFFSET_ENTRY_BYTES, SegmentIndex, TIME_ENTRY_BYTES};
use crate::index_writer::{Ending, IndexProgress, IndexWrite};
use crate::names;
use crate::segment::SegmentFiles;

/// The entries at the end of each file that are read, and that must increase.
const END_ENTRIES: Tunable = Tunable::new("loaded index entries", 2, 64);
/// The offset entries that a walk collects in memory.
const BUFFERED_ENTRIES: Tunable = Tunable::new("recovered index entries", 2, 8192);

#[derive(Debug)]
pub(super) enum IndexStage {
    /// Each file is read from its first entry that is not `skipped`.
    ReadingOffsets {
        files: SegmentFiles,
        skipped: EntryCounts,
    },
    ReadingTimes {
        files: SegmentFiles,
        skipped: EntryCounts,
        offsets: Bytes,
    },
    Writing(Box<Walk>, IndexWrite),
    Completing(Box<Walk>, IndexWrite),
}

impl Recovery {
    /// Starts to load the indexes of a cleanly closed last segment.
    pub(super) fn load_indexes(&mut self, files: SegmentFiles, out: &mut Out) -> Progress {
        // A summary has only the last entries.
        let count = self.summary.get().map_or(END_ENTRIES.get(self.params.config.tuning), |_| 1);
        let all = files.entries();
        let (offsets, times) = (all.offsets.saturating_sub(count), all.times.saturating_sub(count));
        self.read_offsets(files, EntryCounts { offsets, times }, out)
    }

    /// Whether [`Self::write_indexes`] is due. The `.timeindex` of an earlier segment must stay as
    /// it is for the check of a gap, and every file if the log may still be refused.
    pub(super) fn must_write_indexes(&self, walk: &Walk) -> bool {
        walk.index.offsets().len() >= BUFFERED_ENTRIES.count(self.params.config.tuning)
            && self.waiting.is_empty()
            && self.found.required_end <= walk.files.base
            && !walk.is_index_refused
    }

    pub(super) fn write_indexes(&mut self, walk: Box<Walk>, out: &mut Out) -> Progress {
        let write = self.start_write(&walk, Ending::Keep, out);
        self.stage = Stage::Indexes(IndexStage::Writing(walk, write));
        Progress::Pending
    }

    /// Whether [`Self::complete_indexes`] is due. The checkpoint of a clean shutdown, or one of
    /// Kafka, can name the end of the last segment. If the log rolls there and crashes before the
    /// seal and the next checkpoint, that segment is not recovered again.
    pub(super) fn must_complete_indexes(&self, walk: &Walk) -> bool {
        walk.recovers
            && self.waiting.is_empty()
            && walk.valid_bytes > 0
            && walk.end <= self.found.recovery_point
    }

    /// Leaves the files as a seal would, unless the disk is full.
    pub(super) fn complete_indexes(&mut self, mut walk: Box<Walk>, out: &mut Out) -> Progress {
        walk.index.add_largest_time();
        let write = self.start_write(&walk, Ending::TrimAndSync, out);
        self.stage = Stage::Indexes(IndexStage::Completing(walk, write));
        Progress::Pending
    }

    fn start_write(&self, walk: &Walk, ending: Ending, out: &mut Out) -> IndexWrite {
        let files = (self.params.directory.as_path(), walk.files.base);
        IndexWrite::start(files, &walk.index, walk.index.entries(), ending, STEP, out)
    }

    pub(super) fn on_indexes(
        &mut self,
        now: Now,
        stage: IndexStage,
        outcome: FileOutcome,
        out: &mut Out,
    ) -> IoResult<Progress> {
        let next = match stage {
            IndexStage::ReadingOffsets { files, skipped } => {
                let offsets = found_bytes(outcome)?;
                let entries = skipped.times..files.entries().times;
                self.read_entries(&files, (names::TIME_INDEX, TIME_ENTRY_BYTES), entries, out);
                IndexStage::ReadingTimes { files, skipped, offsets }
            }
            IndexStage::ReadingTimes { files, skipped, offsets } => {
                let index = SegmentIndex::load_after(skipped, &offsets, &found_bytes(outcome)?);
                return self.on_loaded(now, files, index, out);
            }
            IndexStage::Writing(mut walk, mut write) => match write.on_done(outcome.done())? {
                IndexProgress::Pending => IndexStage::Writing(walk, write),
                IndexProgress::Written(entries) => {
                    walk.index.release(entries);
                    return self.continue_walk(now, walk, out);
                }
                // The log must open on a full disk, or retention could not free any space.
                IndexProgress::Refused(_) => {
                    walk.is_index_refused = true;
                    return self.continue_walk(now, walk, out);
                }
            },
            IndexStage::Completing(mut walk, mut write) => match write.on_done(outcome.done())? {
                IndexProgress::Pending => IndexStage::Completing(walk, write),
                IndexProgress::Written(entries) => {
                    walk.index.release(entries);
                    return self.add_segment(now, *walk, out);
                }
                IndexProgress::Refused(_) => return self.add_segment(now, *walk, out),
            },
        };
        self.stage = Stage::Indexes(next);
        Ok(Progress::Pending)
    }

    fn on_loaded(
        &mut self,
        now: Now,
        files: SegmentFiles,
        mut index: SegmentIndex,
        out: &mut Out,
    ) -> IoResult<Progress> {
        if index.stored() == EntryCounts::default() || index.entries() == files.entries() {
            if index.entries().times == 0 {
                // If the file was deleted, new entries take the places of those of a checkpoint.
                self.checkpoints.invalidate_above(files.base);
            }
            index.release(index.entries());
            return self.load_end(now, files, index, out);
        }
        // A file ends with padding or damage, and only the whole file shows where that begins.
        self.checkpoints.invalidate_above(files.base);
        if files.time_index_bytes > u64::from(INDEX_BYTES_MAX) {
            return self.load_end(now, files, SegmentIndex::default(), out);
        }
        Ok(self.read_offsets(files, EntryCounts::default(), out))
    }

    fn read_offsets(
        &mut self,
        files: SegmentFiles,
        skipped: EntryCounts,
        out: &mut Out,
    ) -> Progress {
        let entries = skipped.offsets..files.entries().offsets;
        self.read_entries(&files, (names::INDEX, OFFSET_ENTRY_BYTES), entries, out);
        self.stage = Stage::Indexes(IndexStage::ReadingOffsets { files, skipped });
        Progress::Pending
    }

    fn read_entries(
        &self,
        files: &SegmentFiles,
        (extension, entry_bytes): (&str, usize),
        entries: std::ops::Range<u32>,
        out: &mut Out,
    ) {
        let file = FileRef::new(names::segment_file(&self.params.directory, files.base, extension));
        let position = u64::from(entries.start) * entry_bytes as u64;
        let length = (entries.len() * entry_bytes).clamp(1, INDEX_BYTES_MAX as usize) as u32;
        out.push(FileEffect::Read { token: STEP, file, position, length });
    }
}
