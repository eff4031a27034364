//! Benchmarks that compare Corelane with Apache Kafka and with a minimal server.
//!
//! Uses `loadgen` for clients, schedules and histograms, `uring` for a low-overhead client, and
//! `harness` for processes and Kafka's jars. The broker under test is a separate process.
#![allow(
    clippy::disallowed_methods,
    reason = "a measurement reads clocks and files, starts threads and processes, and waits"
)]

pub mod appends;
mod background;
pub mod bare;
mod callgrind;
mod cluster;
pub mod disk;
pub mod footprint;
mod frames;
pub mod holds;
mod load;
mod machine;
mod prebuilt;
mod servers;
mod statistics;
mod step;
pub mod suite;
mod sustained;
mod tools;
pub mod volume;
mod warmup;
mod work;

pub use admin_client::Topic;
pub use client::Client;
pub use frames::BatchShape;
pub use load::{Load, Outcome, Pace, Plan, RequestSource, Transfer};
pub use loadgen::{Latencies, Schedule};
pub use sustained::Figures;
pub use work::{Fetch, FetchFrom, FetchShape, OffsetUnit, Produce};
