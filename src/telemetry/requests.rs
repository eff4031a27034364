//! What a shard's server reports of its connections and requests.

use std::net::SocketAddr;
use std::sync::Arc;

use base::{
    Duration, Instant, NodeId, PartitionIndex, Principal, ShardId, TopicId, TopicPartition,
};
use protocol::{ErrorCode, Str};
use strum::VariantArray;

use crate::Latency;

/// A part of a request's time. The stages of a request add up to its total.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr, VariantArray,
)]
#[strum(serialize_all = "snake_case")]
pub enum Stage {
    /// From the read that completed the request until its admission, and behind the responses to
    /// earlier requests. The time starts after a quota's delay, and after an earlier long poll.
    Queue,
    /// Produce: to the shard that owns the partition, back, and into the socket.
    CrossShard,
    /// Produce: verification, validation, waiting at the dirty-byte cap, and the write.
    Append,
    /// Produce: the sync, if the topic requires one.
    Sync,
    /// Produce with `acks=all`: waiting for the ISR.
    Replication,
    /// Requests that append no batch: from admission into the socket, including a long poll.
    Process,
    /// The time for which the response found the socket full.
    Send,
    /// All of the above.
    Total,
}

impl Stage {
    /// All stages, in the order in which a request passes them.
    pub const ALL: [Self; 8] = *Self::VARIANTS.as_array().expect("it has every variant");

    /// Its name in labels and JSON.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// When the partitions that one shard owns of a Produce request had all reached each point.
/// While the request is parked, the points ahead of it are [`Instant::FAR_FUTURE`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendTimes {
    /// The shard received them.
    pub arrived: Instant,
    /// They were written.
    pub written: Instant,
    /// They met their topics' flush policy.
    pub stored: Instant,
    /// They had their results.
    pub done: Instant,
    /// The topic of the partition that finished last.
    pub topic: TopicId,
    /// That partition.
    pub partition: PartitionIndex,
    /// The shard.
    pub shard: ShardId,
    /// The follower that the partition has waited for, or [`NodeId::NONE`].
    pub follower: NodeId,
}

/// The stages that one request passed, with the time in each.
pub type StageTimes = Vec<(Stage, Duration)>;

/// The listeners of one shard.
#[derive(Clone, Debug, Default)]
pub struct ServerReport {
    /// Every listener.
    pub listeners: Vec<ListenerReport>,
    /// The APIs that have had a request.
    pub apis: Vec<ApiReport>,
    /// The slowest requests of the last minutes, slowest first.
    pub slow_requests: Vec<SlowRequest>,
    /// The shard's part of the memory budget.
    pub memory: MemoryReport,
    /// Requests that are admitted and not yet answered.
    pub requests_in_flight: u64,
    /// The connections that the produce, the fetch and the request quota delay.
    pub throttled_connections: [u64; 3],
}

/// One listener on one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerReport {
    /// Its name.
    pub name: Arc<str>,
    /// Open connections.
    pub connections: u64,
    /// Connections ever opened.
    pub connections_opened: u64,
}

/// The use of a memory budget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryReport {
    /// The budget.
    pub limit_bytes: u64,
    /// Client requests, responses and read-ahead.
    pub used_bytes: u64,
    /// Connections whose next request waits for admission.
    pub waiting_connections: u64,
}

/// The completed requests of one API.
#[derive(Clone, Debug)]
pub struct ApiReport {
    /// Kafka's name. On broker listeners, Fetch is `FetchConsumer` or `FetchFollower`.
    pub name: &'static str,
    /// Their number.
    pub requests: u64,
    /// How often each error code other than `NONE` occurred in their responses.
    pub errors: Vec<(ErrorCode, u64)>,
    /// The stages that have samples, in the order of [`Stage::ALL`].
    pub stages: Vec<(Stage, Arc<Latency>)>,
}

impl ApiReport {
    /// The histogram of one stage, if it has samples.
    pub fn stage(&self, stage: Stage) -> Option<&Latency> {
        self.stages.iter().find(|(it, _)| *it == stage).map(|(_, latency)| &**latency)
    }
}

/// One of the slowest recent requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlowRequest {
    /// As in [`ApiReport::name`].
    pub api: &'static str,
    /// When it completed, in milliseconds since 1970.
    pub completed_ms: i64,
    /// Its whole time, without the wait of a long poll.
    pub total: Duration,
    /// Its stages, without [`Stage::Total`].
    pub stages: StageTimes,
    /// The client id, truncated to 255 bytes. The client chose it.
    pub client_id: Str,
    /// The authenticated identity.
    pub principal: Principal,
    /// The client's address.
    pub address: SocketAddr,
    /// The listener's name.
    pub listener: Arc<str>,
    /// Produce: the partition that finished last.
    pub partition: Option<TopicPartition>,
    /// Produce: the follower that acknowledged that partition last, or never did.
    pub follower: Option<NodeId>,
    /// The first error in the response, or `NONE`.
    pub error: ErrorCode,
}
