//! The state of a Fetch within a session (`docs/contributing/fetch.md`). It is apart from `apis`,
//! because the caches reuse it.

use base::{Duration, Instant, ShardId};
use broker_codecs::ListedResults;
use shard_messages::{FetchMode, Fetched, ReadCause, SessionSlot, Tally};

/// A Fetch within a session.
#[derive(Debug, Default)]
pub(super) struct IncrementalFetch {
    pub(super) session: i32,
    pub(super) mode: FetchMode,
    pub(super) wait: Wait,
    pub(super) tally: Option<Tally>,
    /// The cause for an owner to which a partition has moved. Until the first response of a stream,
    /// no owner may have seen the follower's position in it.
    pub(super) cause: ReadCause,
    /// Partitions without a route.
    pub(super) rejected: Vec<(SessionSlot, Fetched)>,
    /// The latest report of each owner, unless it is empty.
    pub(super) reports: Vec<(ShardId, Vec<(SessionSlot, Fetched)>)>,
    pub(super) owners: Owners,
    pub(super) delivery: Delivery,
}

/// How the results reach the client.
#[derive(Debug, Default)]
pub(super) enum Delivery {
    /// One response has the partitions that have changed.
    #[default]
    Incremental,
    /// The client knows of no session. This is its response if all partitions are idle.
    Implicit(Box<ListedResults>),
    /// A follower gets responses until its next request.
    Streamed(StreamedFetch),
}

/// Where a request stands with an owner. Without a state, the owner's last report is current.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OwnerState {
    /// Its reply is outstanding.
    Awaited,
    /// It has sent an update, and sends no other until it gets a request.
    Updated,
    /// It does not know yet which of its records the stream has sent.
    Outdated,
}

/// The owners that have a state. The others cost a request nothing.
#[derive(Debug, Default)]
pub(super) struct Owners(Vec<(ShardId, OwnerState)>);

/// The further state of a Fetch in a stream.
#[derive(Clone, Copy, Debug)]
pub(super) struct StreamedFetch {
    /// The request's `min_bytes` and `max_wait_ms`, which apply to each response.
    pub(super) bytes_min: u32,
    pub(super) wait: Duration,
    /// How many responses the follower had received when it sent the request.
    pub(super) received: u32,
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

impl Delivery {
    #[inline]
    pub(super) fn stream(&self) -> Option<&StreamedFetch> {
        if let Self::Streamed(stream) = self { Some(stream) } else { None }
    }

    #[inline]
    pub(super) fn is_streamed(&self) -> bool {
        matches!(self, Self::Streamed(_))
    }

    /// Whether the request stays pending after a response.
    #[inline]
    pub(super) fn stays_open(&self) -> bool {
        self.stream().is_some_and(|it| it.stays_open)
    }

    /// Takes the response of an implicit session, whose request then ends.
    #[inline]
    pub(super) fn take_listed(&mut self) -> Option<Box<ListedResults>> {
        if !matches!(self, Self::Implicit(_)) {
            return None;
        }
        if let Self::Implicit(listed) = std::mem::take(self) { Some(listed) } else { None }
    }
}

impl Owners {
    #[inline]
    pub(super) fn get(&self, owner: ShardId) -> Option<OwnerState> {
        self.0.iter().find(|it| it.0 == owner).map(|it| it.1)
    }

    #[inline]
    pub(super) fn any(&self, state: OwnerState) -> bool {
        self.0.iter().any(|it| it.1 == state)
    }

    #[inline]
    pub(super) fn awaited(&self) -> impl Iterator<Item = ShardId> {
        self.0.iter().filter(|it| it.1 == OwnerState::Awaited).map(|it| it.0)
    }

    /// `owners` must be distinct.
    #[inline]
    pub(super) fn set(&mut self, owners: impl IntoIterator<Item = ShardId>, state: OwnerState) {
        let known = self.0.len();
        for owner in owners {
            match self.0[..known].iter_mut().find(|it| it.0 == owner) {
                Some(entry) => entry.1 = state,
                None => self.0.push((owner, state)),
            }
        }
    }

    #[inline]
    pub(super) fn on_report(&mut self, owner: ShardId) {
        if let Some(index) = self.0.iter().position(|it| it.0 == owner) {
            self.0.swap_remove(index);
        }
    }

    pub(super) fn await_updated(&mut self) {
        let updated = self.0.iter_mut().filter(|it| it.1 == OwnerState::Updated);
        updated.for_each(|it| it.1 = OwnerState::Awaited);
    }

    pub(super) fn forget_outdated(&mut self) {
        self.0.retain(|it| it.1 != OwnerState::Outdated);
    }

    #[inline]
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}
