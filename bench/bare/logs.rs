//! The bare program's storage: one file per partition, which is written back and evicted like a
//! broker's log (decision 0075). All topics share the files.

use std::io::{self, IoSlice};
use std::mem;
use std::num::NonZeroU64;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate};
use rustix::io::{pwritev, retry_on_intr};
use uring::{OpenCount, OpenFile};

use crate::background::{Background, WRITE_BACK_BYTES};

/// A slow log is written back from this size on, at most once per interval.
const WRITE_BACK_BYTES_MIN: u64 = 32 << 10;
const WRITE_BACK_INTERVAL: Duration = Duration::from_millis(500);
/// A follower keeps at least this much of the end of a log cached.
const KEPT_BYTES: u64 = 4 << 20;
const EVICTION_STEP_BYTES: u64 = 2 << 20;
/// A file grows by its length, within these limits.
const ALLOCATION_BYTES_MIN: u64 = 256 << 10;
const ALLOCATION_BYTES_MAX: u64 = 64 << 20;

pub(super) struct Logs {
    directory: PathBuf,
    /// By partition.
    logs: Vec<Log>,
    pending: Vec<Append>,
    background: Background,
}

/// A batch that is not written yet.
pub(super) struct Append {
    pub(super) partition: usize,
    /// Its place in the buffer of the next [`Logs::write`].
    pub(super) bytes: Range<usize>,
    pub(super) is_follower: bool,
}

struct Log {
    file: Arc<OpenFile>,
    positions: Positions,
}

#[derive(Default)]
struct Positions {
    end: u64,
    allocated: u64,
    written_back: u64,
    evicted: u64,
    /// When the last write-back started, or else when one was first considered.
    written_back_at: Option<Instant>,
}

#[derive(Debug, PartialEq)]
struct WriteBack {
    dirty: Range<u64>,
    /// The range to drop from the page cache afterwards.
    evicted: Range<u64>,
}

impl Logs {
    pub(super) fn new(directory: PathBuf) -> io::Result<Self> {
        let background = Background::start()?;
        let mut logs = Self { directory, logs: Vec::new(), pending: Vec::new(), background };
        logs.create(1)?;
        Ok(logs)
    }

    /// Creates the missing files for a topic of this size.
    pub(super) fn create(&mut self, partitions: u64) -> io::Result<()> {
        for partition in self.logs.len() as u64..partitions {
            let path = self.directory.join(format!("produced-{partition}.log"));
            let file = Arc::new(OpenFile::open(&path, true, &OpenCount::default())?);
            self.logs.push(Log { file, positions: Positions::default() });
        }
        Ok(())
    }

    /// Empties all files.
    pub(super) fn clear(&mut self) -> io::Result<()> {
        let mut used = self.logs.iter_mut().filter(|log| log.positions.end > 0);
        used.try_for_each(|log| {
            log.positions = Positions::default();
            log.file.truncate(0)
        })
    }

    pub(super) fn append(&mut self, append: Append) -> io::Result<()> {
        if append.partition >= self.logs.len() {
            return Err(super::invalid("unknown partition"));
        }
        self.pending.push(append);
        Ok(())
    }

    /// Writes the pending batches, with one call for each partition.
    pub(super) fn write(&mut self, buffer: &[u8]) -> io::Result<()> {
        self.pending.sort_unstable_by_key(|it| (it.partition, it.bytes.start));
        let mut parts = Vec::new();
        for appends in self.pending.chunk_by(|left, right| left.partition == right.partition) {
            parts.clear();
            parts.extend(appends.iter().map(|it| IoSlice::new(&buffer[it.bytes.clone()])));
            let log = &mut self.logs[appends[0].partition];
            log.write(&mut parts)?;
            if let Some(due) = log.positions.take_write_back(Instant::now, appends[0].is_follower) {
                let file = Arc::clone(&log.file);
                self.background.run(move || due.run(&file));
                self.background.collect()?;
            }
        }
        self.pending.clear();
        Ok(())
    }
}

