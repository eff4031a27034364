//! The broker as a member of its cluster: lifecycle, listeners, metadata and outgoing connections.

mod acceptor;
mod assignments;
mod deletions;
mod dynamic_config;
mod lifecycle;
mod listeners;
mod outbox;
mod produce;
mod publisher;
mod shard_balancer;

pub use acceptor::Acceptor;
pub use assignments::DirectoryAssignments;
pub use deletions::DeletionTracker;
pub use dynamic_config::DynamicConfig;
pub use lifecycle::Lifecycle;
#[cfg(test)]
pub(crate) use outbox::LOCAL_REQUESTS_MAX;
pub(crate) use outbox::REQUEST_TIMEOUT;
pub use outbox::{BATCH_ITEMS_MAX, Destination, Item, Outbox, Route};
pub(crate) use produce::Append;
pub use publisher::{AssignedReplica, MetadataPublisher, PlannedChange, ReplicaChange};
pub use shard_balancer::{Movable, ShardBalancer};
