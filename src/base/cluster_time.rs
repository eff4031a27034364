//! The time that a node uses when its own wall clock may be wrong (decision 0085).

use crate::{Instant, Now};

/// A wall clock that is this far from the cluster's time has been set since the last comparison.
const STEP_MS_MIN: u64 = 2_000;

/// A wall clock that cannot be set: one reading, which advances with the monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AnchoredClock {
    /// Its reading at [`Instant::ZERO`].
    origin_ms: i64,
}

/// What must confirm that something is old enough to be deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ExpiryGuard {
    /// Nothing, because the time is not in doubt.
    #[default]
    Off,
    /// This clock.
    SecondClock(AnchoredClock),
    /// Nothing expires by time.
    Paused,
}

/// The quorum shard's conclusions about the time. The default trusts the node's clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterTime {
    /// Replaces the node's wall clock while that differs from it.
    pub clock: Option<AnchoredClock>,
    /// Applies to everything that is deleted because of its age.
    pub expiry: ExpiryGuard,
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
            Self::SecondClock(clock) => now.wall_ms.min(clock.read_ms(now.mono)),
            Self::Paused => i64::MIN,
        }
    }

    /// The time that has certainly not been passed, if one is known. Count new deadlines from it.
    pub fn latest_ms(self, now: Now) -> Option<i64> {
        match self {
            Self::Off => Some(now.wall_ms),
            Self::SecondClock(clock) => Some(now.wall_ms.max(clock.read_ms(now.mono))),
            Self::Paused => None,
        }
    }
}

impl ClusterTime {
    /// The time of a step, given the node's own clocks.
    #[inline]
    pub fn correct(&self, own: Now) -> Now {
        match self.clock.map(|clock| clock.read_ms(own.mono)) {
            Some(wall_ms) if wall_ms.abs_diff(own.wall_ms) > STEP_MS_MIN => Now { wall_ms, ..own },
            _ => own,
        }
    }
}

#[inline]
fn whole_ms(at: Instant) -> i64 {
    (at.as_nanos() / 1_000_000).cast_signed()
}
