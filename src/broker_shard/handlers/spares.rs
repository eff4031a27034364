//! The state of pending Produce and Fetch requests, which is reused with its allocations.

use base::{Duration, Instant, ShardId, Spares};
use broker_codecs::{FetchKey, FetchPosition, ListedResults, Produce};
use shard_messages::{AppendPartition, Appended, FetchMode, Fetched, SessionSlot};

use super::gather::Gather;

const SPARE_STATES_MAX: usize = 64;

/// A bounded pool of boxed continuations.
#[derive(Debug)]
pub(super) struct SpareStates<T>(Vec<Box<T>>);

#[derive(Debug, Default)]
pub(super) struct SpareFetches {
    pub(super) positions: Spares<(FetchKey, FetchPosition)>,
    pub(super) results: Spares<(FetchKey, Fetched)>,
    pub(super) states: SpareStates<IncrementalFetch>,
}

/// A Produce request that waits for the owners of its partitions.
#[derive(Debug, Default)]
pub(super) struct PendingProduce {
    /// Without its records.
    pub(super) request: Produce,
    pub(super) appends: Gather<(), AppendPartition, Appended>,
}

/// A Fetch within a session.
#[derive(Debug, Default)]
pub(super) struct IncrementalFetch {
    pub(super) session: i32,
    pub(super) mode: FetchMode,
    pub(super) wait: Wait,
    /// Partitions without a route.
    pub(super) rejected: Vec<(SessionSlot, Fetched)>,
    /// The latest report of each owner, unless it is empty.
    pub(super) reports: Vec<(ShardId, Vec<(SessionSlot, Fetched)>)>,
    /// Owners whose reply is outstanding.
    pub(super) awaited: Vec<ShardId>,
    /// Owners that have sent an update. They send no other until they get a request.
    pub(super) updated: Vec<ShardId>,
    /// In an implicit session: the response as it is if all partitions are idle.
    pub(super) listed: Option<Box<ListedResults>>,
    /// Set if the follower streams.
    pub(super) stream: Option<StreamedFetch>,
    /// Owners that do not know yet which of their records this request has sent.
    pub(super) outdated: Vec<ShardId>,
}

/// The further state of a Fetch in a stream.
#[derive(Clone, Copy, Debug)]
pub(super) struct StreamedFetch {
    /// The request's `min_bytes` and `max_wait_ms`, which apply to each response.
    pub(super) bytes_min: u32,
    pub(super) wait: Duration,
    /// Whether it stays pending after a response.
    pub(super) stays_open: bool,
    /// Whether an owner has changes that no report describes.
    pub(super) has_changes: bool,
    pub(super) pause: Pause,
}

/// Why a stream sends nothing although it has records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pause {
    None,
    /// It collects records until its timer fires.
    Coalescing,
    /// The window has no room before the follower's next request.
    WindowFull,
}

/// How long a Fetch waits for data.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Wait {
    /// 0 once it has stopped waiting.
    pub(super) bytes_min: u32,
    /// When `max_wait_ms` ends.
    pub(super) until: Instant,
}

impl<T> Default for SpareStates<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: Default> SpareStates<T> {
    pub(super) fn take(&mut self) -> Box<T> {
        self.0.pop().unwrap_or_default()
    }

    /// The caller has emptied the state's lists.
    pub(super) fn recycle(&mut self, state: Box<T>) {
        if self.0.len() < SPARE_STATES_MAX {
            self.0.push(state);
        }
    }
}
