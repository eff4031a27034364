//! Postpones deletions by age while a wall clock may be wrong (decision 0085).

use crate::{Instant, Now};

/// A smaller difference from the node's own clock is an error of measurement.
const STEP_MS_MIN: u64 = 2_000;

/// A wall clock that cannot be set: one reading, which advances with the monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AnchoredClock {
    /// Its reading at [`Instant::ZERO`].
    origin_ms: i64,
}

/// Widens a node's wall clock to the range in which the true time lies. Ages are measured at the
/// start of that range, and dates are taken from its end. The range always includes the node's own
/// clock, so a guard can only postpone a deletion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ExpiryGuard {
    /// Only the node's clock counts.
    #[default]
    Off,
    /// These clocks count too. They are anchored, so they also cover a jump of the node's clock
    /// since its last comparison.
    Between {
        /// Nothing expires before this clock has reached its time.
        earliest: AnchoredClock,
        /// Nothing is dated before this clock.
        latest: AnchoredClock,
    },
    /// Nothing expires by time, because the clock has not been compared yet.
    Paused,
}

impl AnchoredClock {
    /// The clock that reads `now.wall_ms` at `now.mono`.
    #[inline]
    pub fn new(now: Now) -> Self {
        Self { origin_ms: now.wall_ms.saturating_sub(whole_ms(now.mono)) }
    }

    /// Milliseconds since 1970.
    #[inline]
    pub fn read_ms(self, at: Instant) -> i64 {
        self.origin_ms.saturating_add(whole_ms(at))
    }

    /// Negative if it is behind `other`.
    pub fn ms_ahead_of(self, other: Self) -> i64 {
        self.origin_ms.saturating_sub(other.origin_ms)
    }

    /// Whether the two differ by at most `ms`.
    #[inline]
    pub fn is_within(self, ms: u64, other: Self) -> bool {
        self.origin_ms.abs_diff(other.origin_ms) <= ms
    }
}

impl ExpiryGuard {
    /// The time that has certainly been reached. Compare ages and deadlines with it.
    pub fn earliest_ms(self, now: Now) -> i64 {
        match self {
            Self::Off => now.wall_ms,
            Self::Between { earliest, .. } => now.wall_ms.min(second_reading_ms(earliest, now)),
            Self::Paused => i64::MIN,
        }
    }

    /// The date of something whose age will decide its deletion.
    #[inline]
    pub fn date_ms(self, now: Now) -> i64 {
        match self {
            Self::Between { latest, .. } => now.wall_ms.max(second_reading_ms(latest, now)),
            Self::Off | Self::Paused => now.wall_ms,
        }
    }

    /// [`Self::date_ms`] for a date that can wait until the clock has been compared.
    pub fn latest_ms(self, now: Now) -> Option<i64> {
        (self != Self::Paused).then(|| self.date_ms(now))
    }
}

/// The time of `clock`, or the node's own if the two are practically the same.
#[inline]
fn second_reading_ms(clock: AnchoredClock, now: Now) -> i64 {
    let wall_ms = clock.read_ms(now.mono);
    if wall_ms.abs_diff(now.wall_ms) > STEP_MS_MIN { wall_ms } else { now.wall_ms }
}

#[inline]
fn whole_ms(at: Instant) -> i64 {
    (at.as_nanos() / 1_000_000).cast_signed()
}
