//! A data shard as a machine: connections, partitions, and every API of a broker.
//!
//! Depends on everything that decides, below it. Deliberately absent: whatever waits, and the
//! decisions of the controller, which the quorum shard makes.

mod background;
mod cluster;
mod context;
mod coordinators;
mod files;
#[cfg(test)]
mod fixture;
mod handlers;
mod ignored_configs;
mod log_dirs;
mod logs;
mod mail;
mod producer_ids;
mod refusals;
mod replicas;
mod replication;
mod reporter;
mod router;
mod scheduler;
mod setup;
mod shard;
mod share;
mod throttle;
mod topic_traffic;
mod topics;
mod transactions;

pub use handlers::api_descriptors;
pub use setup::{LogDirectorySetup, Setup};
pub use shard::Shard;
