//! The replicas of a data shard: their logs and disk scheduling (`logs`), appends, reads and high
//! watermarks (`replicas`), and fetches from leaders and ISR changes (`replication`). It also has
//! the context, the budgets and the inter-broker client that all of the shard's components share.
//!
//! Depends on: `commitlog` for a single log, `replication_rules` for a partition's ISR, and
//! `tiering` for remote reads. Deliberately absent: I/O, client connections and the coordinators.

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
pub mod refused_clients;
pub mod rejections;
pub mod repair;
pub mod replicas;
pub mod replication;
pub mod setup;
pub mod shared_state;
pub mod throttle;
pub mod topics;
