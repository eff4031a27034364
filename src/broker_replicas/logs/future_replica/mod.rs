//! Moves of replicas between log directories (KIP-113, KIP-858).
//!
//! The *source* log is copied to a *future* replica in the target directory, which replaces it once
//! it is complete. Each step is durable before the next one starts. After a crash, this broker or
//! Apache Kafka therefore finds exactly one current log, and it has every acknowledged record.

mod copier;
mod manager;
mod pair;
mod schedule;
mod stage;
#[cfg(test)]
mod tests;

pub(super) use manager::{FutureReplicas, MoveEvent};
