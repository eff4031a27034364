//! Measuring: a load generator, the bare ceiling, and the comparison of Corelane with both the
//! ceiling and Apache Kafka.
//!
//! Depends on `loadgen` for clients, schedules and histograms, `uring` for a client that costs
//! little, and `harness` for processes and Kafka's jars. It uses no broker crate: what is measured
//! is the released program in its own process.
#![allow(
    clippy::disallowed_methods,
    reason = "a measurement reads clocks and files, starts threads and processes, and waits"
)]

pub mod bare;
mod beside;
mod callgrind;
mod cluster;
pub mod compare;
pub mod disk;
mod frames;
pub mod holds;
mod load;
mod machine;
mod measure;
mod nominal;
mod plot;
mod quorum;
mod scenario;
mod servers;
pub mod suite;
mod sustained;
mod table;
mod tools;
mod upkeep;
mod warmup;
mod work;

pub use client::{Client, Topic};
pub use frames::BatchShape;
pub use load::{Answer, Load, Outcome, Pace, Plan, Work};
pub use loadgen::{Latencies, Schedule};
pub use servers::Target;
pub use sustained::Figures;
pub use work::{Fetch, FetchFrom, FetchShape, OffsetUnit, Produce};
