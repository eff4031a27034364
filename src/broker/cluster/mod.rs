//! The broker as a member of its cluster: lifecycle, listeners, metadata and outgoing connections.

mod acceptor;
mod assignments;
mod deletions;
mod dynamic_config;
mod inter_broker;
mod lifecycle;
mod listeners;
mod publisher;

pub(crate) use acceptor::Acceptor;
pub(crate) use assignments::DirectoryAssignments;
pub(crate) use deletions::DeletionTracker;
pub(crate) use dynamic_config::DynamicConfig;
pub(crate) use inter_broker::{Channel, Completion, InterBrokerClient, RequestId};
pub(crate) use lifecycle::Lifecycle;
pub(crate) use publisher::{AssignedReplica, MetadataPublisher, ReplicaChange};
