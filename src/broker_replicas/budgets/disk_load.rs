//! The load of one log directory, to which the schedulers of all shards contribute.

use base::{Duration, Instant};

use super::disk_latency::DiskLatency;

const WINDOW: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct DiskLoad {
    pub(crate) latency: DiskLatency,
    window_start: Instant,
    window_bytes: u64,
    previous_rate: u64,
    removal_backlog: u64,
}

impl DiskLoad {
    /// Adds a shard's appends. Returns the bytes per second, which rise before the window ends.
    pub(crate) fn write_rate(&mut self, now: Instant, appended_bytes: u64) -> u64 {
        let rate = |bytes, time: Duration| (bytes as f64 / time.as_secs_f64()) as u64;
        self.window_bytes += appended_bytes;
        if now >= self.window_start + WINDOW {
            self.previous_rate = rate(self.window_bytes, now.since(self.window_start));
            (self.window_start, self.window_bytes) = (now, 0);
        }
        self.previous_rate.max(rate(self.window_bytes, WINDOW))
    }

    /// The most bytes that have awaited removal since there were none.
    pub(crate) fn removal_backlog(&mut self, pending: u64) -> u64 {
        self.removal_backlog = if pending == 0 { 0 } else { self.removal_backlog.max(pending) };
        self.removal_backlog
    }
}
