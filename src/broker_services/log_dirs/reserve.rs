//! Watches the free space of one log directory and manages its reserve (decision 0008).
//!
//! The reserve is a threshold: below it, the directory takes no more records. Another process can
//! still use that space, so some more is held in preallocated files, which are removed one at a
//! time when nothing else is left.
//!
//! | State | Begins when | Who still writes |
//! |---|---|---|
//! | `Available` | twice the reserve is free, and the hold has ended | everyone |
//! | `Low` | instead of that, with less than 4 GiB beyond the reserve | everyone |
//! | `Full` | less than the reserve is free, or a write fails | in-sync followers, coordinators |
//! | `Exhausted` | at most one of the files is left | the metadata log, checkpoints |

use std::path::PathBuf;

use base::{Duration, Instant};
use broker_replicas::files::ReserveStep;
use commitlog::MeasuredSpace;
use io_api::{FileEffect, FileOutcome, FileRef, Space};
use shard_messages::DiskSpace;

/// The default reserve is a hundredth of the file system, up to this.
const DEFAULT_RESERVE_BYTES_MAX: u64 = 1 << 30;
/// Set-aside files may occupy this fraction of the reserve. They then take no space from records,
/// so a full disk need not cost the last copy of a few batches.
const SHELTER_DIVISOR: u64 = 16;
/// The number of preallocated files, and the limit on their total size.
const FILES: u8 = 4;
const FILES_BYTES_MAX: u64 = 64 << 20;
/// The free space beyond the reserve that preallocation, or a second of writes, could use up.
const LOW_HEADROOM_BYTES: u64 = 4 << 30;
/// The interval between two measurements is long while space is available, otherwise short.
const SLOW_INTERVAL: Duration = Duration::from_secs(1);
const FAST_INTERVAL: Duration = Duration::from_millis(100);
/// The least time that a directory stays full. It doubles whenever the directory fills again within
/// `HOLD_RESET_AFTER`, because a quota or a lack of inodes does not show in the free space.
const HOLD_MIN: Duration = Duration::from_secs(1);
const HOLD_MAX: Duration = Duration::from_secs(30);
const HOLD_RESET_AFTER: Duration = Duration::from_secs(60);
const ALLOCATION_BACKOFF: Duration = Duration::from_secs(60);

/// The space of one log directory. It has at most one file effect in flight.
#[derive(Debug)]
pub(super) struct Reserve {
    path: PathBuf,
    /// `corelane.log.dir.reserve.bytes`, unless it is left to the default.
    configured_bytes: Option<u64>,
    /// While the directory is full: the earliest time at which it may return.
    held_until: Option<Instant>,
    hold: Duration,
    is_low: bool,
    /// The free space above which a full directory returns, as of the last measurement.
    return_bytes: u64,
    measured: Option<MeasuredSpace>,
    set_aside_bytes: u64,
    returned_at: Option<Instant>,
    /// The files that may exist. An earlier process may have left all of them.
    present: u8,
    /// The files that this process has allocated.
    allocated: u8,
    allocate_at: Instant,
    /// When to measure; `None` while an effect is in flight.
    measure_at: Option<Instant>,
}

impl Reserve {
    pub(super) fn new(path: PathBuf, configured_bytes: Option<u64>) -> Self {
        Self {
            path,
            configured_bytes,
            held_until: None,
            hold: HOLD_MIN,
            is_low: false,
            return_bytes: 0,
            measured: None,
            set_aside_bytes: 0,
            returned_at: None,
            present: FILES,
            allocated: 0,
            allocate_at: Instant::ZERO,
            measure_at: Some(Instant::ZERO),
        }
    }

    pub(super) fn state(&self) -> DiskSpace {
        match self.held_until {
            None if self.is_low => DiskSpace::Low,
            None => DiskSpace::Available,
            Some(_) if self.present > 1 => DiskSpace::Full,
            Some(_) => DiskSpace::Exhausted,
        }
    }

    pub(super) fn return_bytes(&self) -> u64 {
        self.return_bytes
    }

    /// The latest measurement, unless it has failed.
    pub(super) fn measured(&self) -> Option<MeasuredSpace> {
        self.measured
    }

    /// Records the size of the directory's set-aside files, for the next measurement.
    pub(super) fn count_set_aside(&mut self, bytes: u64) {
        self.set_aside_bytes = bytes;
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.measure_at
    }

    /// Starts a measurement if one is due.
    pub(super) fn poll(&mut self, now: Instant) -> Option<FileEffect<ReserveStep>> {
        self.measure_at.take_if(|at| *at <= now)?;
        Some(FileEffect::Space { token: ReserveStep::Measure, path: self.path.clone() })
    }

