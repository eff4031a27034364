//! Reads and writes the index files of the last segment, without holding them in memory.
//!
//! After a clean shutdown only their ends are read. While the segment is walked, new entries go to
//! the files. That is safe because a start after a crash trusts only those of a checkpoint.

use std::ops::Range;

use base::Offset;
use bytes::Bytes;
use io_api::{FileRef, IoResult, Tunable};

use super::{Attempt, INDEX_BYTES_MAX};
use crate::index::{EntryCounts, OFFSET_ENTRY_BYTES, SegmentIndex, TIME_ENTRY_BYTES};
use crate::index_writer::{Ending, IndexProgress, IndexWrite};
use crate::names;
use crate::procedure::Group;
use crate::segment::SegmentFiles;

/// The entries at the end of each file that are read, and that must increase.
const END_ENTRIES: Tunable = Tunable::new("loaded index entries", 2, 64);
/// The offset entries that a walk collects in memory.
const BUFFERED_ENTRIES: Tunable = Tunable::new("recovered index entries", 2, 8192);

impl Attempt<'_> {
    /// Loads the ends of the indexes of a cleanly closed last segment. Without usable files, it
    /// returns empty indexes, so that the walk rebuilds them from the segment's start.
    pub(super) async fn load_indexes(&mut self, listed: &SegmentFiles) -> IoResult<SegmentIndex> {
        if self.is_reload() {
            // The indexes may refer to truncated batches.
            self.checkpoints.invalidate_above(listed.base);
            return Ok(SegmentIndex::default());
        }
        // A summary has only the last entries.
        let count = self.summary.as_ref().map_or(END_ENTRIES.get(self.params.config.tuning), |_| 1);
        let all = listed.entries();
        let (offsets, times) = (all.offsets.saturating_sub(count), all.times.saturating_sub(count));
        let mut index = self.read_indexes(listed, EntryCounts { offsets, times }).await?;
        if index.stored() != EntryCounts::default() && index.entries() != all {
            // A file ends with padding or damage, and only the whole file shows where that begins.
            self.checkpoints.invalidate_above(listed.base);
            if listed.time_index_bytes > u64::from(INDEX_BYTES_MAX) {
                return Ok(SegmentIndex::default());
            }
            index = self.read_indexes(listed, EntryCounts::default()).await?;
        }
        if index.entries().times == 0 {
            // If the file was deleted, new entries take the places of those of a checkpoint.
            self.checkpoints.invalidate_above(listed.base);
        }
        index.release(index.entries());
        Ok(index)
    }

    /// Reads each file from its first entry that is not `skipped`.
    async fn read_indexes(
        &mut self,
        listed: &SegmentFiles,
        skipped: EntryCounts,
    ) -> IoResult<SegmentIndex> {
        let (all, file) = (listed.entries(), self.file(listed.base, names::INDEX));
        let offsets =
            self.read_entries(file, OFFSET_ENTRY_BYTES, skipped.offsets..all.offsets).await?;
        let file = self.file(listed.base, names::TIME_INDEX);
        let times = self.read_entries(file, TIME_ENTRY_BYTES, skipped.times..all.times).await?;
        Ok(SegmentIndex::load_after(skipped, &offsets, &times))
    }

    async fn read_entries(
        &mut self,
        file: FileRef,
        entry_bytes: usize,
        entries: Range<u32>,
    ) -> IoResult<Bytes> {
        let position = u64::from(entries.start) * entry_bytes as u64;
        let length = (entries.len() * entry_bytes).clamp(1, INDEX_BYTES_MAX as usize) as u32;
        self.read(&file, position, length).await
    }

    /// Whether a walk has collected enough entries to write them. The `.timeindex` of an earlier
    /// segment must stay as it is for the check of a gap, and every file if the log may still be
    /// refused.
    pub(super) fn must_write_indexes(&self, index: &SegmentIndex, base: Offset) -> bool {
        index.offsets().len() >= BUFFERED_ENTRIES.count(self.params.config.tuning)
            && self.waiting.is_empty()
            && self.found.required_end <= base
    }

    /// Moves the entries in memory to the files. Returns false if a full disk has refused them.
    /// That is no error: the log must open on a full disk, or retention could not free any space.
    pub(super) async fn write_indexes(
        &mut self,
        index: &mut SegmentIndex,
        base: Offset,
        ending: Ending,
    ) -> IoResult<bool> {
        let (segment, mut group) = ((self.params.directory.as_path(), base), Group::new());
        let mut write = IndexWrite::start(segment, index, index.entries(), ending, (), &mut group);
        let mut progress = IndexProgress::Pending;
        self.files.all(group, |it| write.on_done(it.done()).map(|next| progress = next)).await?;
        let IndexProgress::Written(entries) = progress else { return Ok(false) };
        index.release(entries);
        Ok(true)
    }
}
