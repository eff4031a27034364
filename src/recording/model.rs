//! What a recording holds. Times are milliseconds since 1970. All text can come from clients.

use std::net::IpAddr;
use std::sync::Arc;

use base::{Duration, Instant, PartitionIndex};

/// Every request, disk call or throttle time of this length is recorded.
pub const SLOW_MIN: Duration = Duration::from_millis(20);
/// Every turn of this length is recorded, and so is a delay of one.
pub const STALL_MIN: Duration = Duration::from_millis(50);
/// Below those, the longest Produce request, disk call and turn of a second need this length.
pub const SHORT_MS_MIN: u32 = 2;
/// [`SHORT_MS_MIN`] as a duration.
pub const SHORT_MIN: Duration = Duration::from_millis(SHORT_MS_MIN as u64);
const TEXT_BYTES_MAX: usize = 100;

/// A duration as it is recorded.
pub fn whole_ms(time: Duration) -> u32 {
    time.as_millis().try_into().unwrap_or(u32::MAX)
}

/// What one node has recorded in a range of time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recording {
    /// The node's id.
    pub node: i32,
    /// Its number of data shards, which is also the id of its quorum shard.
    pub data_shards: u16,
    /// How far its clock was ahead of the reader's. All times here are corrected by that.
    pub clock_ahead_ms: i64,
    /// It knows nothing before this time, or the reader did not get it before its deadline.
    pub complete_since_ms: i64,
    /// When it was read. The last two seconds can still be missing.
    pub read_ms: i64,
    /// The entries that overlap the range, ordered by their start.
    pub entries: Vec<Entry>,
}

/// The worst of the similar events of about one second.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// When it began.
    pub start_ms: i64,
    /// How long it lasted. It is 0 for a change of state.
    pub duration_ms: u32,
    /// The requests, stalled shards, disk calls or partitions that it stands for.
    pub count: u32,
    /// What happened.
    pub event: Event,
}

impl Entry {
    /// One event for [`crate::Recorder::add`]. Its start is monotonic time until it is archived.
    pub fn new(end: Instant, duration: Duration, event: Event) -> Self {
        let (end_ms, duration_ms) =
            (end.since(Instant::ZERO).as_millis() as i64, whole_ms(duration));
        Self { start_ms: end_ms - i64::from(duration_ms), duration_ms, count: 1, event }
    }

    /// Whether it was recorded only as the longest of its second. Its count is then 1.
    pub fn is_short(&self) -> bool {
        match self.event {
            Event::Request(_) | Event::DiskWait { .. } => self.duration_ms < whole_ms(SLOW_MIN),
            Event::Stall { .. } => self.duration_ms < whole_ms(STALL_MIN),
            _ => false,
        }
    }

    /// When it ended.
    pub fn end_ms(&self) -> i64 {
        self.start_ms.saturating_add(self.duration_ms.into())
    }
}

/// What a node records. Every node sees the changes of the metadata, so their entries repeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A request took long. The duration omits throttle time and deliberate waits.
    Request(Box<Request>),
    /// A shard served nothing for the duration.
    Stall {
        /// The shard with the longest stall.
        shard: u16,
        /// Why.
        kind: StallKind,
    },
    /// A call to a disk took long. One that hangs is recorded every second, with its age.
    DiskWait {
        /// The log directory, or `metadata.log.dir` if that is none of them.
        directory: Arc<str>,
        /// The call.
        operation: DiskOperation,
    },
    /// A quota has delayed a client for the duration.
    Throttle {
        /// Whom.
        client: Client,
        /// Such as `producer_byte_rate`.
        quota: Arc<str>,
    },
    /// The node's load in one second.
    Load(Box<Load>),
    /// Existing partitions have changed their leader.
    LeaderChange {
        /// One of them.
        partition: Partition,
        /// The previous leader, or -1.
        from: i32,
        /// The new leader of that one, or -1 if none of them has one.
        to: i32,
    },
    /// A broker has left or joined ISRs.
    IsrChange {
        /// One of the partitions.
        partition: Partition,
        /// The broker.
        broker: i32,
        /// False if it has left.
        has_joined: bool,
    },
    /// Partitions were created or deleted.
    TopicChange {
        /// The last partition of one of their topics.
        partition: Partition,
        /// False if they were deleted.
        is_created: bool,
    },
    /// The metadata quorum has another leader.
    ControllerChange {
        /// The leader, or -1 during an election.
        leader: i32,
    },
    /// A broker was fenced or unfenced.
    Fencing {
        /// The broker.
        broker: i32,
        /// Its new state.
        is_fenced: bool,
    },
    /// A broker was demoted, or its demotion has ended.
    Demotion {
        /// The broker.
        broker: i32,
        /// The cause and its evidence. None at the end.
        reason: Option<Arc<str>>,
    },
    /// A partition has moved to another shard of the node.
    ShardMove {
        /// The partition.
        partition: Partition,
        /// Its previous shard.
        from: u16,
        /// Its new shard.
        to: u16,
    },
    /// A process of the node has started, before all of its other entries. The previous process had
    /// crashed if it has no [`Event::Stopping`].
    Started,
    /// The node was told to stop.
    Stopping,
}

