//! The requests that replication sends: fetches to leaders and ISR changes to the controller.

mod alter_partition;
mod fetch_session;
mod fetcher;
mod follower_logs;
mod log_starts;
mod resignations;
mod wire;

pub(crate) use alter_partition::{AlterPartitionManager, IsrOutcome};
pub(crate) use fetcher::ReplicaFetcher;
pub(crate) use log_starts::LogStartPoller;
pub(crate) use resignations::Resignations;
