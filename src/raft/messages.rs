//! Raft requests and responses, independent of wire versions.

use std::sync::Arc;

use base::{LeaderEpoch, NodeId, Offset};
use bytes::Bytes;

use crate::election::ReplicaKey;
use crate::log::EpochOffset;
use crate::snapshot::SnapshotId;
use crate::voters::{Voter, VoterEndpoint};

/// The destination of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Peer {
    /// A node id; see [`crate::Raft::endpoints_of`].
    Node(NodeId),
    /// An index into `controller.quorum.bootstrap.servers`.
    Bootstrap(usize),
    /// A voter at its new address; see [`crate::Raft::new_endpoints_of`].
    NewAddress(NodeId),
}

/// A correlation id. Raft assigns it to outbound requests, and the caller to inbound ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(pub u64);

/// A Raft request.
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    /// The sender's cluster id, if the request carries one.
    pub cluster_id: Option<Arc<str>>,
    /// The API-specific fields.
    pub body: RequestBody,
}

/// The fields of each Raft API.
#[derive(Clone, Debug, PartialEq)]
pub enum RequestBody {
    /// Vote.
    Vote(VoteRequest),
    /// Announces a new leader.
    BeginQuorumEpoch {
        /// The epoch.
        epoch: LeaderEpoch,
        /// The leader.
        leader: NodeId,
        /// The leader's endpoints; empty in version 0.
        endpoints: Vec<VoterEndpoint>,
        /// The intended recipient; `None` in version 0.
        voter: Option<ReplicaKey>,
    },
    /// Announces that the leader has resigned.
    EndQuorumEpoch {
        /// The epoch.
        epoch: LeaderEpoch,
        /// The leader.
        leader: NodeId,
        /// The leader's endpoints; empty in version 0.
        endpoints: Vec<VoterEndpoint>,
        /// The preferred successors, best first.
        successors: Vec<ReplicaKey>,
    },
    /// Fetch.
    Fetch(FetchRequest),
    /// Fetches a chunk of a snapshot.
    FetchSnapshot {
        /// The sender's current epoch.
        epoch: LeaderEpoch,
        /// The sender.
        replica: ReplicaKey,
        /// The snapshot.
        id: SnapshotId,
        /// The chunk's byte position.
        position: i64,
        /// The chunk's maximum size.
        bytes_max: i32,
    },
    /// AddRaftVoter.
    AddVoter {
        /// The replica to add.
        voter: ReplicaKey,
        /// The new voter's endpoints.
        endpoints: Vec<VoterEndpoint>,
        /// Whether the response waits for the commit. Always true in version 0.
        ack_when_committed: bool,
    },
    /// RemoveRaftVoter.
    RemoveVoter {
        /// The voter to remove.
        voter: ReplicaKey,
    },
    /// UpdateRaftVoter.
    UpdateVoter {
        /// The sender's current epoch.
        epoch: LeaderEpoch,
        /// The sender's current endpoints and supported versions.
        voter: Voter,
    },
    /// Queries a replica's `kraft.version` range before it is added as a voter.
    ApiVersions {
        /// The node that must respond.
        voter: NodeId,
    },
    /// Reports that the leader lacks committed records of the sender. The response is a Vote's.
    Conflict {
        /// The sender, which is a voter in its own history.
        voter: NodeId,
    },
}

/// A Vote or PreVote request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoteRequest {
    /// The sender's current epoch. A PreVote does not increment it.
    pub epoch: LeaderEpoch,
    /// The sender.
    pub candidate: ReplicaKey,
    /// The intended recipient; `None` in version 0.
    pub voter: Option<ReplicaKey>,
    /// The end of the candidate's log.
    pub log_end: EpochOffset,
    /// Whether this is a non-binding PreVote (KIP-996).
    pub pre_vote: bool,
}

/// A Fetch request, which also acknowledges that the sender's log is durable up to `log_end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchRequest {
    /// The sender's current epoch.
    pub epoch: LeaderEpoch,
    /// The sender; the id is -1 for an anonymous observer.
    pub replica: ReplicaKey,
    /// The fetch offset and last fetched epoch.
    pub log_end: EpochOffset,
    /// How long the leader may delay an empty response.
    pub max_wait_ms: i32,
    /// The size limit of the response's records, which the first batch may exceed (KIP-1219).
    pub bytes_max: u32,
    /// The sender's high watermark (KIP-1166): `Some(None)` if unknown, `None` in older versions.
    pub high_watermark: Option<Option<Offset>>,
}

