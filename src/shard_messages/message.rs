//! The messages between shards: requests, replies and published state.

use std::any::Any;
use std::sync::Arc;

use base::{
    LeaderEpoch, LogLevels, Map, NodeId, Offset, PartitionIndex, ShardId, SortedMap, SortedSet,
    Spares, Token, TopicId, TopicPartition,
};
use bytes::Bytes;
use group::{CommitSpares, GroupEnvelope, GroupReply};
use io_api::SocketId;
use metadata::{Image, Topic};
use protocol::ErrorCode;
use telemetry::AppendTimes;

use crate::connections::ConnectionNotice;
use crate::partition::{
    AppendRequest, AppendResult, FetchParams, Fetched, LogSize, Operation, OperationOutput,
    PartitionUpdate, RemotePartition, ReplicaMove,
};
use crate::placement::{PartitionKey, Placement};
use crate::quorum::{LogQuery, LogReports, QuorumReply, QuorumRequest};
use crate::registration::Registration;
use crate::session::{SessionFetch, SessionReport};
use crate::shard_move::MoveNotice;
use crate::share::{ShareAction, ShareMember, ShareReply};

/// A message between two shards of a node.
#[derive(Debug)]
pub enum Message {
    /// A request. It gets exactly one reply unless it is a notification.
    Request {
        /// The sender's token, which the reply repeats. See [`crate::ReplyReceiver`].
        id: Token,
        /// The request.
        body: Request,
    },
    /// The reply to a request.
    Reply {
        /// The token of the request.
        id: Token,
        /// The reply.
        body: Reply,
    },
    /// The newest metadata, for every data shard. It travels in the latest-wins slot.
    Published(Arc<Published>),
    /// From the primary shard: the content and state of the log directories and, until every shard
    /// has started, the metadata by which strays were chosen. It travels in the latest-wins slot.
    Found(Arc<[LogDirectory]>, Option<Arc<Published>>),
    /// To the quorum shard: the names of topics deleted up to this metadata offset can be reused.
    /// It travels in the latest-wins slot.
    Settled(Offset),
    /// To the primary shard: a shard's connection count. It travels in the latest-wins slot.
    Load {
        /// Connections now.
        connections: u32,
    },
}

// Every event and effect is as large as a message, and is moved several times. Above 128 bytes each
// move calls `memcpy`, and the driver adds 16. Box a variant that does not fit.
const _: () = assert!(size_of::<Message>() <= 112);

/// The cluster at one offset of the metadata log, and where its partitions live on this node.
#[derive(Clone, Debug)]
pub struct Published {
    /// The cluster.
    pub image: Arc<Image>,
    /// Decides by the ACLs of `image`.
    pub authorizer: acl::Authorizer,
    /// Which shard owns a partition of this node.
    pub placement: Placement,
    /// The replicas of this node's partitions that are outside the ISR only because of a demotion.
    pub displaced: Arc<SortedSet<(PartitionKey, NodeId)>>,
    /// The finalised level of `kraft.version`, which is not in the image.
    pub kraft_version: i16,
    /// The active controller, or [`NodeId::NONE`].
    pub leader: NodeId,
    /// Its epoch.
    pub leader_epoch: LeaderEpoch,
    /// Whether this node is a voter without a live leader.
    pub is_electing: bool,
    /// The node's log levels.
    pub log_levels: Arc<LogLevels>,
    /// The epoch of this process as a broker; `None` while it is not registered.
    pub broker_epoch: Option<i64>,
    /// The id with which this process registers, and proves its identity to other brokers.
    pub incarnation: base::Uuid,
    /// Whether the broker was fenced because it cannot apply metadata, so that `image` is obsolete.
    pub is_obsolete: bool,
    /// Applies to everything that is deleted because of its age.
    pub expiry: base::ExpiryGuard,
}

impl Published {
    /// The key and the owning shard of a replica on `node`. `topic` is from `image`.
    ///
    /// # Errors
    /// The partition is unknown, or has no replica there.
    #[inline]
    pub fn locate(
        &self,
        node: NodeId,
        topic: &Topic,
        partition: PartitionIndex,
    ) -> Result<(PartitionKey, ShardId), ErrorCode> {
        let found = topic.partition(partition).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        // The owner checks leadership, so that an offline replica reports a storage error.
        if !found.has_replica(node) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        let key = PartitionKey { topic: topic.id, partition };
        Ok((key, self.placement.owner(key).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?))
    }

