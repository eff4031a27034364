//! `corelane bench`: open-loop produce and end-to-end latency of any Kafka-protocol cluster.
//!
//! [`Cluster`] prepares a topic, and [`run_step`] loads it at one rate. `bench/` uses both, and
//! shares the schedule, the histograms and [`wire`]. `corelane check` uses [`wire`] too.
//!
//! Depends on `protocol` and `records` for frames, and on `tls`, `sasl` and `login` for secured
//! clusters. It polls with epoll, so that it also runs where io_uring is disabled. It omits groups,
//! idempotence and transactions.
#![allow(
    clippy::disallowed_methods,
    reason = "a benchmark client reads clocks and files, starts threads and waits"
)]

mod chart;
mod cluster;
pub mod command;
mod consumer;
mod latency;
mod link;
mod payload;
mod pool;
mod producer;
mod report;
mod results;
mod schedule;
mod step;
mod transport;
pub mod wire;
mod worker;
mod workload;

pub use cluster::{Cluster, Layout};
pub use latency::Latencies;
pub use results::{Distribution, Interval, Step, number, significant};
pub use schedule::Schedule;
pub use step::run_step;
pub use transport::{ClientSettings, join_address};
pub use workload::{Acks, Partitioner, Rate, Workload};