/// The responder's view of the current leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderInfo {
    /// The responder's current epoch.
    pub epoch: LeaderEpoch,
    /// The leader of that epoch.
    pub leader: Option<NodeId>,
    /// The leader's endpoints; empty if unknown.
    pub endpoints: Vec<VoterEndpoint>,
}

/// A Raft response.
#[derive(Clone, Debug, PartialEq)]
pub struct Reply {
    /// Present in error responses too.
    pub leader_info: LeaderInfo,
    /// The API-specific fields, or the error code.
    pub body: Result<ReplyBody, Rejection>,
}

/// The fields of a successful response.
#[derive(Clone, Debug, PartialEq)]
pub enum ReplyBody {
    /// Vote.
    Vote {
        /// Whether the vote is granted.
        granted: bool,
    },
    /// BeginQuorumEpoch.
    BeginQuorumEpoch,
    /// EndQuorumEpoch.
    EndQuorumEpoch,
    /// Fetch.
    Fetch {
        /// `None` until the leader has committed a record of its own epoch.
        high_watermark: Option<Offset>,
        /// The first offset of the leader's log.
        log_start: Offset,
        /// Records, a diverging epoch or a snapshot id.
        content: FetchContent,
    },
    /// FetchSnapshot.
    FetchSnapshot {
        /// The snapshot.
        id: SnapshotId,
        /// Its size in bytes.
        size: u64,
        /// The chunk's byte position.
        position: u64,
        /// The chunk.
        content: SnapshotContent,
    },
    /// AddRaftVoter, RemoveRaftVoter or UpdateRaftVoter.
    VotersChanged,
    /// ApiVersions.
    ApiVersions {
        /// The supported `kraft.version` range, if reported.
        kraft_versions: Option<(i16, i16)>,
    },
}

/// The payload of a Fetch response.
#[derive(Clone, Debug, PartialEq)]
pub enum FetchContent {
    /// Outbound only: a log range for the caller to read, up to the request's size limit but at
    /// least one batch. The range may be empty.
    Range {
        /// The first offset.
        from: Offset,
        /// The end offset, exclusive.
        up_to: Offset,
        /// The request's size limit.
        bytes_max: u32,
    },
    /// Inbound only: zero or more batches, of which the last may be partial.
    Records(Bytes),
    /// The leader's largest epoch at or below the last fetched epoch, and its end offset.
    Diverging(EpochOffset),
    /// The fetcher must load this snapshot first.
    Snapshot(SnapshotId),
}

/// The payload of a FetchSnapshot response.
#[derive(Clone, Debug, PartialEq)]
pub enum SnapshotContent {
    /// Outbound only: the maximum number of bytes for the caller to read.
    UpTo(u32),
    /// Inbound only: the chunk.
    Bytes(Bytes),
}

/// Why a request was rejected. The variants are Kafka's error codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rejection {
    /// The request is for another cluster.
    InconsistentClusterId,
    /// The request is malformed, or conflicts with the known leader of its epoch.
    InvalidRequest,
    /// The request's epoch is older than the receiver's.
    FencedLeaderEpoch,
    /// The request's epoch is newer than the receiver's.
    UnknownLeaderEpoch,
    /// The receiver is not the leader.
    NotLeaderOrFollower,
    /// The receiver's node id or directory id is not the intended one.
    InvalidVoterKey,
    /// The receiver is not ready or is overloaded.
    BrokerNotAvailable,
    /// There is no such snapshot.
    SnapshotNotFound,
    /// The position is outside the snapshot.
    PositionOutOfRange,
    /// The voter change cannot start yet, or has timed out. After a timeout it may still commit.
    RequestTimedOut,
    /// The receiver or the current `kraft.version` does not support the request.
    UnsupportedVersion,
    /// The node is already a voter.
    DuplicateVoter,
    /// There is no such voter.
    VoterNotFound,
    /// `kraft.version` cannot be set to the requested level.
    InvalidUpdateVersion,
}
