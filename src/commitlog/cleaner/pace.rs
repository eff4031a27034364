//! When a round reads next, and how much.
//!
//! A round has one read in flight, and the kernel's readahead is off. Small reads keep the disk's
//! queue short, but on a disk with a high latency they cannot keep up with producers. So the reads
//! grow while the disk, and not a rate limit, holds the round back. Larger reads do not help if
//! the disk lacks bandwidth, so a busy log directory also limits their size.

use std::sync::Arc;

use base::{Burst, Duration, Instant, Locked, SharedRate};

/// A shorter delay is not worth a timer, and a shorter read has not waited for the disk.
const DELAY_MIN: Duration = Duration::from_millis(1);
/// The largest read is this many times the smallest.
const READ_FACTOR_MAX: u32 = 8;

/// The limits on all compactions of one log directory, which keep its disk's queue short. Clones
/// share them.
#[derive(Clone, Debug)]
pub struct DiskPace {
    rate: SharedRate,
    read_bytes: Arc<Locked<Option<f64>>>,
}

impl Default for DiskPace {
    fn default() -> Self {
        Self { rate: SharedRate::new(Burst::Saved(Duration::ZERO)), read_bytes: Arc::default() }
    }
}

impl DiskPace {
    /// Sets the limit in bytes per second, and the total size at which the reads of all rounds
    /// stop growing.
    pub fn set(&self, now: Instant, rate: Option<f64>, read_bytes: Option<f64>) {
        self.rate.set_rate(now, rate);
        self.read_bytes.with(|it| *it = read_bytes);
    }

    /// The limit on bytes, which also counts them.
    pub fn rate(&self) -> &SharedRate {
        &self.rate
    }

    fn is_large_enough(&self, read_bytes: usize) -> bool {
        // The scheduler has one clone, and each running round has another.
        let rounds = (Arc::strong_count(&self.read_bytes) - 1).max(1);
        self.read_bytes.with(|it| it.is_some_and(|enough| (read_bytes * rounds) as f64 >= enough))
    }
}

#[derive(Debug)]
pub(super) struct Pace {
    /// The configured limit, which counts all I/O.
    rate: Option<SharedRate>,
    /// The limits of the log directory, which do not count reads from the page cache.
    disk: DiskPace,
    /// When the I/O so far is within both limits.
    paid_at: Instant,
    read_factor: u32,
}

impl Pace {
    pub(super) fn new(now: Instant, rate: Option<SharedRate>, disk: Option<DiskPace>) -> Self {
        Self { rate, disk: disk.unwrap_or_default(), paid_at: now, read_factor: 1 }
    }

    /// The next read is this many times the smallest.
    pub(super) fn read_factor(&self) -> u32 {
        self.read_factor
    }

    /// When the next step may begin, if that is not at once.
    pub(super) fn resume_at(&self, now: Instant) -> Option<Instant> {
        (self.paid_at > now + DELAY_MIN).then_some(self.paid_at)
    }

    /// Charges I/O to both limits.
    pub(super) fn charge(&mut self, now: Instant, bytes: usize) {
        self.paid_at = now + record(&self.rate, now, bytes).max(self.disk.rate.record(now, bytes));
    }

    /// Charges a read of the segments, and sizes the next one.
    pub(super) fn on_read(&mut self, now: Instant, started_at: Instant, bytes: usize) {
        let (duration, delay) = (now.since(started_at), record(&self.rate, now, bytes));
        if duration < DELAY_MIN {
            self.paid_at = now + delay;
            return;
        }
        // The read's own duration counts towards the delay.
        let wait = delay.max(self.disk.rate.record(now, bytes)).saturating_sub(duration);
        self.paid_at = now + wait;
        if wait > duration || self.disk.is_large_enough(bytes / 2) {
            // A read of half the size would have reached the rate too.
            self.read_factor = (self.read_factor / 2).max(1);
        } else if wait.is_zero() && !self.disk.is_large_enough(bytes) {
            self.read_factor = (self.read_factor * 2).min(READ_FACTOR_MAX);
        }
    }
}