impl Log {
    fn write(&mut self, mut parts: &mut [IoSlice<'_>]) -> io::Result<()> {
        let Positions { end, allocated, .. } = &mut self.positions;
        let needed = *end + parts.iter().map(|part| part.len() as u64).sum::<u64>();
        if needed > *allocated {
            // Growing the file here spares each write an update of its size.
            *allocated = needed + needed.clamp(ALLOCATION_BYTES_MIN, ALLOCATION_BYTES_MAX);
            fallocate(&*self.file, FallocateFlags::empty(), *end, *allocated - *end)?;
        }
        while !parts.is_empty() {
            let written = retry_on_intr(|| pwritev(&*self.file, parts, *end))?;
            IoSlice::advance_slices(&mut parts, written);
            *end += written as u64;
        }
        Ok(())
    }
}

impl Positions {
    /// The write-back that is due after an append, if any.
    fn take_write_back(
        &mut self,
        clock: impl FnOnce() -> Instant,
        is_follower: bool,
    ) -> Option<WriteBack> {
        // The next append would wait for the write-back of a partial page.
        let dirty = self.written_back..uring::page_start(self.end);
        let bytes = dirty.end - dirty.start;
        let now = (bytes >= WRITE_BACK_BYTES_MIN).then(clock)?;
        let last = *self.written_back_at.get_or_insert(now);
        if bytes < WRITE_BACK_BYTES && now < last + WRITE_BACK_INTERVAL {
            return None;
        }
        (self.written_back, self.written_back_at) = (dirty.end, Some(now));
        let old = dirty.end.saturating_sub(KEPT_BYTES) / EVICTION_STEP_BYTES * EVICTION_STEP_BYTES;
        let end = if is_follower { old } else { self.evicted };
        Some(WriteBack { dirty, evicted: mem::replace(&mut self.evicted, end)..end })
    }
}

impl WriteBack {
    fn run(self, file: &OpenFile) -> io::Result<()> {
        let Self { dirty, evicted } = self;
        file.write_back(dirty.start, (dirty.end - dirty.start) as u32)?;
        if let Some(length) = NonZeroU64::new(evicted.end - evicted.start) {
            // An earlier write-back may still run on another thread, and its pages would stay.
            file.write_back(evicted.start, length.get() as u32)?;
            fadvise(file, evicted.start, Some(length), Advice::DontNeed)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// The write-backs of a log that grows to each end at a time in milliseconds.
    fn write_backs(ends: impl IntoIterator<Item = (u64, u64)>, follows: bool) -> Vec<WriteBack> {
        let (started, mut positions) = (Instant::now(), Positions::default());
        let append = |(end, time)| {
            positions.end = end;
            positions.take_write_back(|| started + Duration::from_millis(time), follows)
        };
        ends.into_iter().filter_map(append).collect()
    }

    #[test]
    fn a_fast_log_is_written_back_by_size_and_only_a_follower_evicts() {
        for (follows, expected) in [(false, &[][..]), (true, &[0..2 * MIB, 2 * MIB..4 * MIB])] {
            let found = write_backs((1..=18).map(|half| (half * MIB / 2 + 1, 0)), follows);
            let dirty = Vec::from_iter((0..9).map(|it| it * MIB..(it + 1) * MIB));
            assert_eq!(Vec::from_iter(found.iter().map(|it| it.dirty.clone())), dirty);
            let evicted = found.into_iter().map(|it| it.evicted).filter(|it| !it.is_empty());
            assert_eq!(Vec::from_iter(evicted), expected);
        }
    }

    #[test]
    fn a_slow_log_is_written_back_at_most_twice_a_second() {
        let ends = [(64, 0), (128, 499), (192, 500), (256, 999), (320, 1_000), (336, 9_000)];
        let found = write_backs(ends.map(|(kib, time)| (kib << 10, time)), true);
        let dirty = Vec::from_iter(found.into_iter().map(|it| it.dirty));
        assert_eq!(dirty, [0..192 << 10, 192 << 10..320 << 10]);
    }
}
