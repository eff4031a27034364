//! The share coordinator (KIP-932): the state machine of one partition of `__share_group_state`.
//!
//! It stores which records of a share partition are still to be delivered. [`ShareCoordinator`]
//! fences stale leaders, writes snapshots and updates, and finds the prefix of its log that is no
//! longer needed. [`StateApi`] converts its requests to and from the five wire APIs.
//!
//! Depends on `base`, `protocol`, `metadata`, `coordinator` and `telemetry`. Deliberately absent:
//! acquisition and delivery, group membership, routing to the coordinator, and I/O.

mod batches;
mod config;
mod entry;
mod machine;
mod message;
mod record;
mod report;
mod store;
mod sweep;
#[cfg(test)]
mod tests;
mod wire;

pub use batches::StateBatch;
pub use config::Config;
pub use machine::{Prune, ShareCoordinator};
pub use message::{Failure, Operation, Request, Response, ShareKey, State, Write};
pub use report::ReportPosition;
pub use wire::StateApi;

/// The internal topic that holds the state of share partitions.
pub const SHARE_STATE_TOPIC: &str = "__share_group_state";

/// The finalized `share.version`. Level 1 enables share groups, and level 2 dead-letter queues.
pub fn share_version(image: &metadata::Image) -> i16 {
    image.feature_level("share.version")
}