    /// Whether `image` has the registration of this process, which is broker `node`.
    pub fn is_registered(&self, node: NodeId) -> bool {
        self.broker_epoch.zip(self.image.broker(node)).is_some_and(|(epoch, it)| it.epoch >= epoch)
    }
}

/// The body of a request. [`crate::typed`] pairs the variants with those of [`Reply`].
#[derive(Debug)]
pub enum Request {
    /// A request for the quorum shard.
    Quorum(Box<QuorumRequest>),
    /// Append to partitions.
    Append(AppendRequest),
    /// Read partitions.
    Fetch(FetchParams),
    /// Reads the partitions of a fetch session that have changed.
    Session(SessionFetch),
    /// The sender has closed the fetch session with this id. A notification.
    CloseSession(i32),
    /// A connection of the sender continues this fetch session of the receiver.
    TakeSession {
        /// The session id.
        id: i32,
        /// The epoch of the client's request.
        epoch: i32,
    },
    /// The sender has ended or evicted this fetch session of the receiver. A notification.
    EndSession(i32),
    /// From a share session to the share partitions of the receiver.
    SharePartitions(Box<(ShareMember, ShareAction)>),
    /// Runs one operation on each partition.
    Partitions(Vec<(PartitionKey, Operation)>),
    /// Requests for group coordinators.
    Group(Vec<CoordinatorRequest<GroupEnvelope>>),
    /// Requests for transaction coordinators.
    Transaction(Vec<CoordinatorRequest<txn::Request>>),
    /// Transaction markers for the receiver to send, and results of its own. A notification.
    RelayMarkers(Box<dyn Any + Send>),
    /// Verifications of partitions for the receiver to send, and results of its own. A
    /// notification.
    RelayVerifications(Box<dyn Any + Send>),
    /// Requests for the share coordinators of the receiver.
    ShareState(Vec<CoordinatorRequest<share_state::Request>>),
    /// Requests for share coordinators on any broker, which the receiver's persister delivers. The
    /// reply is [`Reply::ShareState`].
    SharePersister(Vec<share_state::Request>),
    /// The high watermarks of partitions that other brokers lead.
    EndOffsets(Vec<RemotePartition>),
    /// About connections. A notification.
    Connections(ConnectionNotice),
    /// About the balance between the shards. A notification.
    ShardMove(Box<MoveNotice>),
    /// Sizes of all logs of the shard.
    LogSizes,
    /// Reports on the logs of partitions that have no leader in these leader epochs.
    LogReports(Box<LogQuery>),
    /// From the quorum shard: the damaged and unverified logs.
    Damage,
    /// From the quorum shard: the measurements for a health report.
    Health(Box<crate::HealthCheck>),
    /// The traffic of the shard during the last minutes.
    RecentTraffic,
    /// Keep replicas in other log directories.
    MoveReplicas(Arc<[ReplicaMove]>),
    /// The earlier request with the same id has timed out, or its client has gone: reply to it now,
    /// with REQUEST_TIMED_OUT for what is unfinished. A notification.
    Expire,
    /// From the primary shard: a checkpoint interval has passed. A notification. The receiver sends
    /// [`Request::Checkpoints`] if it has replicated partitions or has compacted a log.
    CheckpointDue {
        /// Whether the receiver sends it in any case.
        is_for_all: bool,
    },
    /// To the primary shard: the sender's log positions. Unless the report is final, the reply is
    /// [`Reply::Checkpointed`].
    Checkpoints(CheckpointReport),
    /// To the primary shard: a log directory has failed. A notification.
    DirectoryFailed {
        /// The index of the directory.
        directory: u16,
        /// The error message.
        error: String,
    },
    /// To the primary shard: a write to the log directory with this index did not fit. A
    /// notification.
    NoSpace(u16),
    /// The journal of the log directory with this index has ended a round with entries of the
    /// receiver, or needs the space of its oldest ones. A notification.
    Journal(u16),
    /// To the primary shard: the controller does not let replicas in the full log directory with
    /// this index resign. A notification.
    ResignationUnsupported(u16),
    /// From the primary shard: the controlled shutdown was approved. A notification.
    CloseLogs,
    /// To a home shard: the data that completes its delayed fetches. A notification.
    PartitionUpdates(Vec<PartitionUpdate>),
    /// To an owner: cancel the delayed fetch of this closed connection. A notification.
    CancelDelayedFetch(SocketId),
    /// A batch of a busier shard to validate. A notification.
    Validate(Box<dyn Any + Send>),
    /// To that shard: the validation has ended. A notification.
    Validated,
    /// To itself: remote reads have work for the background components. A notification.
    RemoteRead,
    /// A notification.
    Tiering(Box<crate::TieringNotice>),
}

