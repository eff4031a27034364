//! Writes the journal of a log directory, as a ring of blocks.
//!
//! A journal position counts bytes over all laps of the ring. The last block of a lap may extend
//! beyond the capacity, so that no block is split.

use std::path::{Path, PathBuf};

use base::{Duration, Instant};
use io_api::{FileEffect, FileRef, IoError, IoErrorKind, IoResult};

use super::format::{Block, JournalEntry, PAGE_BYTES, journal_path};

/// On a disk that is low on space, a journal grows to this part of its largest capacity.
const LOW_SPACE_DIVISOR: u64 = 16;
/// The ring starts small, because new space is written twice and a replay reads all of it.
const FIRST_CAPACITY_BYTES: u64 = 16 << 20;
/// The speed of a lap is judged from this point on, before its logs are synced.
const JUDGED_LAP_PERCENT: u64 = 40;
const BLOCK_BYTES_MAX: u64 = 16 << 20;

/// The file grows ahead of its blocks, by its own length and at most by this. A sync that only
/// overwrites needs no update of the file system's metadata.
const GROWTH_BYTES_MAX: u64 = 512 << 10;
/// From this size of a block on, that update costs less than writing its space twice.
const LARGE_BLOCK_BYTES: u64 = 48 << 10;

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

/// Entries that one shard collects for [`Journal::add`].
#[derive(Debug)]
pub struct JournalBlock {
    block: Block,
    position: u64,
    bytes_max: usize,
}

impl JournalBlock {
    /// Its entries will be written at this position of the journal, or after it.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Adds an entry, if there is room.
    pub(crate) fn push(&mut self, entry: JournalEntry<'_>) -> bool {
        self.block.push(entry, self.bytes_max)
    }
}

/// A journal, with at most one effect in flight. Its first block creates the file.
#[derive(Debug, Default)]
pub struct Journal {
    directory: PathBuf,
    file: Option<FileRef>,
    is_name_durable: bool,
    capacity_max: u64,
    /// The length of a lap, and how much of that the file has reached.
    capacity: u64,
    length: u64,
    /// The position at which the current lap began.
    lap_start: u64,
    lap_started_at: Instant,
    /// The position of the next block.
    head: u64,
    /// The position of the oldest block that a log still needs.
    tail: u64,
    block: Block,
    is_busy: bool,
}

impl Journal {
    /// `capacity_max` is rounded up to whole pages.
    pub fn new(log_directory: &Path, capacity_max: u64) -> Self {
        let capacity = first_capacity(capacity_max);
        Self { directory: log_directory.into(), capacity_max, capacity, ..Self::default() }
    }

    /// Whether it has entries to write, and no effect in flight.
    pub fn can_write(&self) -> bool {
        !self.is_busy && !self.block.is_empty()
    }

    /// The position of the oldest block that is not released.
    pub fn tail(&self) -> u64 {
        self.tail
    }

    /// The position of the next block.
    pub fn head(&self) -> u64 {
        self.head
    }

