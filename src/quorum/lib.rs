//! The quorum shard: a node's replica of the metadata log, its controller, and its broker's channel
//! to the active controller.
//!
//! [`Quorum`] routes events between the components. [`mod@format`] plans the files that a node
//! needs before its first start, and [`OfflineLog`] reads a metadata log without running a node.
//!
//! Depends on: `raft`, `controller` and `metadata` for the rules, `commitlog` for the files and
//! `network` for connections. Deliberately absent: broker listeners and partition data, which are
//! in `broker_shard` and `broker_replicas`.

mod active;
mod channel;
mod clock;
mod envelope;
mod exit_detector;
pub mod format;
mod handlers;
mod health;
mod listeners;
mod metadata_log;
mod params;
mod publisher;
mod raft_driver;
mod report;
mod request;
mod shard;
mod tls_reloader;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use metadata_log::replay::{InvalidMetadata, OfflineLog, OfflineRead, OfflineReadError};
pub use metadata_log::store::CONFLICT_FILE;
pub use params::QuorumParams;
pub use raft::snapshot::SnapshotId;
pub use shard::Quorum;
