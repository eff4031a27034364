//! Requests from a data shard to the quorum shard, and their replies.

use acl::Caller;
use base::{ProducerId, Uuid};
use bytes::Bytes;
use metadata::Endpoint;
use protocol::{
    AlterPartitionRequest, AlterPartitionResponse, CreateTopicsRequest, ErrorCode, RequestFrame,
};

use crate::PartitionKey;

/// A request to the quorum shard. The reply to a write follows its commit.
#[derive(Clone, Debug)]
pub enum QuorumRequest {
    /// The broker of this node is ready to be registered and unfenced.
    BrokerReady {
        /// Its listeners, with the ports that were bound.
        endpoints: Vec<Endpoint>,
        /// The broker epoch of the last clean shutdown, or −1.
        previous_epoch: i64,
        /// The ids of its log directories that are online.
        directories: Vec<Uuid>,
    },
    /// The state of this node's log directories, for the next heartbeat.
    DirectoriesChanged {
        /// Those that have failed.
        failed: Vec<Uuid>,
        /// Those that take no new logs (KIP-1066).
        cordoned: Vec<Uuid>,
        /// Whether the broker must be fenced to hand over the partitions of a full one.
        wants_fence: bool,
    },
    /// Reports the log directories of local replicas (AssignReplicasToDirs, KIP-858).
    AssignDirectories(Vec<(PartitionKey, Uuid)>),
    /// Requests controlled shutdown.
    BrokerStopping,
    /// A request to forward and its sender. Automatic topic creation for a client uses it too.
    Api(RequestFrame, Caller),
    /// Topics that the broker itself needs. The reply is [`QuorumReply::Api`].
    CreateOwnTopics(CreateTopicsRequest),
    /// A block of producer ids for this shard.
    AllocateProducerIds,
    /// ISR changes, in the latest version. The quorum shard sets the broker id and epoch.
    AlterPartition(AlterPartitionRequest),
}

/// A range of producer ids for one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdBlock {
    /// The first of them.
    pub first: ProducerId,
    /// How many.
    pub length: i32,
}

/// The reply to the [`QuorumRequest`] of the same name.
#[derive(Debug)]
pub enum QuorumReply {
    /// The epoch of the registered broker, or why it cannot be registered.
    BrokerReady(Result<i64, String>),
    /// The broker may shut down.
    BrokerStopping,
    /// The next heartbeat reports them.
    DirectoriesChanged,
    /// Whether the controller accepted them. If not, the shard retries.
    AssignDirectories(bool),
    /// The length-prefixed response, or the reason to close the client's connection.
    Api(Result<Bytes, String>),
    /// The block, or the error code.
    AllocateProducerIds(Result<ProducerIdBlock, ErrorCode>),
    /// The controller's response. It may arrive before the image that shows the change.
    AlterPartition(AlterPartitionResponse),
}

/// The content of [`crate::Request::LogReports`].
#[derive(Debug)]
pub struct LogQuery {
    /// The logs, each with the leader epoch in which its partition has no leader.
    pub wanted: Vec<(PartitionKey, base::LeaderEpoch)>,
    /// Whether the clean-shutdown markers had the epoch of the broker's previous registration.
    pub is_clean_restart: bool,
}

/// A data shard's reply to [`crate::Request::LogReports`].
#[derive(Debug)]
pub struct LogReports {
    /// The reports for the controller.
    pub reports: Vec<protocol::replica_logs::LogReport>,
    /// The logs that are loading, on another shard or in another leader epoch.
    pub not_ready: Vec<(PartitionKey, base::LeaderEpoch)>,
}