/// The body of a reply.
#[derive(Debug)]
pub enum Reply {
    /// To [`Request::Quorum`].
    Quorum(Box<QuorumReply>),
    /// To an append.
    Append(AppendResult),
    /// To a read, in its order.
    Fetch(Vec<Fetched>),
    /// To [`Request::Session`]. `None` if the request has expired, or a later one has replaced it.
    Session(Option<SessionReport>),
    /// A notification, without a request id. It uses the lane of replies to keep its order.
    SessionUpdate(SessionReport),
    /// A notification without results: the session with this id must ask the owner again.
    SessionChanged(i32),
    /// To [`Request::TakeSession`]: the session, or the error for the client.
    TakenSession(Result<Box<dyn Any + Send>, ErrorCode>),
    /// To [`Request::SharePartitions`].
    SharePartitions(ShareReply),
    /// The result of each operation, in request order.
    Partitions(Vec<Result<OperationOutput, ErrorCode>>),
    /// The responses of group coordinators, in request order.
    Group(Vec<GroupReply>),
    /// The responses of transaction coordinators, in request order.
    Transaction(Vec<txn::Response>),
    /// The responses of share coordinators, in request order.
    ShareState(Vec<share_state::Response>),
    /// The high watermarks, in request order.
    EndOffsets(Vec<Result<Offset, ErrorCode>>),
    /// Not the final reply.
    Progress(Progress),
    /// The sizes.
    LogSizes(Vec<LogSize>),
    /// The reports.
    LogReports(Box<LogReports>),
    /// The shard's findings, if it has any.
    Damage(Option<Box<protocol::damage::DamageReport>>),
    /// The measurements.
    Health(Box<crate::ShardHealth>),
    /// The samples, oldest first.
    RecentTraffic(Vec<telemetry::TrafficSample>),
    /// The results for the replicas that the replying shard owns, by index in the request.
    MoveReplicas(Vec<(usize, ErrorCode)>),
    /// The checkpoints are written; the offset is that of the request.
    Checkpointed(Offset),
}

/// What the home shard of a client's request learns before the final reply.
#[derive(Debug)]
pub enum Progress {
    /// The request is parked and no longer needs this much of its memory.
    Parked {
        /// What the home shard may return to the memory budget.
        released_bytes: usize,
    },
    /// The stages that an unfinished append has reached.
    Append(AppendTimes),
}

/// A request for the coordinator on one partition of an internal topic.
#[derive(Debug)]
pub struct CoordinatorRequest<T> {
    /// The partition.
    pub key: PartitionKey,
    /// The request.
    pub request: T,
}

/// Vectors for the messages of group coordinators.
#[derive(Debug, Default)]
pub struct GroupSpares {
    /// For [`Request::Group`].
    pub requests: Spares<CoordinatorRequest<GroupEnvelope>>,
    /// For [`Reply::Group`].
    pub replies: Spares<GroupReply>,
    /// For the results of offset commits.
    pub commits: CommitSpares,
}

/// Who may still write to a log directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskSpace {
    /// Everyone.
    #[default]
    Available,
    /// Everyone, but logs do not preallocate.
    Low,
    /// Its replicas leave their ISRs. Meanwhile followers and coordinators use the reserve.
    Full,
    /// What is left of the reserve belongs to the metadata log and the checkpoints.
    Exhausted,
}

impl DiskSpace {
    /// Whether producers are refused.
    pub fn is_full(self) -> bool {
        matches!(self, Self::Full | Self::Exhausted)
    }
}

