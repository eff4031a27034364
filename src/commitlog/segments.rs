//! The segments of a log on the local disk, and its offsets (`LocalLog`).
//!
//! A file slice can outlive its read indefinitely: in the mesh, in a parked fetch, in a send queue,
//! or as pages that `sendfile` left in a socket. Two rules ensure that it never delivers records
//! appended after it was planned:
//!
//! 1. Readable bytes of a segment file are never overwritten. A truncated segment is rolled, and
//!    one that would become empty is deleted. A send beyond the new end of the file fails.
//! 2. A [`FileRef`] follows its file through every rename, or is revoked before its path can name
//!    another file.

use std::cmp::Ordering;
use std::ops::{Deref, RangeInclusive};
use std::path::{Path, PathBuf};

use base::{Now, Offset, Random, TopicPartition};
use io_api::{FileRef, Tuning};
use records::BatchHeader;

use crate::batch_positions::BatchPosition;
use crate::config::LogConfig;
use crate::index::{self, EntryCounts, IndexState, SegmentIndex};
use crate::names;
use crate::segment::Segment;

/// The newest segments that keep their batch positions and their files, including the active one.
const WITH_POSITIONS_MAX: usize = 5;

/// Dereferences to the segments in offset order. The last one is the active segment.
#[derive(Debug)]
#[repr(C)] // The fields that every append uses come first, so that they share cache lines.
pub(crate) struct Segments {
    list: Vec<Segment>,
    log_start_offset: Offset,
    /// Above the log start offset if the records in between are only in remote storage. Segments
    /// below it wait for their deletion.
    local_log_start_offset: Offset,
    /// Includes batches that are not written yet.
    end_offset: Offset,
    written_end: Offset,
    /// The segment and file position of `written_end`.
    written_to: (Offset, u32),
    /// The memory of the batch positions of rolled segments, as of the last roll.
    rolled_position_bytes: usize,
    /// The largest timestamp of the active segment's first batch.
    first_timestamp: Option<i64>,
    tuning: Tuning,
    active_index: SegmentIndex,
    /// When the active segment was created or loaded.
    created_ms: i64,
    partition: TopicPartition,
    directory: PathBuf,
}

/// A former active segment, with the state that seals it or undoes its roll.
#[derive(Debug)]
pub(crate) struct Rolled {
    pub(crate) base: Offset,
    pub(crate) index: SegmentIndex,
    created_ms: i64,
}

/// The end of the log before a write, to return to if the write fails.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Savepoint {
    pub(crate) segment: Offset,
    pub(crate) position: u32,
    pub(crate) index: IndexState,
    first_timestamp: Option<i64>,
}

