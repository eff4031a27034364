//! A data shard as a machine: connections, partitions, and every API of a broker.
//!
//! Depends on everything that decides, below it. Deliberately absent: whatever waits, and the
//! decisions of the controller, which the quorum shard makes.

mod check;
mod cluster;
mod context;
mod coordinators;
mod files;
#[cfg(test)]
mod fixture;
mod handlers;
mod log_dirs;
mod mail;
mod owner;
mod partition;
mod producer_ids;
mod replication;
mod rules;
mod scheduler;
mod setup;
mod shard;
mod throttle;
mod topics;
mod watches;

pub use handlers::api_descriptors;
pub use setup::{LogDirectorySetup, Setup};
pub use shard::Shard;