/// The state of a log directory, and what it held when the node started.
#[derive(Clone, Debug, Default)]
pub struct LogDirectory {
    /// Why it cannot be used, if so.
    pub offline: Option<String>,
    /// Whether it has space.
    pub space: DiskSpace,
    /// The broker epoch in the clean shutdown marker; none after an unclean shutdown.
    pub clean_shutdown: Option<i64>,
    /// Its logs.
    pub logs: Map<TopicPartition, FoundLog>,
    /// What the logs that are unchanged since a clean shutdown have left for this start.
    pub summaries: Arc<SortedMap<TopicPartition, Bytes>>,
    /// Its future logs.
    pub futures: Vec<FoundFuture>,
    /// Whether it has checkpoint files. Without them, its earlier logs are unknown.
    pub has_checkpoints: bool,
    /// The recovery points of logs that a checkpoint lists, and that are missing.
    pub missing: Map<TopicPartition, Offset>,
}

impl LogDirectory {
    /// This directory as it is needed once its logs have been opened.
    pub fn without_logs(&self) -> Self {
        Self {
            offline: self.offline.clone(),
            space: self.space,
            clean_shutdown: self.clean_shutdown,
            logs: Map::default(),
            summaries: Arc::default(),
            futures: Vec::new(),
            has_checkpoints: self.has_checkpoints,
            missing: Map::default(),
        }
    }
}

/// A log found at startup, with its checkpointed offsets (0 without an entry).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FoundLog {
    /// The topic that it belongs to, if that can be read.
    pub topic_id: Option<TopicId>,
    /// Everything below is durable.
    pub recovery_point: Offset,
    /// The first offset that the log still has.
    pub log_start_offset: Offset,
    /// The cleaner checkpoint; none if the log was never compacted.
    pub first_dirty: Option<Offset>,
    /// Offsets below it could be read.
    pub high_watermark: Offset,
    /// Whether it has a copy mark or no topic id. Such a log is used only if no other directory has
    /// the partition or is offline.
    pub is_provisional: bool,
}

/// The future log of an interrupted move between log directories.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundFuture {
    /// Whose log it copies.
    pub partition: TopicPartition,
    /// The name of its directory.
    pub name: String,
    /// Its topic id and checkpointed offsets.
    pub log: FoundLog,
}

/// One shard's part of the checkpoint files.
#[derive(Debug)]
pub struct CheckpointReport {
    /// The logs that were deleted up to this metadata offset are renamed and omitted.
    pub settled: Offset,
    /// Every log of the shard; none if it stops before opening them.
    pub positions: Option<Vec<LogPosition>>,
    /// Whether a truncation or deletion waits for the reply. Otherwise there is none if a disk is
    /// too full.
    pub is_awaited: bool,
    /// Whether it answers [`Request::CheckpointDue`], and so shares a write with the other answers.
    pub is_periodic: bool,
    /// Whether the shard has closed its logs.
    pub is_final: bool,
    /// The result of that.
    pub closed: Option<Box<ClosedLogs>>,
    /// By directory index: how many of the logs found at startup the shard has opened.
    pub opened_logs: Vec<(u16, usize)>,
}

/// How a shard has closed its logs. Directories are given by index.
#[derive(Debug, Default)]
pub struct ClosedLogs {
    /// The directories with a log that was not closed cleanly.
    pub unclean_directories: Vec<u16>,
    /// What the other logs leave for the next start, with their directories.
    pub summaries: Vec<(u16, TopicPartition, Bytes)>,
}

/// A log's entries in the checkpoints of its directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogPosition {
    /// Which log.
    pub registration: Registration,
    /// From [`Registration::next_report`].
    pub report: u64,
    /// In which directory, by index.
    pub directory: u16,
    /// Which partition.
    pub partition: TopicPartition,
    /// Everything below is durable.
    pub recovery_point: Offset,
    /// The first offset that the log still has.
    pub log_start_offset: Offset,
    /// Offsets below it can be read.
    pub high_watermark: Offset,
    /// The cleaner checkpoint; none if the log was never compacted.
    pub first_dirty: Option<Offset>,
}
