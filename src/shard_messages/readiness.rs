//! What the results of a Fetch count towards its `min_bytes`.

use std::ops::AddAssign;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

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

    /// The number of bytes.
    #[inline]
    pub fn get(self) -> u32 {
        self.0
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

/// The bytes that all owners have found for one waiting Fetch. Clones share the sum, so no shard
/// needs a message until it reaches `min_bytes`.
///
/// It never falls, and includes an owner twice if that is asked twice. So it only tells when the
/// request is worth reading again, and the results of that read decide.
#[derive(Clone, Debug)]
pub struct Tally(Arc<(AtomicU64, u32)>);

impl Tally {
    /// `None` if any record completes the request.
    #[inline]
    pub fn for_minimum(bytes_min: u32) -> Option<Self> {
        (bytes_min > 1).then(|| Self::new(bytes_min))
    }

    #[inline(never)]
    fn new(bytes_min: u32) -> Self {
        Self(Arc::new((AtomicU64::new(0), bytes_min)))
    }

    /// The request's minimum.
    pub fn bytes_min(&self) -> u32 {
        self.0.1
    }

    /// An owner has found this much more.
    pub fn add(&self, bytes: u64) {
        self.0.0.fetch_add(bytes, Relaxed);
    }

    /// Whether it satisfies the minimum.
    pub fn is_reached(&self) -> bool {
        self.0.0.load(Relaxed) >= self.bytes_min().into()
    }

    /// Starts a new sum if this one satisfies the minimum, and returns whether it did. The caller
    /// must then send the new one to every owner that has records.
    pub fn restart_if_reached(&mut self) -> bool {
        let is_reached = self.is_reached();
        if is_reached {
            *self = Self::new(self.bytes_min());
        }
        is_reached
    }
}
