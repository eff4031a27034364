//! When a round reads next, and how much.
//!
//! Two limits can slow a round: `log.cleaner.io.max.bytes.per.second`, and the [budget] of its log
//! directory, which leaves the disk to producers.
//!
//! A round has one read in flight, and the kernel's readahead is off. Small reads keep the disk's
//! queue short, but on a disk with a high latency they cannot keep up with producers. So the budget
//! also sizes the reads.
//!
//! [budget]: io_api::DiskBudget

use base::{Duration, Instant, SharedRate};
use io_api::DiskAccount;

use super::scan::READ_BYTES;

/// A shorter delay is not worth a timer, and a shorter read has not waited for the disk.
const DELAY_MIN: Duration = Duration::from_millis(1);
/// The largest read is this many times the smallest.
const READ_FACTOR_MAX: u64 = 8;

#[derive(Debug)]
pub(super) struct Pace {
    /// The configured limit, which counts all I/O.
    rate: Option<SharedRate>,
    /// The budget of the log directory, which does not count reads from the page cache.
    disk: DiskAccount,
    /// When both limits admit the next step.
    paid_at: Instant,
    read_factor: u32,
}

impl Pace {
    pub(super) fn new(now: Instant, rate: Option<SharedRate>, disk: Option<DiskAccount>) -> Self {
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

    /// Charges I/O to both limits. Small writes reach the disk together, so there is no minimum.
    pub(super) fn charge(&mut self, now: Instant, bytes: usize) {
        self.paid_at = now + self.record(now, bytes).max(self.disk.charge_part(now, bytes));
    }

    /// Charges a read of the segments, and sizes the next one.
    pub(super) fn on_read(&mut self, now: Instant, started_at: Instant, bytes: usize) {
        let (duration, delay) = (now.since(started_at), self.record(now, bytes));
        if duration < DELAY_MIN {
            self.paid_at = now + delay;
            return;
        }
        // The read's own duration counts towards the delay.
        self.paid_at = now + delay.saturating_sub(duration).max(self.disk.charge(now, bytes));
        let wanted = self.disk.read_bytes().unwrap_or(u64::MAX);
        let factor = wanted.div_ceil(READ_BYTES.default_count() as u64);
        self.read_factor = factor.clamp(1, READ_FACTOR_MAX) as u32;
    }

    /// Returns the time until the bytes are within the configured limit.
    fn record(&self, now: Instant, bytes: usize) -> Duration {
        self.rate.as_ref().map(|rate| rate.record(now, bytes)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use base::Burst;
    use io_api::{ClassLimits, DiskBudget, WorkClass};

    use super::*;

    /// A budget with this floor, and with reads of what that amounts to in `target_ms`.
    fn budget(target_ms: u64, floor: Option<u64>) -> DiskBudget {
        let limits =
            floor.map(|floor| ClassLimits { floor, read_bytes: floor * target_ms / 1_000 });
        let budget = DiskBudget::default();
        budget.set(Instant::ZERO, 1.0, |_| limits);
        budget
    }

    fn pace(budget: &DiskBudget) -> Pace {
        Pace::new(Instant::ZERO, None, Some(budget.account(WorkClass::Compaction)))
    }

    /// Reads 100 MB from a disk. Returns the MB/s, and the mean size of a read in KB.
    fn read(latency_ms: u32, bandwidth: f64, limit: Option<u64>) -> (f64, f64) {
        let target_ms = u64::from(latency_ms * 3 / 2).max(5);
        let budget = budget(target_ms, limit.map(|megabytes| megabytes * 1_000_000));
        let (mut pace, mut now) = (pace(&budget), Instant::ZERO);
        let (mut total, mut reads) = (0.0, 0.0);
        while total < 100e6 {
            let (started_at, bytes) =
                (pace.resume_at(now).unwrap_or(now), pace.read_factor() << 17);
            let seconds = f64::from(latency_ms) / 1e3 + f64::from(bytes) / 1e6 / bandwidth;
            now = started_at + Duration::from_secs_f64(seconds);
            pace.on_read(now, started_at, bytes as usize);
            (total, reads) = (total + f64::from(bytes), reads + 1.0);
        }
        (total / 1e6 / now.since(Instant::ZERO).as_secs_f64(), total / 1e3 / reads)
    }

    #[test]
    fn a_cached_read_counts_only_against_the_configured_rate() {
        let (now, rate) = (Instant::ZERO, SharedRate::new(Burst::Saved(Duration::ZERO)));
        rate.set_rate(now, Some(1_000.0));
        for (mut pace, resume_at) in [
            (Pace::new(now, Some(rate), None), Some(now + Duration::from_secs(4))),
            (pace(&budget(5, Some(1_000))), None),
        ] {
            (0..2).for_each(|_| pace.on_read(now, now, 2_000));
            assert_eq!((pace.resume_at(now), pace.read_factor()), (resume_at, 1));
        }
    }

    #[test]
    fn the_running_rounds_share_the_size_of_the_reads() {
        for (rounds, factor) in [(1, 3), (3, 1)] {
            let (now, budget) = (Instant::ZERO, budget(5, Some(60_000_000)));
            let mut paces: Vec<_> = (0..rounds).map(|_| pace(&budget)).collect();
            paces[0].on_read(now + Duration::from_millis(5), now, 1 << 17);
            assert_eq!(paces[0].read_factor(), factor, "{rounds} rounds");
        }
    }

    #[test]
    fn reads_grow_only_as_far_as_the_rate_needs_it() {
        for (latency_ms, bandwidth, limit, rates, sizes) in [
            (15, 125.0, None, 40.0..50.0, 1_000.0..1_050.0),
            (15, 125.0, Some(30), 29.0..30.5, 500.0..1_050.0),
            (15, 125.0, Some(5), 4.9..5.1, 130.0..132.0),
            (1, 125.0, Some(25), 24.0..25.5, 130.0..132.0),
            (1, 125.0, Some(30), 29.0..30.5, 260.0..263.0),
            // No size reaches the limit on this disk, and 1 MiB would occupy it for 50 ms.
            (1, 20.0, Some(25), 17.0..20.0, 130.0..132.0),
            (1, 20.0, None, 19.0..20.0, 1_000.0..1_050.0),
        ] {
            let (rate, size) = read(latency_ms, bandwidth, limit);
            let is_expected = rates.contains(&rate) && sizes.contains(&size);
            assert!(is_expected, "{latency_ms} ms, {limit:?}: {rate} MB/s, {size} KB");
        }
    }
}
