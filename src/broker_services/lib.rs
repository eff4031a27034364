//! The components of a data shard besides its replicas: cluster membership, log directories,
//! coordinators, transactions, share groups and tiered storage.
//!
//! Depends on: `broker_replicas`, to which it connects the state machines of `group`, `txn`,
//! `share_state`, `share_partition` and `tiering`. Deliberately absent: I/O, request handlers, and
//! the order in which the components run, which `broker_shard` fixes.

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
