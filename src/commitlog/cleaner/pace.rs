//! When a round reads next, and how much.
//!
//! A round has one read in flight, and the kernel's readahead is off. Small reads keep the disk's
//! queue short, but on a disk with a high latency they cannot keep up with producers. So the reads
//! grow while the disk, and not a rate limit, holds the round back.

use base::{Duration, Instant, SharedRate};

/// A shorter delay is not worth a timer, and a shorter read has not waited for the disk.
const DELAY_MIN: Duration = Duration::from_millis(1);
/// The largest read is this many times the smallest.
const READ_FACTOR_MAX: u32 = 8;

#[derive(Debug)]
pub(super) struct Pace {
    /// The configured limit, which counts all I/O.
    rate: Option<SharedRate>,
    /// The limit of the log directory, which does not count reads from the page cache.
    disk_rate: Option<SharedRate>,
    /// When the I/O so far is within both limits.
    paid_at: Instant,
    read_factor: u32,
}

impl Pace {
    pub(super) fn new(
        now: Instant,
        rate: Option<SharedRate>,
        disk_rate: Option<SharedRate>,
    ) -> Self {
        Self { rate, disk_rate, paid_at: now, read_factor: 1 }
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
        self.paid_at =
            now + record(&self.rate, now, bytes).max(record(&self.disk_rate, now, bytes));
    }

    /// Charges a read of the segments, and sizes the next one.
    pub(super) fn on_read(&mut self, now: Instant, started_at: Instant, bytes: usize) {
        let (duration, delay) = (now.since(started_at), record(&self.rate, now, bytes));
        if duration < DELAY_MIN {
            self.paid_at = now + delay;
            return;
        }
        // The read's own duration counts towards the delay.
        let wait = delay.max(record(&self.disk_rate, now, bytes)).saturating_sub(duration);
        self.paid_at = now + wait;
        if wait > duration {
            // A read of half the size would have reached the rate too.
            self.read_factor = (self.read_factor / 2).max(1);
        } else if wait.is_zero() {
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
    use base::Burst;

    use super::*;

    fn limited(bytes_per_second: Option<f64>) -> SharedRate {
        let rate = SharedRate::new(Burst::Saved(Duration::ZERO));
        rate.set_rate(Instant::ZERO, bytes_per_second);
        rate
    }

    /// Reads 100 MB from a disk with 125 MB/s. Returns the MB/s, and the mean size of a read in KB.
    fn read(latency_ms: f64, limit: Option<f64>) -> (f64, f64) {
        let rate = limited(limit.map(|megabytes| megabytes * 1e6));
        let (mut pace, mut now) = (Pace::new(Instant::ZERO, None, Some(rate)), Instant::ZERO);
        let (mut total, mut reads) = (0.0, 0.0);
        while total < 100e6 {
            let (started_at, bytes) =
                (pace.resume_at(now).unwrap_or(now), pace.read_factor() << 17);
            now = started_at + Duration::from_secs_f64(latency_ms / 1e3 + f64::from(bytes) / 125e6);
            pace.on_read(now, started_at, bytes as usize);
            (total, reads) = (total + f64::from(bytes), reads + 1.0);
        }
        (total / 1e6 / now.since(Instant::ZERO).as_secs_f64(), total / 1e3 / reads)
    }

    #[test]
    fn a_cached_read_counts_only_against_the_configured_rate() {
        let (now, rate) = (Instant::ZERO, || Some(limited(Some(1_000.0))));
        for (mut pace, resume_at) in [
            (Pace::new(now, rate(), None), Some(now + Duration::from_secs(2))),
            (Pace::new(now, None, rate()), None),
        ] {
            pace.on_read(now, now, 2_000);
            assert_eq!((pace.resume_at(now), pace.read_factor()), (resume_at, 1));
        }
    }

    #[test]
    fn reads_grow_only_as_far_as_the_rate_needs_it() {
        for (latency_ms, limit, rates, sizes) in [
            (15.0, None, 40.0..50.0, 1_000.0..1_050.0),
            (15.0, Some(30.0), 29.0..30.5, 500.0..1_050.0),
            (15.0, Some(5.0), 4.9..5.1, 130.0..132.0),
            (1.0, Some(30.0), 29.0..30.5, 130.0..132.0),
        ] {
            let (rate, size) = read(latency_ms, limit);
            let is_expected = rates.contains(&rate) && sizes.contains(&size);
            assert!(is_expected, "{latency_ms} ms, {limit:?}: {rate} MB/s, {size} KB");
        }
    }
}
