//! What the shards of one node say to each other.
//!
//! A shard asks another with a request, which names itself by the asker's token, and gets exactly
//! one reply, at any later time; a notification gets none. A message holds its lane slot only until
//! it is received. Which shard owns a partition stands in the [`Placement`], which is published
//! with the metadata image.
//!
//! Depends on: `base`, `shards/api`, `metadata`, and `protocol` for the requests that are passed
//! on whole. Deliberately absent: what is done with a message.

mod connections;
mod listener;
mod message;
mod partition;
mod placement;
mod quorum;
mod session;
mod shard_loads;
mod share;
pub mod typed;

pub use connections::ConnectionNotice;
pub use listener::ListenerSetup;
pub use message::{
    CheckpointReport, CoordinatorRequest, DiskSpace, FoundFuture, FoundLog, LogDirectory,
    LogPosition, Message, Progress, Published, Reply, Request,
};
pub use metadata::Endpoint;
pub use partition::*;
pub use placement::{PartitionKey, Placement};
pub use quorum::{ProducerIdBlock, QuorumReply, QuorumRequest};
pub use session::{SentOffsets, SessionFetch, SessionPartition, SessionReport, SessionSlot};
pub use share::{
    AcknowledgeFailure, ShareAction, ShareDemand, ShareMember, ShareRecords, ShareReply,
};
