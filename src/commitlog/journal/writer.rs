//! Writes one shard's journal in a log directory, as a ring of blocks.
//!
//! A journal position counts bytes over all laps of the ring. The last block of a lap may extend
//! beyond the capacity, so that no block is split.

use std::path::{Path, PathBuf};

use base::ShardId;
use io_api::{FileEffect, FileRef, IoError, IoErrorKind, IoResult};

use super::format::{Block, JournalEntry, PAGE_BYTES, journal_path};

/// Even a journal that may not grow reaches this part of its largest capacity.
const LEAST_CAPACITY_DIVISOR: u64 = 16;

/// The file grows ahead of its blocks, by its own length and at most by this. A sync that only
/// overwrites needs no update of the file system's metadata.
const GROWTH_BYTES_MAX: u64 = 512 << 10;

/// Routes the outcome of a journal's effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalStep(Step);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Write,
    Sync,
    SyncDirectory,
    Remove,
}

/// A journal, with at most one effect in flight. Its first block creates the file.
#[derive(Debug)]
pub struct Journal {
    directory: PathBuf,
    shard: ShardId,
    file: Option<FileRef>,
    is_name_durable: bool,
    capacity_max: u64,
    /// The length of a lap, and how much of that the file has reached.
    capacity: u64,
    length: u64,
    /// The position at which the current lap began.
    lap_start: u64,
    /// The position of the next block.
    head: u64,
    /// The position of the oldest block that a log still needs.
    tail: u64,
    block: Block,
    is_busy: bool,
}

impl Journal {
    /// `capacity` is rounded up to whole pages.
    pub fn new(log_directory: &Path, shard: ShardId, capacity: u64) -> Self {
        let capacity = capacity.max(1).next_multiple_of(PAGE_BYTES as u64);
        Self {
            directory: log_directory.into(),
            shard,
            file: None,
            is_name_durable: false,
            capacity_max: capacity,
            capacity,
            length: 0,
            lap_start: 0,
            head: 0,
            tail: 0,
            block: Block::default(),
            is_busy: false,
        }
    }

    /// Whether an effect is in flight. No entry can be added meanwhile.
    pub fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// The position of the next block.
    pub fn head(&self) -> u64 {
        self.head
    }

    /// How much of the capacity has been used since `position`.
    pub fn percent_used_since(&self, position: u64) -> u64 {
        (self.head - position) * 100 / self.capacity
    }

    /// Lets new blocks overwrite those before `position`.
    pub fn release_before(&mut self, position: u64) {
        assert!((self.tail..=self.head).contains(&position), "a released block is not needed");
        self.tail = position;
    }

    /// Keeps the file from filling a disk. Call it before the first entry of each block, because
    /// the length of a lap changes only while no block of the previous lap is needed.
    pub fn set_may_grow(&mut self, may_grow: bool) {
        if self.tail >= self.lap_start {
            let least = self.capacity_max / if may_grow { 1 } else { LEAST_CAPACITY_DIVISOR };
            self.capacity = least.next_multiple_of(PAGE_BYTES as u64).max(self.length);
            self.wrap();
        }
    }

    fn wrap(&mut self) {
        if self.head - self.lap_start == self.capacity {
            self.lap_start = self.head;
        }
    }

    /// Adds an entry to the next block, if that has room.
    pub(crate) fn push(&mut self, entry: JournalEntry<'_>) -> bool {
        assert!(!self.is_busy, "one block is written at a time");
        self.block.push(entry, (self.tail + self.capacity - self.head) as usize)
    }

    /// Starts to write the added entries, if there are any.
    pub fn write(&mut self) -> Option<FileEffect<JournalStep>> {
        if self.block.is_empty() {
            return None;
        }
        let (block, position) =
            (std::mem::take(&mut self.block).finish(), self.head - self.lap_start);
        let (end, mut parts) = (self.capacity.min(position + block.len() as u64), vec![block]);
        if end > self.length {
            self.length = self.capacity.min(end + self.length.min(GROWTH_BYTES_MAX));
            parts.extend((self.length > end).then(|| vec![0; (self.length - end) as usize].into()));
        }
        self.head = self.lap_start + end;
        debug_assert!(end.is_multiple_of(PAGE_BYTES as u64), "a journal is written in whole pages");
        debug_assert!(
            self.head - self.tail <= self.capacity,
            "a block overwrites only released blocks"
        );
        self.wrap();
        self.is_busy = true;
        let (token, file) = (JournalStep(Step::Write), self.file());
        Some(FileEffect::Write { token, file, position, parts })
    }

