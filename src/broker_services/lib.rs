//! The components of a data shard besides its replicas: cluster membership, log directories,
//! coordinators, transactions, share groups and tiered storage.
//!
//! Produce and Fetch requests do not pass through them, so this crate is optimised for size.

#![allow(
    missing_docs,
    missing_debug_implementations,
    reason = "public only for the other crates of the broker"
)]

pub mod cluster;
pub mod coordinators;
mod ignored_configs;
pub mod log_dirs;
pub mod share;
pub mod tiering;
pub mod transactions;
