//! The load of one log directory, to which the schedulers of all shards contribute.

use std::ops::Range;

use base::{Duration, Instant};

use super::disk_latency::DiskLatency;
use super::file_work_rate::FileWorkRate;

const WINDOW: Duration = Duration::from_secs(1);
/// A shard's report of queued recoveries lasts until its next sample, which may be late.
const REPORT_LASTS: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(crate) struct DiskLoad {
    pub(crate) latency: DiskLatency,
    pub(crate) file_work: FileWorkRate,
    pub(crate) appends: ByteRate,
    /// Those of the appends that are copies for replicas outside the ISR.
    pub(crate) catch_up: ByteRate,
    removal_backlog: u64,
    recoveries_queued: Range<Instant>,
}

/// The bytes per second of about the last second.
#[derive(Debug, Default)]
pub(crate) struct ByteRate {
    window_start: Instant,
    window_bytes: u64,
    previous_rate: u64,
}

impl DiskLoad {
    /// Adds whether a shard has logs that wait to be recovered. Returns for how long any has had.
    pub(crate) fn recoveries_queued_for(
        &mut self,
        now: Instant,
        on_shard: bool,
    ) -> Option<Duration> {
        let queued = &mut self.recoveries_queued;
        if on_shard {
            *queued = if now < queued.end { queued.start } else { now }..now + REPORT_LASTS;
        }
        (now < queued.end).then(|| now.since(queued.start))
    }

    /// The most bytes that have awaited removal since there were none.
    pub(crate) fn removal_backlog(&mut self, pending: u64) -> u64 {
        self.removal_backlog = if pending == 0 { 0 } else { self.removal_backlog.max(pending) };
        self.removal_backlog
    }
}

impl ByteRate {
    /// Adds a shard's bytes. Returns the bytes per second, which rise before the window ends.
    pub(crate) fn add(&mut self, now: Instant, bytes: u64) -> u64 {
        let rate = |bytes, time: Duration| (bytes as f64 / time.as_secs_f64()) as u64;
        self.window_bytes += bytes;
        if now >= self.window_start + WINDOW {
            self.previous_rate = rate(self.window_bytes, now.since(self.window_start));
            (self.window_start, self.window_bytes) = (now, 0);
        }
        self.previous_rate.max(rate(self.window_bytes, WINDOW))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_shards_see_the_queued_recoveries_of_one_until_it_stops_reporting_them() {
        let mut load = DiskLoad::default();
        for (ms, on_shard, expected) in [
            (0, false, None),
            (10, true, Some(0)),
            (110, true, Some(100)),
            (300, false, Some(290)),
            (400, false, None),
            (500, true, Some(0)),
        ] {
            let seen =
                load.recoveries_queued_for(Instant::ZERO + Duration::from_millis(ms), on_shard);
            assert_eq!(seen, expected.map(Duration::from_millis), "{ms} ms");
        }
    }
}
