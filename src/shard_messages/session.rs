//! Incremental fetches between a session's home shard and the owners of its partitions.
//!
//! Each owner keeps a copy of its partitions of the session, the *subscription*. The home shard
//! sends changes, and the owner reports the partitions that a response would have to include. A
//! report consumes nothing, so the home shard may drop it. Replies and updates share one lane, so
//! the latest report of an owner replaces its earlier ones.

use base::{Bookmark, Instant, Offset};

use crate::partition::{FetchMode, FetchPartition, Fetched, ReadCause};

/// Identifies a partition within its session. Each shard returns the other's index to it, so that
/// neither has to hash the id. A wrong index costs only time.
#[derive(Clone, Copy, Debug)]
pub struct SessionSlot {
    /// It is never reused.
    pub id: u64,
    /// Where the home shard has last found the partition.
    pub home_index: u32,
    /// Where the owner has last found it.
    pub owner_index: u32,
}

/// Creates or updates a subscription, and requests a [`SessionReport`].
///
/// Without a request id it gets no reply: the home shard takes the owner to be quiet, and the owner
/// sends an update if it is not.
#[derive(Debug)]
pub struct SessionFetch {
    /// The session id, which is unique on the home shard.
    pub session: i32,
    /// New and changed partitions. `None` removes one.
    pub changes: Vec<(SessionSlot, Option<SessionPartition>)>,
    /// How to read.
    pub mode: FetchMode,
    /// Why the owner reads.
    pub cause: ReadCause,
    /// The request's minimum bytes; 0 if it does not wait.
    pub bytes_min: u32,
    /// Set if that is more than one byte.
    pub tally: Option<crate::Tally>,
    /// Whether the session spans several owners, so that another one may complete the request.
    pub is_shared: bool,
    /// Whether the request stays open after a response. An owner that has reported records then
    /// sends an empty update when it has more.
    pub stays_open: bool,
    /// When the request stops waiting.
    pub until: Instant,
}

/// One partition of a subscription.
#[derive(Clone, Copy, Debug)]
pub struct SessionPartition {
    /// The client's position.
    pub part: FetchPartition,
    /// If a response cannot hold all records, partitions are served in ascending order of rank.
    pub rank: u64,
    /// The offsets that the client has, if any.
    pub known: Option<SentOffsets>,
}

/// The offsets of a partition in a Fetch response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SentOffsets {
    /// The high watermark.
    pub high_watermark: Offset,
    /// The log start offset.
    pub log_start: Offset,
}

/// The current state of a subscription.
#[derive(Debug, Default)]
pub struct SessionReport {
    /// The session id.
    pub session: i32,
    /// The partitions that have records, an error or new offsets, in any order.
    pub partitions: Vec<(SessionSlot, Fetched)>,
    /// Whether later requests may skip this owner. It sends one update when that ends.
    pub is_quiet: bool,
    /// Whether a consumer has nothing to read here beyond the high watermarks of these results. The
    /// owner sends a lazy [`Reply::SessionChanged`](crate::Reply::SessionChanged) when that ends.
    pub is_complete: bool,
}

impl SessionSlot {
    /// A slot whose indexes are not known.
    pub fn new(id: u64) -> Self {
        Self { id, home_index: 0, owner_index: 0 }
    }

    /// The partition among the entries of the session.
    #[inline(always)]
    pub fn on_home(self) -> Bookmark<u64> {
        Bookmark { key: self.id, index: self.home_index }
    }

    /// The partition among the entries of the subscription.
    #[inline(always)]
    pub fn on_owner(self) -> Bookmark<u64> {
        Bookmark { key: self.id, index: self.owner_index }
    }
}

impl Fetched {
    /// `None` with an error.
    #[inline]
    pub fn offsets(&self) -> Option<SentOffsets> {
        let (high_watermark, log_start) = (self.high_watermark, self.log_start_offset);
        (!self.error.is_error()).then_some(SentOffsets { high_watermark, log_start })
    }

    /// Whether an incremental response must include this result for a client that has `known`.
    #[inline]
    pub fn must_be_sent(&self, known: Option<SentOffsets>) -> bool {
        self.bytes > 0 || known.is_none() || known != self.offsets() || self.details.is_some()
    }
}
