//! Adaptive busy-polling before a core sleeps.

use std::time::Duration;

use base::Instant;

/// The length of an adaptive spin, which is about the cost of waking a sleeping core.
const SPIN: Duration = Duration::from_micros(30);
/// Spinning is disabled once misses exceed hits by this number.
const MISSES_MAX: u32 = 4;
/// A shorter sleep means that a spin would have found work.
const SHORT_SLEEP: Duration = Duration::from_micros(40);
/// The cap on the backoff in `Spinner::short_sleeps_required`.
const SHORT_SLEEPS_MAX: u32 = 64;

/// Whether an idle core busy-polls before it sleeps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Spin {
    /// Spins for 30 µs, as long as spins keep finding work.
    #[default]
    Adaptive,
    /// Sleeps at once.
    Never,
    /// Spins for this time before every sleep, which trades CPU for latency.
    Always(Duration),
}

/// Tracks whether spins find work.
#[derive(Debug)]
pub(crate) struct Spinner {
    spin: Spin,
    misses: u32,
    short_sleeps: u32,
    /// The consecutive short sleeps that enable spinning again. Doubles each time it is disabled.
    short_sleeps_required: u32,
    is_contended: bool,
}

impl Spinner {
    pub(crate) fn new(spin: Spin) -> Self {
        Self { spin, misses: 0, short_sleeps: 0, short_sleeps_required: 1, is_contended: false }
    }

    /// On a contended CPU, a spin delays the process whose request it waits for.
    pub(crate) fn set_contended(&mut self, is_contended: bool) {
        self.is_contended = is_contended;
    }

    /// How long to spin now.
    #[inline]
    pub(crate) fn time(&self) -> Duration {
        match self.spin {
            Spin::Adaptive if self.misses < MISSES_MAX && !self.is_contended => SPIN,
            Spin::Adaptive | Spin::Never => Duration::ZERO,
            Spin::Always(time) => time,
        }
    }

    pub(crate) fn record_hit(&mut self) {
        self.misses = self.misses.saturating_sub(1);
        if self.misses == 0 {
            self.short_sleeps_required = 1;
        }
    }

    pub(crate) fn record_miss(&mut self) {
        self.misses = self.misses.saturating_add(1);
        if self.misses == MISSES_MAX {
            self.short_sleeps_required = (self.short_sleeps_required * 2).min(SHORT_SLEEPS_MAX);
        }
    }

    /// Records a sleep, and enables spinning again after enough short ones.
    #[inline]
    pub(crate) fn record_sleep(&mut self, from: Instant, to: Instant) {
        let is_short = to < from + SHORT_SLEEP;
        self.short_sleeps = if is_short { self.short_sleeps + 1 } else { 0 };
        if self.misses >= MISSES_MAX && self.short_sleeps >= self.short_sleeps_required {
            (self.misses, self.short_sleeps) = (0, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sleep(spinner: &mut Spinner, micros: u64) {
        spinner.record_sleep(Instant::ZERO, Instant::ZERO + Duration::from_micros(micros));
    }

    #[test]
    fn spinning_stops_after_misses_and_resumes_after_short_sleeps() {
        let mut spinner = Spinner::new(Spin::Adaptive);
        let mut required = 1;
        for _ in 0..10 {
            for _ in 0..MISSES_MAX {
                assert_eq!(spinner.time(), SPIN);
                spinner.record_miss();
            }
            required = (required * 2).min(SHORT_SLEEPS_MAX);
            sleep(&mut spinner, 41);
            for _ in 0..required {
                assert_eq!(spinner.time(), Duration::ZERO);
                sleep(&mut spinner, 39);
            }
        }
        spinner.record_hit();
        assert_eq!((spinner.time(), spinner.short_sleeps_required), (SPIN, 1));
    }

    #[test]
    fn a_contended_core_does_not_spin() {
        let mut spinner = Spinner::new(Spin::Adaptive);
        for (is_contended, time) in [(true, Duration::ZERO), (false, SPIN)] {
            spinner.set_contended(is_contended);
            assert_eq!(spinner.time(), time);
        }
    }

    #[test]
    fn equal_hits_and_misses_keep_spinning_enabled() {
        let mut spinner = Spinner::new(Spin::Adaptive);
        for _ in 0..100 {
            spinner.record_miss();
            spinner.record_hit();
            assert_eq!(spinner.time(), SPIN);
        }
    }
}
