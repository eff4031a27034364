//! The broker as a member of its cluster: lifecycle, listeners, metadata and outgoing connections.

mod acceptor;
mod assignments;
mod deletions;
mod dynamic_config;
mod inter_broker;
mod lifecycle;
mod listeners;
mod outbox;
mod publisher;

pub(crate) use acceptor::Acceptor;
pub(crate) use assignments::DirectoryAssignments;
pub(crate) use deletions::DeletionTracker;
pub(crate) use dynamic_config::DynamicConfig;
pub(crate) use inter_broker::{Channel, Completion, InterBrokerClient, RequestId};
pub(crate) use lifecycle::Lifecycle;
pub(crate) use outbox::{BATCH_ITEMS_MAX, Destination, Item, Outbox, Route};
#[cfg(test)]
pub(crate) use outbox::{LOCAL_REQUESTS_MAX, REQUEST_TIMEOUT};
pub(crate) use publisher::{AssignedReplica, MetadataPublisher, ReplicaChange, is_registered};
