//! The part of a broker that runs on one core (a data shard): it serves client connections, handles
//! Produce and Fetch, and routes I/O events to the other components.
//!
//! The replicas are in `broker_replicas` and the other components in `broker_services`.
//! `broker_apis` adds the remaining APIs. Deliberately absent: I/O, and the controller, which runs
//! in `quorum`.

#![allow(
    missing_docs,
    missing_debug_implementations,
    reason = "public only for the other crates of the broker"
)]

mod background;
mod busy_time;
pub mod handlers;
mod reporter;
mod router;
mod scheduler;
mod shard;
mod shard_mover;
mod topic_traffic;

pub use broker_replicas::budgets::Resources;
pub use broker_replicas::setup::{LogDirectorySetup, Setup};
pub use broker_replicas::shared_state::SharedState;
pub use shard::Shard;