/// Queries.
impl Segments {
    pub(crate) fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    pub(crate) fn tuning(&self) -> Tuning {
        self.tuning
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    pub(crate) fn log_start_offset(&self) -> Offset {
        self.log_start_offset
    }

    /// The first readable offset on this disk. It equals the log start offset as long as every
    /// segment is local.
    pub(crate) fn local_log_start_offset(&self) -> Offset {
        self.local_log_start_offset
    }

    pub(crate) fn has_remote_part(&self) -> bool {
        self.log_start_offset < self.local_log_start_offset
    }

    pub(crate) fn end_offset(&self) -> Offset {
        self.end_offset
    }

    pub(crate) fn written_end(&self) -> Offset {
        self.written_end
    }

    pub(crate) fn written_to(&self) -> (Offset, u32) {
        self.written_to
    }

    #[inline]
    pub(crate) fn active(&self) -> &Segment {
        self.list.last().expect("an open log has a segment")
    }

    pub(crate) fn active_index(&self) -> &SegmentIndex {
        &self.active_index
    }

    pub(crate) fn first_timestamp(&self) -> Option<i64> {
        self.first_timestamp
    }

    pub(crate) fn is_active(&self, index: usize) -> bool {
        index + 1 == self.list.len()
    }

    /// The index of the first segment whose base offset is at least `base`.
    pub(crate) fn index_from(&self, base: Offset) -> usize {
        self.list.partition_point(|segment| segment.base < base)
    }

    /// The index of the segment with this base offset, unless it was deleted.
    pub(crate) fn index_of(&self, base: Offset) -> Option<usize> {
        let index = self.index_from(base);
        self.list.get(index).filter(|segment| segment.base == base).map(|_| index)
    }

    /// The index of the last segment that starts at or below `offset`, or 0.
    pub(crate) fn index_containing(&self, offset: Offset) -> usize {
        self.list.partition_point(|segment| segment.base <= offset).saturating_sub(1)
    }

    /// The offset at which the segment at `index` ends.
    pub(crate) fn end_of(&self, index: usize) -> Offset {
        self.list.get(index + 1).map_or(self.end_offset, |next| next.base)
    }

    pub(crate) fn written_bytes(&self, index: usize) -> u32 {
        let (segment, (last, bytes)) = (&self.list[index], self.written_to);
        match segment.base.cmp(&last) {
            Ordering::Less => segment.bytes,
            Ordering::Equal => bytes,
            Ordering::Greater => 0,
        }
    }

    /// Whether no written batch remains from the segment at `index` on, as after compaction.
    pub(crate) fn is_empty_from(&self, index: usize) -> bool {
        (index..self.list.len()).all(|index| self.written_bytes(index) == 0)
    }

    /// A new reference to the file with this extension of the segment at `index`.
    pub(crate) fn file(&self, index: usize, extension: &str) -> FileRef {
        FileRef::new(names::segment_file(&self.directory, self.list[index].base, extension))
    }

    /// The `.log` of one of the segments.
    #[inline]
    pub(crate) fn log_of(&self, segment: &Segment) -> FileRef {
        segment.log(&self.directory)
    }

    pub(crate) fn log_files(&self) -> impl Iterator<Item = FileRef> {
        self.list.iter().map(|segment| self.log_of(segment))
    }

    /// The memory of all batch positions.
    #[inline]
    pub(crate) fn position_bytes(&self) -> usize {
        self.rolled_position_bytes + self.list.last().map_or(0, |it| it.positions().memory_bytes())
    }

    /// Whether the batch needs a new segment (`LogSegment.shouldRoll`).
    #[inline(always)]
    pub(crate) fn must_roll(
        &self,
        now: Now,
        config: &LogConfig,
        header: &BatchHeader,
        bytes: u32,
    ) -> bool {
        let segment = self.active();
        if !index::fits(segment.base, header.last_offset()) {
            return true;
        }
        if segment.bytes == 0 {
            return false;
        }
        let age_ms = match self.first_timestamp {
            Some(first) if first >= 0 => header.max_timestamp.saturating_sub(first),
            _ => now.wall_ms.saturating_sub(self.created_ms),
        };
        let (size, limit) = (u64::from(segment.bytes) + u64::from(bytes), config.segment_bytes);
        let jitter_max = u64::from(limit / 100) * u64::from(config.size_jitter_percent);
        (size + jitter_max > limit.into() && size + self.jitter_bytes(jitter_max) > limit.into())
            || age_ms > config.segment_ms.saturating_sub(self.jitter_ms(config))
            || self.active_index.is_full(config.segment_index_bytes)
    }

    /// How much smaller the active segment stays, so that logs with equal traffic do not roll
    /// together. It depends only on the segment's name, so replicas roll at the same offsets.
    #[inline(never)]
    fn jitter_bytes(&self, jitter_max: u64) -> u64 {
        self.random_of_active(0).below(jitter_max + 1)
    }

    /// How much earlier the active segment rolls: a random part of the jitter, which is at most the
    /// roll time (`LogConfig.randomSegmentJitter`). It is the same in every call for one segment.
    #[inline]
    fn jitter_ms(&self, config: &LogConfig) -> i64 {
        match config.segment_jitter_ms.min(config.segment_ms) {
            ..=0 => 0,
            limit => {
                self.random_of_active(self.created_ms).below(limit.unsigned_abs()).cast_signed()
            }
        }
    }

    #[inline(never)]
    fn random_of_active(&self, seed: i64) -> Random {
        let TopicPartition { topic, partition } = &self.partition;
        let mut random = Random::new(seed.cast_unsigned()).fork(topic);
        for number in [i64::from(partition.0), self.active().base.0] {
            random = Random::new(random.next_u64() ^ number.cast_unsigned());
        }
        random
    }

    pub(crate) fn savepoint(&self) -> Savepoint {
        let (active, first_timestamp) = (self.active(), self.first_timestamp);
        let index = self.active_index.state();
        Savepoint { segment: active.base, position: active.bytes, index, first_timestamp }
    }

    /// The active segment as if it were rolled, for closing the log.
    pub(crate) fn active_as_rolled(&self) -> Rolled {
        self.rolled(self.active_index.clone())
    }

    fn rolled(&self, mut index: SegmentIndex) -> Rolled {
        index.add_largest_time();
        Rolled { base: self.active().base, index, created_ms: self.created_ms }
    }
}

/// Changes.
impl Segments {
    /// Empty until [`Self::load`].
    pub(crate) fn new(partition: TopicPartition, directory: PathBuf, tuning: Tuning) -> Self {
        Self {
            partition,
            directory,
            list: Vec::new(),
            log_start_offset: Offset(0),
            local_log_start_offset: Offset(0),
            end_offset: Offset(0),
            written_end: Offset(0),
            written_to: (Offset(0), 0),
            active_index: SegmentIndex::default(),
            rolled_position_bytes: 0,
            first_timestamp: None,
            created_ms: 0,
            tuning,
        }
    }

