//! Reads ranges into the page cache in whole requests, without keeping appends waiting.

use std::num::NonZeroU64;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use rustix::fs::{Advice, fadvise};

use super::locks::Call;
use super::{OpenFile, Residency};

/// The largest request that cloud volumes commonly count as one operation.
pub const REQUEST_BYTES: u64 = 256 << 10;
/// The kernel silently shortens `POSIX_FADV_WILLNEED` to the device's request size or to its
/// `read_ahead_kb`, whichever is larger. This is the default of the latter.
const ADVICE_BYTES: usize = 128 << 10;
/// A file that was written this recently is likely to be written again.
const ACTIVE_FOR: Duration = Duration::from_secs(10);
const POLL_INTERVAL_MIN: Duration = Duration::from_micros(100);
/// A failed read looks like a slow one when polled, so a blocking read follows after this time.
const POLL_TIMEOUT: Duration = Duration::from_millis(250);

impl OpenFile {
    /// Caches `needed`, and about `window_bytes` from its first missing part on. Waits for the
    /// disk, and returns the number of requested bytes. Errors are left to the read that follows.
    pub fn read_ahead(&self, needed: Range<u64>, window_bytes: u64) -> u64 {
        let is_missing =
            |it: &Range<u64>| self.residency(it.start, it.end - it.start) == Residency::Cold;
        let Some(Range { start, .. }) = requests(needed.clone()).find(is_missing) else { return 0 };
        let end = (start - start % REQUEST_BYTES + window_bytes).max(needed.end);
        let end = end.next_multiple_of(REQUEST_BYTES).min(self.length().unwrap_or(0));
        self.start_reading(start..end);
        requests(start..end)
            .all(|it| self.read(&mut BytesMut::with_capacity(1), it.end - 1, 1).is_ok());
        end.saturating_sub(start)
    }

    pub(super) fn start_reading(&self, range: Range<u64>) {
        let _held = self.locks.hold(Call::BufferedRead);
        for request in requests(range) {
            // The later calls find nothing to do unless the first was shortened.
            for start in request.clone().step_by(ADVICE_BYTES) {
                let length = NonZeroU64::new(request.end - start);
                // A failure affects only latency.
                let _ = fadvise(&*self.file, start, length, Advice::WillNeed);
            }
        }
    }

    /// A blocking read on XFS holds the inode lock until the disk responds. For a file that takes
    /// appends, this starts the read and polls for it. `None` leaves the range to a blocking read.
    pub(super) fn read_beside_appends(
        &self,
        buffer: &mut BytesMut,
        position: u64,
        length: usize,
    ) -> Option<usize> {
        let written_at = NonZeroU64::new(self.written_at.load(Relaxed))?.get();
        let idle = Duration::from_nanos(self.used_at().saturating_sub(written_at));
        if !self.locks.is_xfs() || idle > ACTIVE_FOR {
            return None;
        }
        let started = Instant::now();
        self.start_reading(position..position.saturating_add(length as u64));
        while started.elapsed() < POLL_TIMEOUT {
            match self.try_read(buffer, position, length) {
                Ok(count) => return (count > 0).then_some(count),
                Err(_) => std::thread::sleep(POLL_INTERVAL_MIN.max(started.elapsed() / 4)),
            }
        }
        None
    }
}

/// Splits a range at the multiples of [`REQUEST_BYTES`].
fn requests(Range { mut start, end }: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    std::iter::from_fn(move || {
        let next = (start - start % REQUEST_BYTES).saturating_add(REQUEST_BYTES).min(end);
        (start < end).then(|| std::mem::replace(&mut start, next)..next)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::locks::{FileLocks, XFS};

    /// More than the kernel reads for one call on common devices.
    const LENGTH: u64 = 40 << 20;

    fn cold_file() -> OpenFile {
        // The default temporary directory may be a tmpfs, whose pages cannot be evicted.
        let program = std::env::current_exe().unwrap();
        let directory = tempfile::tempdir_in(program.parent().unwrap()).unwrap();
        let file = OpenFile::open(&directory.path().join("f"), true, &Default::default()).unwrap();
        file.truncate(LENGTH).unwrap();
        file.disable_readahead();
        file
    }

    #[test]
    fn readahead_covers_its_whole_window_from_the_first_missing_request() {
        let file = cold_file();
        // Without `cachestat`, the probes themselves would fill the holes of this file.
        if file.page_counts(0, 1).is_err() {
            return;
        }
        assert_eq!(file.read_ahead(10..20, REQUEST_BYTES), REQUEST_BYTES - 10);
        assert_eq!(file.read_ahead(10..20, LENGTH), 0);
        assert_eq!(file.read_ahead(10..REQUEST_BYTES + 1, LENGTH), LENGTH - REQUEST_BYTES);
        assert_eq!(file.residency(0, LENGTH), Residency::Resident);
    }

    #[test]
    fn only_a_file_on_xfs_with_recent_appends_is_polled() {
        let mut file = cold_file();
        file.touch_written(1);
        for (file_system, idle_seconds, expected) in
            [(XFS, 9, Some(5)), (XFS, 11, None), (0, 9, None)]
        {
            file.locks = FileLocks::new(Some(file_system));
            file.touch(idle_seconds * 1_000_000_000);
            assert_eq!(file.read_beside_appends(&mut BytesMut::with_capacity(5), 0, 5), expected);
        }
    }
}
