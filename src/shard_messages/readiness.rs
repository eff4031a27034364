//! What the results of a Fetch count towards its `min_bytes`.

use std::ops::AddAssign;

/// A number of bytes, or [`Self::IMMEDIATE`], which is greater than any number. It is no enum,
/// because a wide Fetch adds and compares one for each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Readiness(u32);

impl Readiness {
    /// Nothing to read.
    pub const NONE: Self = Self(0);
    /// Waiting cannot improve the response. It has an error, a diverging epoch, a redirection,
    /// remote records, the end of a closed segment, or a high watermark that a follower awaits.
    pub const IMMEDIATE: Self = Self(u32::MAX);

    /// A backlog of this size.
    #[inline]
    pub const fn bytes(bytes: u32) -> Self {
        Self(bytes)
    }

    /// The least value above this one.
    #[inline]
    #[must_use]
    pub fn one_more(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// Whether it satisfies this minimum.
    #[inline]
    pub fn reaches(self, bytes_min: u32) -> bool {
        self.0 >= bytes_min
    }
}

impl AddAssign for Readiness {
    #[inline]
    fn add_assign(&mut self, other: Self) {
        self.0 = self.0.saturating_add(other.0);
    }
}
