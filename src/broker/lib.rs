//! A data shard as a machine: its connections, its routing, and the Produce and Fetch APIs.
//!
//! The replicas are in `broker_core` and the other components in `broker_services`. `broker_apis`
//! adds the remaining APIs. Nothing here waits, and the quorum shard makes the controller's
//! decisions.

#![allow(
    missing_docs,
    missing_debug_implementations,
    reason = "public only for the other crates of the broker"
)]

mod background;
pub mod handlers;
pub mod producer_ids;
mod reporter;
mod router;
mod scheduler;
mod shard;
mod topic_traffic;

pub use broker_core::setup::{LogDirectorySetup, Setup};
pub use shard::Shard;
