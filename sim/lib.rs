//! Whole nodes on one thread, in a world whose faults follow from a seed.
//!
//! One [`runner`] drives any number of real nodes on a fake clock, disk, network and mesh (crate
//! `fakeworld`). A [`workload`] speaks the real protocol through one client, and checks what it
//! observes. The scripts in [`single`], [`boundaries`] and [`cluster`] take a run through faults,
//! recovery and audits. See `docs/contributing/simulator.md`.
//!
//! Depends on: the machines of a node, `protocol` and `records` for its clients, `fakeworld`.
//! Deliberately absent: real time and I/O, and anything that a client could not see, so that the
//! same workload can judge any broker.

pub mod audit;
pub mod boundaries;
pub mod checkers;
mod client;
pub mod cluster;
pub mod commits;
pub mod coverage;
pub mod fault;
#[cfg(test)]
mod full_disk_tests;
pub mod generations;
pub mod history;
pub mod lie;
pub mod member;
pub mod node;
pub mod operations;
pub mod producers;
pub mod runner;
pub mod scenario;
pub mod single;
pub mod terms;
pub mod workload;