/// Returns the time until the bytes are within the rate.
fn record(rate: &Option<SharedRate>, now: Instant, bytes: usize) -> Duration {
    rate.as_ref().map(|rate| rate.record(now, bytes)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limited(bytes_per_second: Option<f64>) -> SharedRate {
        let rate = SharedRate::new(Burst::Saved(Duration::ZERO));
        rate.set_rate(Instant::ZERO, bytes_per_second);
        rate
    }

    /// Limits that permit reads of what the rate amounts to in `target_ms`.
    fn disk(target_ms: f64, rate: Option<f64>) -> DiskPace {
        let disk = DiskPace::default();
        disk.set(Instant::ZERO, rate, rate.map(|rate| rate * target_ms / 1e3));
        disk
    }

    /// Reads 100 MB from a disk. Returns the MB/s, and the mean size of a read in KB.
    fn read(latency_ms: f64, bandwidth: f64, limit: Option<f64>) -> (f64, f64) {
        let disk = disk((1.5 * latency_ms).max(5.0), limit.map(|megabytes| megabytes * 1e6));
        let (mut pace, mut now) = (Pace::new(Instant::ZERO, None, Some(disk)), Instant::ZERO);
        let (mut total, mut reads) = (0.0, 0.0);
        while total < 100e6 {
            let (started_at, bytes) =
                (pace.resume_at(now).unwrap_or(now), pace.read_factor() << 17);
            let seconds = latency_ms / 1e3 + f64::from(bytes) / 1e6 / bandwidth;
            now = started_at + Duration::from_secs_f64(seconds);
            pace.on_read(now, started_at, bytes as usize);
            (total, reads) = (total + f64::from(bytes), reads + 1.0);
        }
        (total / 1e6 / now.since(Instant::ZERO).as_secs_f64(), total / 1e3 / reads)
    }

    #[test]
    fn a_cached_read_counts_only_against_the_configured_rate() {
        let (now, rate) = (Instant::ZERO, Some(1_000.0));
        for (mut pace, resume_at) in [
            (Pace::new(now, Some(limited(rate)), None), Some(now + Duration::from_secs(2))),
            (Pace::new(now, None, Some(disk(5.0, rate))), None),
        ] {
            pace.on_read(now, now, 2_000);
            assert_eq!((pace.resume_at(now), pace.read_factor()), (resume_at, 1));
        }
    }

    #[test]
    fn the_running_rounds_share_the_size_of_the_reads() {
        for (rounds, factor) in [(1, 2), (3, 1)] {
            let (now, disk) = (Instant::ZERO, DiskPace::default());
            disk.set(now, None, Some(300_000.0));
            let pace = |_| Pace::new(now, None, Some(disk.clone()));
            let mut paces: Vec<_> = (0..rounds).map(pace).collect();
            paces[0].on_read(now + Duration::from_millis(5), now, 1 << 17);
            assert_eq!(paces[0].read_factor(), factor, "{rounds} rounds");
        }
    }

    #[test]
    fn reads_grow_only_as_far_as_the_rate_needs_it() {
        for (latency_ms, bandwidth, limit, rates, sizes) in [
            (15.0, 125.0, None, 40.0..50.0, 1_000.0..1_050.0),
            (15.0, 125.0, Some(30.0), 29.0..30.5, 500.0..1_050.0),
            (15.0, 125.0, Some(5.0), 4.9..5.1, 130.0..132.0),
            (1.0, 125.0, Some(30.0), 29.0..30.5, 130.0..132.0),
            // No size reaches the limit on this disk, and 1 MiB would occupy it for 50 ms.
            (1.0, 20.0, Some(25.0), 17.0..20.0, 130.0..132.0),
            (1.0, 20.0, None, 19.0..20.0, 1_000.0..1_050.0),
        ] {
            let (rate, size) = read(latency_ms, bandwidth, limit);
            let is_expected = rates.contains(&rate) && sizes.contains(&size);
            assert!(is_expected, "{latency_ms} ms, {limit:?}: {rate} MB/s, {size} KB");
        }
    }
}