    /// A write to the directory did not fit.
    pub(super) fn on_no_space(&mut self, now: Instant) {
        if self.held_until.is_none() {
            self.measure_at = self.measure_at.map(|_| now);
            self.fill(now);
        }
    }

    /// Returns the next effect. Files are created only with `may_allocate`, because a node that
    /// refuses to start must leave its directories unchanged.
    pub(super) fn on_file(
        &mut self,
        now: Instant,
        (step, outcome): (ReserveStep, FileOutcome),
        may_allocate: bool,
    ) -> Option<FileEffect<ReserveStep>> {
        let mut interval = Duration::ZERO;
        match step {
            ReserveStep::Measure => match outcome.space() {
                // Some file systems report no size. The logs notice a failed disk themselves.
                Ok(Space { total_bytes: 0, .. }) | Err(_) => {
                    self.measured = None;
                    self.return_if(now, true);
                    interval = SLOW_INTERVAL;
                }
                Ok(space) => return self.on_measured(now, space, may_allocate),
            },
            ReserveStep::Allocate if outcome.done().is_ok() => {
                self.allocated += 1;
                self.present = self.present.max(self.allocated);
            }
            ReserveStep::Allocate => self.allocate_at = now + ALLOCATION_BACKOFF,
            // The file system may need a moment to free the blocks.
            ReserveStep::Release => interval = FAST_INTERVAL,
        }
        self.measure_at = Some(now + interval);
        None
    }

    fn on_measured(
        &mut self,
        now: Instant,
        space @ Space { total_bytes, usable_bytes: free }: Space,
        may_allocate: bool,
    ) -> Option<FileEffect<ReserveStep>> {
        let default = (total_bytes / 100).min(DEFAULT_RESERVE_BYTES_MAX);
        let reserve = self.configured_bytes.unwrap_or(default);
        let file_bytes = reserve.min(FILES_BYTES_MAX) / u64::from(FILES);
        let missing_bytes = file_bytes * u64::from(FILES - self.present);
        let sheltered_bytes = reserve / SHELTER_DIVISOR;
        let occupied = self.set_aside_bytes.min(sheltered_bytes);
        self.return_bytes = reserve.saturating_mul(2).saturating_add(missing_bytes) - occupied;
        self.measured = Some(MeasuredSpace {
            space,
            reserve_bytes: reserve,
            return_bytes: self.return_bytes,
            sheltered_bytes,
        });
        let headroom = LOW_HEADROOM_BYTES * if self.is_low { 2 } else { 1 };
        self.is_low = free.saturating_sub(reserve) < headroom;
        if free < (reserve - occupied).max(1) && self.held_until.is_none() {
            self.fill(now);
        }
        if free < file_bytes / 2 && self.present > 0 {
            self.present -= 1;
            self.allocated = self.allocated.min(self.present);
            let (token, path) = (ReserveStep::Release, self.file(self.present));
            return Some(FileEffect::Remove { token, path, files: Vec::new() });
        }
        self.return_if(now, free > self.return_bytes);
        let is_wanted = may_allocate && self.allocated < FILES && self.allocate_at <= now;
        if is_wanted && file_bytes > 0 && free >= reserve.saturating_add(2 * file_bytes) {
            let (token, file) = (ReserveStep::Allocate, FileRef::new(self.file(self.allocated)));
            return Some(FileEffect::Allocate { token, file, position: 0, length: file_bytes });
        }
        let interval =
            if self.state() == DiskSpace::Available { SLOW_INTERVAL } else { FAST_INTERVAL };
        self.measure_at = Some(now + interval);
        None
    }

    fn fill(&mut self, now: Instant) {
        let is_repeated = self.returned_at.is_some_and(|at| now < at + HOLD_RESET_AFTER);
        self.hold = if is_repeated { (2 * self.hold).min(HOLD_MAX) } else { HOLD_MIN };
        self.held_until = Some(now + self.hold);
    }

    fn return_if(&mut self, now: Instant, has_space: bool) {
        if self.held_until.take_if(|until| has_space && *until <= now).is_some() {
            self.returned_at = Some(now);
        }
    }

    /// The name is not `.reserve-0`, which is a partition of the valid topic name `.reserve`.
    fn file(&self, index: u8) -> PathBuf {
        self.path.join(format!(".reserve.{index}"))
    }
}

#[cfg(test)]
mod tests {

    use base::SortedMap;

    use super::*;

    const MB: u64 = 1 << 20;

