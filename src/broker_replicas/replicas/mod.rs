//! The partitions that this shard owns, and the requests that they serve.
//!
//! [`ReplicaManager`] routes requests and log updates between the components of this module. A
//! partition is identified by the token of its log in [`crate::logs::LogSet`].

mod acks;
mod append;
mod append_backlog;
mod blocker;
mod byte_count;
mod census;
mod coordinator_feed;
mod deferred;
mod delegation;
mod diversion;
mod expiry;
mod fetch_purgatory;
mod follower;
mod follower_logs;
mod guards;
mod held_batches;
mod isr;
mod log_reports;
mod lookups;
mod manager;
mod markers;
mod operation_purgatory;
mod operations;
mod partition;
mod partitions;
mod produce_purgatory;
mod producer_limit;
mod read;
mod remote;
mod share_feed;
mod steady_read;
mod subscriptions;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod tier_feed;
mod validation;
mod verifier;
mod vitals;
mod waiters;
mod waiting_batches;
mod weak_writes;

pub use append_backlog::APPENDS_PER_TURN;
pub use coordinator_feed::{CoordinatorLog, LoadRead, PartitionEvent};
pub use follower_logs::{FollowerLogs, StreamedLog, StreamedLogs};
pub use guards::VerificationGuard;
pub use manager::{
    CoordinatorLogs, Mobility, MovingReplica, ReplicaManager, TierLogs, Verifications,
};
pub use remote::{RemoteReads, error_code as remote_error_code};
pub use share_feed::ShareLogs;
pub use tier_feed::{RebuildRequest, TierReplica};
pub use verifier::Verification;

/// Requests that each purgatory holds. The home shards' memory budgets keep the number far lower.
const PARKED_MAX: usize = 1 << 24;
