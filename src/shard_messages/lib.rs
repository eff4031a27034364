//! The messages between the shards of one node, and the table of partition owners.
//!
//! A request carries the sender's token and gets exactly one final reply; a notification gets none.
//! A message holds its lane slot only until it is received. The [`Placement`] is published with the
//! metadata image.
//!
//! Depends on: `metadata`, `protocol`, and the components whose types the messages carry.
//! Deliberately absent: the handling of the messages, which is in `broker_shard` and `quorum`.

mod connections;
mod health;
mod listener;
mod message;
mod partition;
mod parts;
mod placement;
mod preferred_shards;
mod quorum;
mod readiness;
mod receiver;
mod registration;
mod remote_log;
mod replica_sets;
mod session;
mod shard_loads;
mod shard_move;
mod share;
pub mod typed;

pub use connections::ConnectionNotice;
pub use health::{Confirmation, DirectoryWaits, HealthCheck, ShardHealth};
pub use listener::ListenerSetup;
pub use message::{
    CheckpointReport, ClosedLogs, CoordinatorRequest, DiskSpace, FoundFuture, FoundLog,
    GroupSpares, LogDirectory, LogPosition, Message, Progress, Published, Reply, Request,
};
pub use metadata::Endpoint;
pub use partition::*;
pub use parts::Parts;
pub use placement::{PartitionKey, Placement, ShardMove};
pub use quorum::{LogQuery, LogReports, ProducerIdBlock, QuorumReply, QuorumRequest};
pub use readiness::{Readiness, Tally};
pub use receiver::ReplyReceiver;
pub use registration::Registration;
pub use remote_log::TieringNotice;
pub use replica_sets::ReplicaSets;
pub use session::{SentOffsets, SessionFetch, SessionPartition, SessionReport, SessionSlot};
pub use shard_move::{BusyReport, MoveNotice};
pub use share::{
    AcknowledgeFailure, ShareAction, ShareDemand, ShareMember, ShareRecords, ShareReply,
};
