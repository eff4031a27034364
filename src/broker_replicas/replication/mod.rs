//! The requests that replication sends: fetches to leaders and ISR changes to the controller.

mod alter_partition;
mod catch_up;
mod fetch_lane;
mod fetch_session;
mod fetcher;
mod log_starts;
mod postponed;
mod resignations;
mod stale;
mod stream;
mod wire;

pub use alter_partition::{AlterPartitionManager, IsrOutcome};
pub use fetcher::ReplicaFetcher;
pub use log_starts::LogStartPoller;
pub use resignations::Resignations;
pub use wire::{list_offsets_request, listed_offset};
