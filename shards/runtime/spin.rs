//! What an idle core does before it sleeps: it spins, or yields its CPU (decision 0060).

use std::time::Duration;

use base::Instant;

use crate::affinity::CpuPressure;

/// The length of a spin, which is about the cost of waking a sleeping core.
const SPIN: Duration = Duration::from_micros(30);
/// Spinning is disabled once misses exceed hits by this number.
const MISSES_MAX: u32 = 4;
/// A shorter sleep means that a spin would have found work.
const SHORT_SLEEP: Duration = Duration::from_micros(40);
/// The cap on the backoff in `Spinner::short_sleeps_required`.
const SHORT_SLEEPS_MAX: u32 = 64;
/// A yield can last for another thread's time slice, so an earlier timer prevents it.
const YIELD_DURATION_MAX: Duration = Duration::from_millis(5);
/// A thread that yields waits longer for its CPU, which alone could look like saturation. So a
/// sample without yields follows this many saturated ones.
const SATURATED_SAMPLES_MAX: u32 = 15;

/// Tracks whether spins find work, and whether other threads need the CPU.
#[derive(Debug, smart_default::SmartDefault)]
pub(crate) struct Spinner {
    misses: u32,
    short_sleeps: u32,
    /// The consecutive short sleeps that enable spinning again. Doubles each time it is disabled.
    #[default(1)]
    short_sleeps_required: u32,
    is_contended: bool,
    saturated_samples: u32,
    /// False for a backend on which checking for input and sleeping cost more.
    polls_cheaply: bool,
}

impl Spinner {
    pub(crate) fn new(polls_cheaply: bool) -> Self {
        Self { polls_cheaply, ..Self::default() }
    }

    /// On a contended CPU, a spin delays the process whose request it waits for.
    pub(crate) fn record_pressure(&mut self, pressure: CpuPressure) {
        self.is_contended = pressure.is_contended;
        let yields = pressure.is_saturated && self.saturated_samples < SATURATED_SAMPLES_MAX;
        self.saturated_samples = if yields { self.saturated_samples + 1 } else { 0 };
    }

    /// Whether to yield first. Input often arrives meanwhile, which saves a sleep and a wakeup.
    #[inline]
    pub(crate) fn yields(&self, now: Instant, deadline: Instant) -> bool {
        (self.saturated_samples > 0 || self.is_contended && !self.polls_cheaply)
            && deadline > now + YIELD_DURATION_MAX
    }

    /// How long to spin now.
    #[inline]
    pub(crate) fn time(&self) -> Duration {
        let spins = self.polls_cheaply && self.misses < MISSES_MAX && !self.is_contended;
        if spins { SPIN } else { Duration::ZERO }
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
        let mut spinner = Spinner::new(true);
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
    fn a_core_does_not_spin_if_polling_is_costly() {
        assert_eq!(Spinner::new(false).time(), Duration::ZERO);
    }

    #[test]
    fn a_contended_core_does_not_spin() {
        let mut spinner = Spinner::new(true);
        for (is_contended, time) in [(true, Duration::ZERO), (false, SPIN)] {
            spinner.record_pressure(CpuPressure { is_contended, is_saturated: false });
            assert_eq!(spinner.time(), time);
        }
    }

    #[test]
    fn a_core_yields_under_pressure_unless_a_timer_is_near() {
        for (polls_cheaply, is_contended, is_saturated, deadline_ms, expected) in [
            (true, true, false, 6, false),
            (true, true, true, 6, true),
            (true, true, true, 5, false),
            (false, false, false, 6, false),
            (false, true, false, 6, true),
        ] {
            let mut spinner = Spinner::new(polls_cheaply);
            spinner.record_pressure(CpuPressure { is_contended, is_saturated });
            let deadline = Instant::ZERO + Duration::from_millis(deadline_ms);
            assert_eq!(spinner.yields(Instant::ZERO, deadline), expected, "{spinner:?}");
        }
    }

    #[test]
    fn saturation_is_confirmed_by_a_sample_without_yields() {
        let mut spinner = Spinner::new(true);
        let breaks = (1..=40).filter(|_| {
            spinner.record_pressure(CpuPressure { is_contended: true, is_saturated: true });
            !spinner.yields(Instant::ZERO, Instant::FAR_FUTURE)
        });
        assert_eq!(Vec::from_iter(breaks), [16, 32]);
    }

    #[test]
    fn equal_hits_and_misses_keep_spinning_enabled() {
        let mut spinner = Spinner::new(true);
        for _ in 0..100 {
            spinner.record_miss();
            spinner.record_hit();
            assert_eq!(spinner.time(), SPIN);
        }
    }
}
