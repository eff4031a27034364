//! What a reader asks, and what it gets. Times are milliseconds since 1970.

use std::ops::Range;

/// The default of [`Query::threshold_ms`].
pub const THRESHOLD_MS: u32 = 100;
/// A spike without a measured delay ranks like one with this delay.
pub const UNMEASURED_DELAY_MS: u32 = 1_000;
/// The rules look this far beyond a spike, for the usual load and for a restart.
pub(crate) const CONTEXT_MS: i64 = 60_000;

/// Selects spikes.
#[derive(Clone, Debug)]
pub struct Query {
    /// A spike must overlap this time.
    pub range: Range<i64>,
    /// A shorter delay is no spike.
    pub threshold_ms: u32,
    /// Of more spikes, those with the longest delays are kept.
    pub spikes_max: usize,
}

impl Query {
    /// The part of the recordings that the rules need.
    pub fn evidence_range(&self) -> Range<i64> {
        self.range.start.saturating_sub(CONTEXT_MS).max(0)
            ..self.range.end.saturating_add(CONTEXT_MS)
    }
}

/// The result of a [`Query`].
#[derive(Clone, Debug, Default)]
pub struct Explanation {
    /// Ordered by their start.
    pub spikes: Vec<Spike>,
    /// The spikes beyond [`Query::spikes_max`].
    pub omitted: usize,
    /// Where further spikes or causes may be, ordered by node.
    pub gaps: Vec<Gap>,
}

/// A period in which one cause on one node has delayed clients.
#[derive(Clone, Debug)]
pub struct Spike {
    /// When it began.
    pub start_ms: i64,
    /// When it ended.
    pub end_ms: i64,
    /// The longest delay. None if no node could measure it, as with the retries after an election.
    pub delay_ms: Option<u32>,
    /// The kind of cause.
    pub cause: Cause,
    /// Where the cause is. If that is unknown, the node that saw the delay.
    pub node: i32,
    /// The id of the client that floods, is throttled or reads slowly.
    pub client_id: Option<String>,
    /// The delay and its evidence.
    pub sentence: String,
}

/// Why clients have waited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Cause {
    /// A follower acknowledged late, for none of the other causes.
    SlowFollower,
    /// Replication was slow between one broker and several others.
    SlowNetwork,
    /// A sync, write or read took long.
    SlowDisk,
    /// The process got no CPU.
    PausedNode,
    /// One shard was blocked in a system call or preempted.
    BlockedShard,
    /// One shard was saturated.
    HotShard,
    /// All shards were.
    Overload,
    /// A surge of requests or connections saturated a shard.
    Flood,
    /// A partition moved between shards.
    ShardMove,
    /// A client exceeded its quota.
    Quota,
    /// Partitions or the quorum changed their leader.
    Election,
    /// A broker was shutting down, down or starting.
    Restart,
    /// A broker was copying the records that it needed to join ISRs.
    CatchingUp,
    /// Many partitions were being created or deleted.
    TopicChange,
    /// A client did not read its response.
    SlowClient,
    /// Nothing in the recordings accounts for the delay.
    Unknown,
}

impl Cause {
    /// Its name in all output.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// A node whose recording does not cover the whole range.
#[derive(Clone, Debug)]
pub struct Gap {
    /// Its id.
    pub node: i32,
    /// When its recording begins. None if it gave none, or if the gap is a restart.
    pub complete_since_ms: Option<i64>,
    /// What is missing, and why.
    pub sentence: String,
}