    /// Takes the result of recovery. Segments that a reload found unchanged keep the file
    /// references that existing slices hold.
    pub(crate) fn load(
        &mut self,
        now: Now,
        mut list: Vec<Segment>,
        (start, end): (Offset, Offset),
        (active_index, first_timestamp): (SegmentIndex, Option<i64>),
    ) {
        for old in &self.list {
            let Some(file) = old.used_log() else { continue };
            match list.binary_search_by_key(&old.base, |segment| segment.base) {
                Ok(index) if list[index].bytes == old.bytes => list[index].set_log(file.clone()),
                _ => file.revoke(),
            }
        }
        list.shrink_to_fit();
        (self.list, self.rolled_position_bytes) = (list, 0);
        self.active_mut().set_entries(active_index.stored());
        (self.log_start_offset, self.end_offset, self.written_end) = (start, end, end);
        self.local_log_start_offset = start.max(self.list[0].base);
        self.written_to = (self.active().base, self.active().bytes);
        (self.active_index, self.first_timestamp) = (active_index, first_timestamp);
        self.created_ms = now.wall_ms;
    }

    /// The segment at `index` and its directory, for operations on its files.
    pub(crate) fn edit(&mut self, index: usize) -> (&mut Segment, &Path) {
        (&mut self.list[index], &self.directory)
    }

    pub(crate) fn at_mut(&mut self, index: usize) -> &mut Segment {
        &mut self.list[index]
    }

    pub(crate) fn active_mut(&mut self) -> &mut Segment {
        self.list.last_mut().expect("an open log has a segment")
    }

    /// Extends the active segment and its indexes by a batch of `bytes`.
    #[inline(always)]
    pub(crate) fn append(&mut self, header: &BatchHeader, bytes: u32, index_interval: u32) {
        let segment = self.list.last_mut().expect("an open log has a segment");
        let position = segment.bytes;
        self.active_index.add(segment.base, header, position, index_interval);
        if position == 0 {
            self.first_timestamp = Some(header.max_timestamp);
        } else {
            let relative_offset = index::relative(segment.base, self.end_offset);
            let entry = BatchPosition { relative_offset, position };
            segment.positions_mut().push_tuned(entry, self.tuning);
        }
        segment.bytes += bytes;
        self.end_offset = header.next_offset();
    }

    /// The index files of the active segment have its first `entries`.
    pub(crate) fn release_index(&mut self, entries: EntryCounts) {
        self.active_index.release(entries);
        let stored = self.active_index.stored();
        self.active_mut().set_entries(stored);
    }

    /// Keeps only the positions of the newest batches.
    pub(crate) fn drop_old_positions(&mut self) {
        let mut newest = self.list.iter_mut().rev().take(WITH_POSITIONS_MAX);
        if let Some(active) = newest.next().filter(|it| it.positions().memory_bytes() > 0) {
            active.positions_mut().keep_dense(self.tuning);
        }
        newest.for_each(Segment::drop_positions);
        self.rolled_position_bytes = 0;
    }

    /// Releases the files of the segments below `sealed_end`, except for the newest ones.
    pub(crate) fn release_old_logs(&mut self, sealed_end: Offset) {
        let old = self.list.len().saturating_sub(WITH_POSITIONS_MAX);
        let count = self.index_from(sealed_end).min(old);
        self.list[..count].iter_mut().for_each(Segment::release_log);
    }

    pub(crate) fn set_written(&mut self, end: Offset, segment: Offset, position: u32) {
        debug_assert!(end >= self.written_end, "only a truncation lowers the written end offset");
        (self.written_end, self.written_to) = (end, (segment, position));
    }

    /// Extends the log over the gap before its empty active segment.
    pub(crate) fn skip_to_active(&mut self) {
        self.end_offset = self.active().base;
        self.set_written(self.end_offset, self.end_offset, 0);
    }