/// Why a shard has stalled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StallKind {
    /// It woke up late, because the node was paused or got no CPU.
    Paused,
    /// It was off the CPU for most of one turn: paused, preempted, or blocked in a system call.
    /// Every short turn has this kind, because its CPU time is not known precisely enough.
    Blocked,
    /// It computed for most of one turn.
    Busy,
}

/// A call to a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskOperation {
    /// A sync of a file or a directory.
    Sync,
    /// A write or a write-back.
    Write,
    /// A read that missed the page cache.
    Read,
    /// Opening, renaming and the like.
    Other,
}

/// A slow request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// Kafka's name. On broker listeners, Fetch is `FetchConsumer` or `FetchFollower`.
    pub api: Arc<str>,
    /// Who sent it.
    pub client: Client,
    /// Whether that is another node.
    pub is_from_node: bool,
    /// The shard of its connection.
    pub shard: u16,
    /// Where its time went.
    pub stages: Stages,
    /// The first error code of the response, or 0.
    pub error: i16,
    /// Produce: the partition that finished last.
    pub partition: Option<Partition>,
    /// Produce: the shard of that partition.
    pub owner_shard: Option<u16>,
    /// Produce: the follower that it waited for longest.
    pub follower: Option<i32>,
}

/// Milliseconds in each of the stages that `docs/monitoring.md` describes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stages {
    /// Waiting for memory, or for the connection's previous request.
    pub queue: u32,
    /// Produce: to the partition's shard and back.
    pub cross_shard: u32,
    /// Produce: verification, validation, the dirty-byte cap and the write.
    pub append: u32,
    /// Produce: the leader's sync.
    pub sync: u32,
    /// Produce: waiting for the ISR.
    pub replication: u32,
    /// The node's work on any other request.
    pub process: u32,
    /// Waiting for the client to read.
    pub send: u32,
}

/// A client. Each text has at most 100 bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Client {
    /// Its client id.
    pub id: Arc<str>,
    /// Such as `User:alice`.
    pub principal: Arc<str>,
    /// Its IP address.
    pub host: Arc<str>,
}

impl Client {
    /// Truncates the texts.
    pub fn new(id: &str, principal: &str, host: IpAddr) -> Self {
        let cut = |text: &str| text[..text.floor_char_boundary(TEXT_BYTES_MAX)].into();
        Self { id: cut(id), principal: cut(principal), host: host.to_string().into() }
    }
}

/// A partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partition {
    /// The topic's name. It is empty if the reader may not describe the topic, or it is deleted.
    pub topic: Arc<str>,
    /// Its index.
    pub index: i32,
}

impl Partition {
    /// `topic` is none if it is deleted.
    pub fn new(topic: Option<&Arc<str>>, index: PartitionIndex) -> Self {
        Self { topic: topic.cloned().unwrap_or_default(), index: index.0 }
    }
}

/// The load of the data shards. It is recorded in each second with a shard at 50% or more, a slow
/// request, or twice the previous entry's requests, and otherwise every 10 s from 20 requests/s.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// The busiest shard.
    pub shard: u16,
    /// Its busy time.
    pub busy_percent: u8,
    /// The mean of the other shards.
    pub others_busy_percent: u8,
    /// Its busiest partition, and that one's percentage of a core.
    pub hottest: Option<(Partition, u8)>,
    /// The requests of clients, on all shards.
    pub requests_per_second: u32,
    /// New connections, on all shards.
    pub connections_per_second: u32,
    /// Up to three clients with the most requests, in descending order.
    pub clients: Vec<BusyClient>,
}

/// One of a node's busiest clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BusyClient {
    /// Who.
    pub client: Client,
    /// Its most frequent API.
    pub api: Arc<str>,
    /// Its requests.
    pub requests_per_second: u32,
}

/// The recordings of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recordings {
    /// Ordered by node id.
    pub nodes: Vec<Recording>,
    /// The nodes that gave none, ordered by id.
    pub missing: Vec<(i32, Missing)>,
}

/// Why a node gave no recording.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Missing {
    /// It runs Kafka, or a release without a recorder.
    Unsupported,
    /// The reader lacks the permission.
    Denied,
    /// It was unreachable or silent, with this error.
    Unreachable(String),
}
