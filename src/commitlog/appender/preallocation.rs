//! Reserves disk space ahead of the log end, in proportion to the write rate.
//!
//! Where nothing is reserved, XFS reserves up to the file's size again and reports that as used.
//! On a disk that has run low, small reservations keep it from doing so.

use base::{Duration, Instant};
use io_api::{Tunable, Tuning};

const AHEAD_BYTES_MAX: u64 = 64 << 20;
/// A log that writes less per second, or whose segment has less room, does not benefit.
const AHEAD_BYTES_MIN: u64 = 1 << 20;
/// Appends wait for each allocation, which may have to read from the disk.
const AHEAD_SECONDS: u64 = 4;
const RATE_WINDOW: Duration = Duration::from_millis(250);
/// XFS reserves little behind a smaller file.
const SMALL_FROM_BYTES: Tunable = Tunable::new("segment with small reservations", 100, 1 << 20);
/// A small reservation is this fraction of its segment, so their sum is below a default reserve.
const SMALL_DIVISOR: u64 = 128;
const SMALL_BYTES_MAX: u64 = 256 << 10;

/// What the file system reserves behind a growing segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Speculation {
    #[default]
    Absent,
    Allowed,
    /// The disk has been low on space. It would soon be again if this ended.
    Prevented,
}

#[derive(Debug, Default)]
pub(super) struct Preallocation {
    allocated_to: u64,
    is_refused: bool,
    /// Whether [`Self::reserve_small`] has taken over the active segment.
    is_trimmed: bool,
    window_start: Instant,
    window_bytes: u64,
    bytes_per_s: u64,
}

impl Preallocation {
    pub(super) fn record_write(&mut self, now: Instant, bytes: u32) {
        self.window_bytes += u64::from(bytes);
        if now >= self.window_start + RATE_WINDOW {
            let elapsed = now.since(self.window_start);
            let elapsed_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX).max(1);
            self.bytes_per_s = self.window_bytes.saturating_mul(1000) / elapsed_ms;
            (self.window_start, self.window_bytes) = (now, 0);
        }
    }

    /// The position to allocate up to before a write that ends at `end`, if any.
    pub(super) fn reserve(&mut self, end: u64, segment_bytes: u32) -> Option<u64> {
        if self.is_refused || end <= self.allocated_to {
            return None;
        }
        let room = u64::from(segment_bytes).saturating_sub(end);
        let ahead = (self.bytes_per_s * AHEAD_SECONDS).min(AHEAD_BYTES_MAX).min(room);
        if self.bytes_per_s.min(room) < AHEAD_BYTES_MIN {
            return None;
        }
        self.allocated_to = end + ahead;
        Some(self.allocated_to)
    }

    /// Like [`Self::reserve`], under [`Speculation::Prevented`]. Also returns whether the file
    /// system may have a reservation of its own, which must be freed first.
    pub(super) fn reserve_small(&mut self, end: u64, tuning: Tuning) -> Option<(u64, bool)> {
        if end <= self.allocated_to.max(SMALL_FROM_BYTES.get(tuning).into()) {
            return None;
        }
        self.allocated_to = end + SMALL_BYTES_MAX.min(end / SMALL_DIVISOR);
        Some((self.allocated_to, !std::mem::replace(&mut self.is_trimmed, true)))
    }

    /// Drops the reservation of a log that was idle for `idle_for`. Returns whether it had one.
    pub(super) fn release(&mut self, now: Instant, idle_for: Duration) -> bool {
        now.since(self.window_start) >= idle_for && std::mem::take(&mut self.allocated_to) > 0
    }

    /// There may be a reservation of unknown size, which [`Self::release`] must drop.
    pub(super) fn assume_allocated(&mut self) {
        self.allocated_to = self.allocated_to.max(1);
    }

    /// The file system reserves space only behind a file that has been written.
    pub(super) fn assume_speculation(&mut self) {
        if self.window_start > Instant::ZERO {
            self.assume_allocated();
        }
    }

    pub(super) fn set_refused(&mut self, is_refused: bool) {
        self.is_refused = is_refused;
        self.is_trimmed &= !is_refused;
    }

    /// A new segment tries again, since the disk may have space by now.
    pub(super) fn on_roll(&mut self) {
        (self.allocated_to, self.is_refused, self.is_trimmed) = (0, false, false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_log_reserves_four_seconds_within_its_segment() {
        for (kib_per_s, segment_mib, expected_mib) in
            [(1_023, 99, None), (1_024, 99, Some(5)), (1_024, 3, Some(3)), (99_999, 99, Some(65))]
        {
            let mut space = Preallocation::default();
            space.record_write(Instant::ZERO + Duration::from_secs(1), kib_per_s << 10);
            assert_eq!(space.reserve(1 << 20, segment_mib << 20), expected_mib.map(|it| it << 20));
        }
    }
}