    /// Starts to remove the file, if it exists and no block of it is needed.
    pub fn remove(&mut self) -> Option<FileEffect<JournalStep>> {
        let file = self.file.take_if(|_| !self.is_busy && self.tail == self.head)?;
        (self.lap_start, self.length) = (self.head, 0);
        (self.is_name_durable, self.is_busy) = (false, true);
        let (token, path) = (JournalStep(Step::Remove), file.path().to_path_buf());
        Some(FileEffect::Remove { token, path, files: vec![file] })
    }

    /// Takes an outcome, and returns the next effect. Without one, the block is durable or the file
    /// is removed.
    ///
    /// # Errors
    /// The block is not durable. Only after [`IoErrorKind::NoSpace`] may the journal be used again.
    pub fn on_done(
        &mut self,
        JournalStep(step): JournalStep,
        result: IoResult<()>,
    ) -> IoResult<Option<FileEffect<JournalStep>>> {
        self.is_busy = false;
        // A failed sync leaves the page cache in an unknown state, whatever its cause.
        let is_sync = matches!(step, Step::Sync | Step::SyncDirectory);
        result
            .map_err(|it| if is_sync { IoError { kind: IoErrorKind::Other, ..it } } else { it })?;
        self.is_name_durable |= step == Step::SyncDirectory;
        let next = match step {
            Step::Write => FileEffect::Sync { token: JournalStep(Step::Sync), file: self.file() },
            Step::Sync if !self.is_name_durable => FileEffect::SyncDirectory {
                token: JournalStep(Step::SyncDirectory),
                directory: self.directory.clone(),
            },
            Step::Sync | Step::SyncDirectory | Step::Remove => return Ok(None),
        };
        self.is_busy = true;
        Ok(Some(next))
    }

    fn file(&mut self) -> FileRef {
        let new = || FileRef::write_through(journal_path(&self.directory, self.shard));
        self.file.get_or_insert_with(new).clone()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use base::Random;

    use super::*;
    use crate::journal::{MarkerId, journal_entries};
    use crate::tests::harness::Disk;

    #[test]
    fn a_block_survives_until_it_is_released() {
        let (mut random, mut disk, payload) = (Random::new(1), Disk::default(), [7; 12_000]);
        let mut journal = Journal::new(Path::new("data"), ShardId(3), 190_000);
        let (mut needed, mut refusals) = (VecDeque::new(), 0);
        for marker in (0..500).map(MarkerId) {
            let bytes = &payload[random.below(12_000) as usize..];
            // It starts on a disk that is low on space, and later grows in steps.
            journal.set_may_grow(marker.0 > 100 && (marker.0 > 300 || random.chance(70)));
            if journal.push(JournalEntry { marker, position: 0, bytes }) {
                needed.push_back((journal.head(), marker, bytes.len()));
            } else {
                assert!(journal.remove().is_none());
                refusals += 1;
                needed.drain(..=random.below(needed.len() as u64) as usize);
                journal.release_before(needed.front().map_or(journal.head(), |it| it.0));
            }
            let mut next = journal.write();
            while let Some((step, outcome)) = next.and_then(|effect| disk.perform(effect)) {
                next = journal.on_done(step, outcome.done()).unwrap();
            }
            let content = &disk.files[Path::new("data/.journal.3")];
            assert!(content.len() <= if marker.0 > 100 { 49 } else { 5 } * PAGE_BYTES);
            let found = Vec::from_iter(journal_entries(content));
            for (_, marker, length) in &needed {
                let parts = found.iter().filter(|it| it.marker == *marker);
                assert_eq!(parts.map(|it| it.bytes.len()).sum::<usize>(), *length);
            }
        }
        assert!(refusals > 30 && journal.length == journal.capacity_max);
        assert_eq!((disk.count("sync"), disk.count("sync directory")), (500 - refusals, 1));
    }
}
