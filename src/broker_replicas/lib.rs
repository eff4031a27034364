//! The replicas of a data shard, their logs and their replication, and the context that all of the
//! shard's components share.
//!
//! Every record passes through this crate, so it is optimised for speed.

#![allow(
    missing_docs,
    missing_debug_implementations,
    reason = "public only for the other crates of the broker"
)]

pub mod budgets;
pub mod context;
pub mod fetch_cache;
mod fetch_memory;
pub mod files;
#[cfg(any(test, feature = "testing"))]
pub mod fixture;
pub mod inter_broker;
pub mod logs;
pub mod mail;
pub mod part_results;
pub mod producer_ids;
pub mod rejections;
pub mod replicas;
pub mod replication;
pub mod setup;
pub mod throttle;
pub mod topics;