    /// A file system of 400 MB, so that the default reserve is 4 MB.
    struct Disk {
        reserve: Reserve,
        now: Instant,
        free: u64,
        files: SortedMap<PathBuf, u64>,
    }

    impl Disk {
        fn new(configured_bytes: Option<u64>) -> Self {
            let reserve = Reserve::new("/a".into(), configured_bytes);
            let mut disk =
                Self { reserve, now: Instant::ZERO, free: 100 * MB, files: SortedMap::new() };
            assert_eq!(disk.run(100), DiskSpace::Low);
            disk
        }

        fn run(&mut self, ms: u64) -> DiskSpace {
            let end = self.now + Duration::from_millis(ms);
            while let Some(at) = self.reserve.next_timer().filter(|at| *at <= end) {
                self.now = self.now.max(at);
                let mut next = self.reserve.poll(self.now);
                while let Some(effect) = next {
                    let done = self.execute(effect);
                    next = self.reserve.on_file(self.now, done, true);
                }
            }
            self.now = end;
            self.reserve.state()
        }

        fn execute(&mut self, effect: FileEffect<ReserveStep>) -> (ReserveStep, FileOutcome) {
            match effect {
                FileEffect::Space { token, .. } => {
                    let space = Space { total_bytes: 400 * MB, usable_bytes: self.free };
                    (token, FileOutcome::Space(Ok(space)))
                }
                FileEffect::Allocate { token, file, length, .. } => {
                    self.files.insert(file.path().to_path_buf(), length);
                    self.free -= length;
                    (token, FileOutcome::Done(Ok(())))
                }
                FileEffect::Remove { token, path, .. } => {
                    self.free += self.files.remove(&path).unwrap();
                    (token, FileOutcome::Done(Ok(())))
                }
                other => panic!("{other:?}"),
            }
        }
    }

    #[test]
    fn a_directory_fills_below_the_reserve_and_returns_above_twice_that() {
        use DiskSpace::*;
        let mut disk = Disk::new(None);
        assert_eq!((disk.files.len(), disk.free), (4, 96 * MB));
        for (free, expected) in
            [(4 * MB, Low), (4 * MB - 1, Full), (8 * MB, Full), (8 * MB + 1, Low)]
        {
            disk.free = free;
            assert_eq!((disk.run(2_000), disk.files.len()), (expected, 4), "{free} bytes");
        }
    }

    #[test]
    fn small_set_aside_files_occupy_the_reserve_instead_of_the_space_for_records() {
        for (set_aside, occupied) in [(1_000, 1_000), (MB, MB / 4)] {
            let mut disk = Disk::new(None);
            disk.reserve.count_set_aside(set_aside);
            disk.free = 4 * MB - occupied;
            assert_eq!(disk.run(2_000), DiskSpace::Low);
            disk.free -= 1;
            assert_eq!(disk.run(2_000), DiskSpace::Full);
        }
    }

    #[test]
    fn space_is_low_below_one_threshold_until_it_exceeds_a_higher_one() {
        use DiskSpace::*;
        let mut disk = Disk::new(None);
        for (gigabytes, expected) in [(8, Low), (9, Available), (5, Available), (4, Low)] {
            disk.free = gigabytes << 30;
            assert_eq!(disk.run(2_000), expected, "{gigabytes} GiB");
        }
    }

    #[test]
    fn files_are_released_one_at_a_time_and_restored_before_the_directory_returns() {
        use DiskSpace::*;
        let mut disk = Disk::new(None);
        for (files, expected) in [(3, Full), (2, Full), (1, Exhausted), (0, Exhausted)] {
            disk.free = 0;
            assert_eq!((disk.run(2_000), disk.files.len(), disk.free), (expected, files, MB));
        }
        disk.free = 12 * MB;
        assert_eq!((disk.run(2_000), disk.files.len(), disk.free), (Full, 4, 8 * MB));
        disk.free += 1;
        assert_eq!(disk.run(100), Low);
    }

    #[test]
    fn a_write_error_that_free_space_does_not_explain_holds_longer_each_time() {
        let mut disk = Disk::new(Some(0));
        assert!(disk.files.is_empty());
        for seconds in [1, 2, 4, 8, 16, 30, 30, 0, 1] {
            if seconds == 0 {
                disk.run(60_000);
                continue;
            }
            disk.reserve.on_no_space(disk.now);
            assert_eq!(disk.run(seconds * 1_000 - 1), DiskSpace::Full);
            assert_eq!(disk.run(100), DiskSpace::Low, "after {seconds} s");
        }
    }
}
