//! Time for state machines, which receive it with each step and never read a clock.

pub use std::time::Duration;

/// A config value or request field in milliseconds. Negative values count as zero.
#[inline]
pub fn millis(ms: impl Into<i64>) -> Duration {
    Duration::from_millis(u64::try_from(ms.into()).unwrap_or(0))
}

/// Monotonic time in nanoseconds, from an arbitrary origin in each process.
///
/// It is unrelated to wall-clock time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(u64);

impl Instant {
    /// The earliest instant.
    pub const ZERO: Instant = Instant(0);
    /// An instant that no clock reaches: "never" for a timer.
    pub const FAR_FUTURE: Instant = Instant(u64::MAX);

    /// The instant that lies `nanos` nanoseconds after the start of the clock.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Nanoseconds since the start of the clock.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// The earliest of the timers that are set. Every turn calls this, and unlike
    /// `flatten().min()` it compiles to a few comparisons.
    #[inline]
    pub fn earliest<const N: usize>(timers: [Option<Instant>; N]) -> Option<Instant> {
        let at = timers.iter().fold(u64::MAX, |min, it| it.map_or(min, |it| it.0.min(min)));
        (at != u64::MAX).then_some(Self(at))
    }

    /// The time from `earlier` to `self`, zero when `earlier` is the later one.
    #[inline]
    pub fn since(self, earlier: Instant) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl std::ops::Add<Duration> for Instant {
    type Output = Instant;

    /// Saturates at [`Instant::FAR_FUTURE`].
    #[inline]
    fn add(self, duration: Duration) -> Instant {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Instant(self.0.saturating_add(nanos))
    }
}

/// Both clocks at the start of a step.
///
/// The wall clock can jump, and the simulator skews it. Timers and timeouts use `mono`; retention,
/// LogAppendTime and token expiry use `wall_ms`, which is always the node's own. An
/// [`ExpiryGuard`](crate::ExpiryGuard) postpones deletions while it is in doubt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// Monotonic time.
    pub mono: Instant,
    /// Milliseconds since 1970-01-01 UTC, as record timestamps count them.
    pub wall_ms: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_earliest_timer_ignores_unset_ones() {
        assert_eq!(Instant::earliest([Some(Instant(2)), None, Some(Instant(1))]), Some(Instant(1)));
        assert_eq!(Instant::earliest([None, Some(Instant::FAR_FUTURE)]), None);
    }

    #[test]
    fn adding_saturates_and_since_never_underflows() {
        assert_eq!(Instant::FAR_FUTURE + Duration::from_secs(1), Instant::FAR_FUTURE);
        let (early, late) = (Instant::from_nanos(5), Instant::from_nanos(9));
        assert_eq!(late.since(early), Duration::from_nanos(4));
        assert_eq!(early.since(late), Duration::ZERO);
    }
}