    /// Starts a new active segment at `base`.
    pub(crate) fn roll(&mut self, now: Now, base: Offset) -> Rolled {
        let index = std::mem::take(&mut self.active_index);
        let first_timestamp = self.first_timestamp.take();
        let segment = self.active_mut();
        assert!(base > segment.base, "a segment rolls to a later offset");
        segment.positions_mut().thin_all();
        segment.modified_ms = now.wall_ms;
        if let Some(first) = first_timestamp {
            segment.first_timestamp.set(first);
        }
        segment.largest_timestamp.set(index.largest_timestamp());
        let rolled = self.rolled(index);
        if let Some(oldest) = self.list.len().checked_sub(WITH_POSITIONS_MAX) {
            self.list[oldest].drop_positions();
        }
        let newest = self.list.iter().rev().take(WITH_POSITIONS_MAX);
        self.rolled_position_bytes = newest.map(|it| it.positions().memory_bytes()).sum();
        self.list.push(Segment::empty(base, now.wall_ms));
        self.created_ms = now.wall_ms;
        rolled
    }

    /// Discards all unwritten batches. `rolled` is the savepoint's segment, if it was rolled since.
    pub(crate) fn roll_back(&mut self, to: &Savepoint, rolled: Option<Rolled>) {
        self.list.retain(|segment| segment.base <= to.segment);
        if let Some(Rolled { index, created_ms, .. }) = rolled {
            (self.active_index, self.created_ms) = (index, created_ms);
        }
        self.active_index.restore(to.index);
        (self.first_timestamp, self.end_offset) = (to.first_timestamp, self.written_end);
        let segment = self.active_mut();
        segment.bytes = to.position;
        segment.positions_mut().truncate_to(to.position.saturating_sub(1));
        debug_assert_eq!(
            (self.active().base, self.written_bytes(self.list.len() - 1)),
            (to.segment, to.position),
            "a rollback keeps exactly the written bytes"
        );
    }

    pub(crate) fn set_log_start_offset(&mut self, offset: Offset) {
        assert!(offset >= self.log_start_offset, "only a truncation lowers the log start offset");
        self.log_start_offset = offset;
        self.raise_local_log_start(offset);
    }

    pub(crate) fn raise_local_log_start(&mut self, offset: Offset) {
        self.local_log_start_offset = self.local_log_start_offset.max(offset);
    }

    pub(crate) fn set_directory(&mut self, directory: PathBuf) {
        self.directory = directory;
    }

    pub(crate) fn remove_oldest(&mut self) -> Segment {
        assert!(
            self.list.get(1).is_some_and(|next| next.base <= self.local_log_start_offset),
            "a deleted segment ends at or below the local log start offset"
        );
        self.list.remove(0)
    }

    /// Removes and returns all but the oldest `keep` segments, for a truncation to `offset`.
    pub(crate) fn split_off(&mut self, keep: usize, offset: Offset) -> Vec<Segment> {
        self.log_start_offset = if keep == 0 { offset } else { self.log_start_offset.min(offset) };
        self.local_log_start_offset =
            self.local_log_start_offset.clamp(self.log_start_offset, offset);
        self.list.split_off(keep)
    }

    pub(crate) fn push(&mut self, segment: Segment) {
        self.list.push(segment);
    }

    /// Adds a segment without a file for missing records, unless one begins at `base`. Retention
    /// takes it to be as old as the next one.
    pub(crate) fn insert_placeholder(&mut self, base: Offset) {
        let index = self.index_from(base);
        if self.list[index].base > base {
            self.list.insert(index, Segment::empty(base, self.list[index].modified_ms));
        }
        if index == 0 {
            self.local_log_start_offset = self.log_start_offset.max(base);
        }
    }

    pub(crate) fn lower_first_placeholder(&mut self, base: Offset) {
        self.list[0] = Segment::empty(base, self.list[0].modified_ms);
    }

    /// Puts a compacted segment in place of those at `indexes`, and returns them.
    pub(crate) fn replace(&mut self, indexes: RangeInclusive<usize>, new: Segment) -> Vec<Segment> {
        debug_assert_eq!(
            new.base,
            self.list[*indexes.start()].base,
            "a compacted segment has the base offset of its group"
        );
        // After a roll without an append, the last write is still in the group.
        if self.list.get(indexes.end() + 1).is_some_and(|next| self.written_to.0 < next.base) {
            self.written_to = (new.base, new.bytes);
        }
        self.list.splice(indexes, [new]).collect()
    }

    /// Revokes every file, since the log no longer tracks their paths.
    pub(crate) fn abandon(&mut self) {
        self.list.iter().for_each(Segment::revoke);
        (self.written_to, self.active_index) = Default::default();
    }
}

impl Deref for Segments {
    type Target = [Segment];

    fn deref(&self) -> &[Segment] {
        &self.list
    }
}

impl Drop for Segments {
    fn drop(&mut self) {
        self.abandon();
    }
}

/// The size of the records in `segments`, including unwritten ones.
pub(crate) fn total_bytes(segments: &[Segment]) -> u64 {
    segments.iter().map(|segment| u64::from(segment.bytes)).sum()
}
