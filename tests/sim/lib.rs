//! The deterministic simulator: runs complete nodes on one thread, with faults drawn from a seed.
//!
//! One [`runner`] drives any number of real nodes on the simulated driver (`shards/sim_driver`). A
//! [`workload`] speaks the Kafka protocol and checks the responses. The scripts in [`single`],
//! [`boundaries`] and [`cluster`] take a run through faults, recovery and audits. See
//! `docs/contributing/simulator.md`.
//!
//! Depends on `node` for the state machines, and on `protocol` and `records` for its clients. It
//! uses no real time or I/O.

mod audit;
pub mod boundaries;
mod checkers;
mod client;
pub mod cluster;
mod commits;
pub mod compaction;
pub mod coverage;
pub mod excuses;
pub mod fault;
#[cfg(test)]
mod full_disk_tests;
mod generations;
pub mod history;
mod ids;
mod journal;
mod member;
pub mod node;
pub mod openings;
mod operations;
pub mod planted_faults;
mod producers;
pub mod runner;
pub mod scenario;
pub mod scripted;
mod shard_moves;
pub mod single;
pub mod violation;
pub mod workload;
