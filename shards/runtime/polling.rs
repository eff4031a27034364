//! Whether an idle core polls instead of sleeping (decision 0092).
//!
//! The kernel favours a thread that wakes over one that never sleeps. So polling on a CPU that
//! another thread wants would add latency, and the core pauses it.

use base::Duration;

/// How often a polling core offers its CPU to the threads that can run nowhere else: the kernel's
/// workers, and a disk thread that the core has just started.
pub(crate) const YIELD_INTERVAL: Duration = Duration::from_micros(50);
/// The longest pause, which is about a minute.
const PAUSE_SAMPLES_MAX: u32 = 256;
/// The first pause of this length is logged.
const PAUSE_SAMPLES_LOGGED: u32 = 32;

/// Pauses polling while the CPU is contended, for twice as long after each attempt.
#[derive(Debug)]
pub(crate) struct Polling {
    is_enabled: bool,
    /// The samples without contention that must pass before polling resumes.
    samples_left: u32,
    /// The length of the last pause. It halves with each sample that polls undisturbed.
    pause_samples: u32,
    has_logged: bool,
}

impl Polling {
    pub(crate) fn new(is_enabled: bool) -> Self {
        Self { is_enabled, samples_left: 0, pause_samples: 0, has_logged: false }
    }

    #[inline]
    pub(crate) fn is_active(&self) -> bool {
        self.is_enabled && self.samples_left == 0
    }

    /// Returns whether a pause begins.
    pub(crate) fn record_sample(&mut self, is_contended: bool) -> bool {
        if !self.is_active() {
            self.samples_left = self.samples_left.saturating_sub(u32::from(!is_contended));
            return false;
        }
        if !is_contended {
            self.pause_samples /= 2;
            return false;
        }
        self.pause_samples = (self.pause_samples * 2).clamp(1, PAUSE_SAMPLES_MAX);
        self.samples_left = self.pause_samples;
        if self.pause_samples == PAUSE_SAMPLES_LOGGED && !self.has_logged {
            self.has_logged = true;
            tracing::warn!(
                thread = std::thread::current().name(),
                "pausing polling while other threads compete for this CPU; give the node CPUs of \
                 its own with corelane.cpu.list"
            );
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Disturbs the polling, and counts the quiet samples until it resumes.
    fn pause(polling: &mut Polling) -> usize {
        assert!(polling.record_sample(true));
        assert!(!polling.record_sample(true), "the pause has begun already");
        std::iter::from_fn(|| (!polling.is_active()).then(|| polling.record_sample(false))).count()
    }

    #[test]
    fn pauses_grow_beside_a_busy_process_and_shrink_without_it() {
        let mut polling = Polling::new(true);
        assert_eq!([(); 10].map(|()| pause(&mut polling)), [1, 2, 4, 8, 16, 32, 64, 128, 256, 256]);
        (0..9).for_each(|_| assert!(!polling.record_sample(false)));
        assert_eq!(pause(&mut polling), 1);
    }

    #[test]
    fn no_sample_enables_polling() {
        let mut polling = Polling::new(false);
        assert!([true, false].iter().all(|it| !polling.record_sample(*it) && !polling.is_active()));
    }
}
