//! The load of one log directory, to which the schedulers of all shards contribute.

use base::{Duration, Instant};

use super::disk_latency::DiskLatency;
use super::file_work_rate::FileWorkRate;

const WINDOW: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct DiskLoad {
    pub(crate) latency: DiskLatency,
    pub(crate) file_work: FileWorkRate,
    pub(crate) appends: ByteRate,
    /// Those of the appends that are copies for replicas outside the ISR.
    pub(crate) catch_up: ByteRate,
    removal_backlog: u64,
}

/// The bytes per second of about the last second.
#[derive(Debug, Default)]
pub(crate) struct ByteRate {
    window_start: Instant,
    window_bytes: u64,
    previous_rate: u64,
}

impl DiskLoad {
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
