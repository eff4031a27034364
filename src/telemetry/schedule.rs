//! When a shard reports.

use base::{Duration, Instant};

/// Due at once, and then at each multiple of the interval. The shards of a node share a clock, so
/// their reports describe nearly the same moment.
#[derive(Debug)]
pub struct Schedule {
    interval: Option<Duration>,
    next: Instant,
}

impl Schedule {
    /// Without an interval, nothing is ever due.
    pub fn new(interval: Option<Duration>) -> Self {
        Self { interval, next: Instant::ZERO }
    }

    /// When the next report is due.
    pub fn next_timer(&self, now: Instant) -> Option<Instant> {
        self.interval.map(|_| self.next.max(now))
    }

    /// Returns true once for each due time. Missed times are skipped.
    pub fn take_due(&mut self, now: Instant) -> bool {
        let Some(interval) = self.interval.filter(|_| now >= self.next) else { return false };
        let nanos = u64::try_from(interval.as_nanos()).unwrap_or(u64::MAX).max(1);
        self.next = Instant::from_nanos(now.as_nanos() / nanos * nanos) + interval;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_are_aligned_and_missed_ones_are_skipped() {
        let at = |ms| Instant::ZERO + Duration::from_millis(ms);
        let mut schedule = Schedule::new(Some(Duration::from_secs(1)));
        let due = [300, 999, 1000, 1001, 5700, 5800].map(|ms| schedule.take_due(at(ms)));
        assert_eq!(due, [true, false, true, false, true, false]);
        assert_eq!(schedule.next_timer(at(5800)), Some(at(6000)));
        let mut off = Schedule::new(None);
        assert_eq!((off.take_due(at(1)), off.next_timer(at(1))), (false, None));
    }
}