    /// The bytes of one lap.
    pub fn capacity(&self) -> u64 {
        self.capacity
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

    /// Enlarges a ring whose lap would take less than `lap_min`, and keeps it from filling a disk.
    /// Call it before each [`Self::new_block`], because the length of a lap changes only while no
    /// entry waits and no block of the previous lap is needed.
    pub fn resize(&mut self, now: Instant, lap_min: Duration, has_space: bool) {
        if self.tail >= self.lap_start && self.block.is_empty() {
            let mut wanted = self.capacity.max(first_capacity(self.capacity_max));
            let percent = self.percent_used_since(self.lap_start);
            let expected = Duration::from_nanos(lap_min.as_nanos() as u64 / 100 * percent);
            if percent >= JUDGED_LAP_PERCENT && now < self.lap_started_at + expected {
                wanted += wanted / 8;
            }
            let limit = self.capacity_max / if has_space { 1 } else { LOW_SPACE_DIVISOR };
            self.capacity = whole_pages(wanted.min(limit)).max(self.length);
            self.wrap();
        }
        if self.head == self.lap_start {
            self.lap_started_at = now;
        }
    }

    fn wrap(&mut self) {
        if self.head - self.lap_start == self.capacity {
            self.lap_start = self.head;
        }
    }

    /// An empty block that takes as much as the next write has room for.
    pub fn new_block(&self) -> JournalBlock {
        JournalBlock { block: Block::default(), position: self.head, bytes_max: self.room() }
    }

    /// Adds the entries to the next write, if that still has room.
    pub fn add(&mut self, JournalBlock { block, .. }: JournalBlock) -> bool {
        let fits = block.len() <= self.room();
        if fits {
            self.block.merge(block);
        }
        fits
    }

    fn room(&self) -> usize {
        let used = if self.block.is_empty() { 0 } else { self.block.len() + PAGE_BYTES };
        (BLOCK_BYTES_MAX.min(self.tail + self.capacity - self.head) as usize).saturating_sub(used)
    }

    /// Starts to write the added entries, if [`Self::can_write`].
    pub fn write(&mut self) -> Option<FileEffect<JournalStep>> {
        if !self.can_write() {
            return None;
        }
        let (block, position) = (std::mem::take(&mut self.block), self.head - self.lap_start);
        let (end, mut parts) = (self.capacity.min(position + block.len() as u64), block.finish());
        if end > self.length {
            let ahead = if end - position < LARGE_BLOCK_BYTES { GROWTH_BYTES_MAX } else { 0 };
            self.length = self.capacity.min(end + self.length.min(ahead));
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
        let new = || FileRef::write_through(journal_path(&self.directory));
        self.file.get_or_insert_with(new).clone()
    }
}

fn first_capacity(capacity_max: u64) -> u64 {
    whole_pages(FIRST_CAPACITY_BYTES.min(capacity_max / 2))
}

fn whole_pages(bytes: u64) -> u64 {
    bytes.max(1).next_multiple_of(PAGE_BYTES as u64)
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use base::Random;

    use super::*;
    use crate::journal::{MarkerId, journal_entries};
    use crate::tests::harness::Disk;

    fn block_of(journal: &Journal, bytes: &[u8]) -> JournalBlock {
        let mut block = journal.new_block();
        assert!(block.push(JournalEntry { marker: MarkerId(1), position: 0, bytes }));
        block
    }

    #[test]
    fn only_small_blocks_are_followed_by_zeros() {
        let mut journal = Journal::new(Path::new("data"), 64 << 20);
        for (bytes, zeros) in [(600_000, 0), (50_000, 0), (100, GROWTH_BYTES_MAX)] {
            assert!(journal.add(block_of(&journal, &vec![0; bytes])) && journal.write().is_some());
            journal.is_busy = false;
            assert_eq!(journal.length - journal.head, zeros);
        }
    }

    #[test]
    fn a_block_is_refused_if_another_has_taken_its_room() {
        let mut journal = Journal::new(Path::new("data"), 64 << 10);
        let blocks = [20_000, 20_000, 100].map(|bytes| block_of(&journal, &vec![0; bytes]));
        assert_eq!(blocks.map(|block| journal.add(block)), [true, false, true]);
    }

    #[test]
    fn the_ring_grows_only_until_a_lap_takes_long_enough() {
        for (lap_s, expected_mib) in [(10, 16..17), (40, 38..46), (1_000, 64..65)] {
            let mut journal = Journal::new(Path::new("data"), 64 << 20);
            for second in 0..100 {
                let now = Instant::ZERO + Duration::from_secs(second);
                journal.resize(now, Duration::from_secs(lap_s), true);
                assert!(journal.add(block_of(&journal, &vec![0; 1 << 20])));
                assert!(journal.write().is_some());
                journal.is_busy = false;
                journal.release_before(journal.head());
            }
            assert!(expected_mib.contains(&(journal.length >> 20)), "{}", journal.length);
        }
    }

    #[test]
    fn a_block_survives_until_it_is_released() {
        let (mut random, mut disk, payload) = (Random::new(1), Disk::default(), [7; 12_000]);
        let mut journal = Journal::new(Path::new("data"), 190_000);
        let (mut needed, mut refusals) = (VecDeque::new(), 0);
        for marker in (0..500).map(MarkerId) {
            let bytes = &payload[random.below(12_000) as usize..];
            // It starts on a disk that is low on space, and later grows in steps.
            let has_space = marker.0 > 100 && (marker.0 > 300 || random.chance(70));
            journal.resize(Instant::ZERO, Duration::from_secs(1), has_space);
            let mut block = journal.new_block();
            if block.push(JournalEntry { marker, position: 0, bytes }) && journal.add(block) {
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
            let content = &disk.files[Path::new("data/.journal.0")];
            assert!(content.len() <= if marker.0 > 100 { 49 } else { 5 } * PAGE_BYTES);
            let found = Vec::from_iter(journal_entries(content));
            for (_, marker, length) in &needed {
                let parts = found.iter().filter(|it| it.marker == *marker);
                assert_eq!(parts.map(|it| it.bytes.len()).sum::<usize>(), *length);
            }
        }
        assert!(refusals > 30 && journal.length == whole_pages(journal.capacity_max));
        assert_eq!((disk.count("sync"), disk.count("sync directory")), (500 - refusals, 1));
    }
}
