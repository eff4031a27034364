//! Reserves disk space ahead of the log end, in proportion to the write rate.

use base::{Duration, Instant};

const AHEAD_BYTES_MAX: u64 = 64 << 20;
/// A log that writes less per second, or whose segment has less room, does not benefit.
const AHEAD_BYTES_MIN: u64 = 1 << 20;
/// Appends wait for each allocation, which may have to read from the disk.
const AHEAD_SECONDS: u64 = 4;
const RATE_WINDOW: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(super) struct Preallocation {
    allocated_to: u64,
    is_refused: bool,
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

    /// Drops the reservation of a log that was idle for `idle_for`. Returns whether it had one.
    pub(super) fn release(&mut self, now: Instant, idle_for: Duration) -> bool {
        now.since(self.window_start) >= idle_for && std::mem::take(&mut self.allocated_to) > 0
    }

    /// There may be a reservation of unknown size, which [`Self::release`] must drop.
    pub(super) fn assume_allocated(&mut self) {
        self.allocated_to = 1;
    }

    pub(super) fn set_refused(&mut self, is_refused: bool) {
        self.is_refused = is_refused;
    }

    /// A new segment tries again, since the disk may have space by now.
    pub(super) fn on_roll(&mut self) {
        (self.allocated_to, self.is_refused) = (0, false);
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
