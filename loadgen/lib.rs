//! `corelane bench`: open-loop produce and end-to-end latency of any Kafka-protocol cluster.
//!
//! [`run_step`] loads a topic at one rate. `bench/` uses it, and shares the schedule and the
//! histograms.
//!
//! Depends on `client` for connections and metadata, and on `protocol` and `records` for requests.
//! It polls with epoll, so that it also runs where io_uring is disabled. It omits groups and
//! transactions.
#![allow(
    clippy::disallowed_methods,
    reason = "a benchmark client reads clocks and files, starts threads and waits"
)]

mod chart;
pub mod command;
mod consumer;
mod idempotence;
mod input;
mod latency;
mod link;
mod payload;
mod pool;
mod producer;
mod report;
mod results;
mod schedule;
mod software;
mod step;
mod worker;
mod workload;

pub use latency::Latencies;
pub use link::request_frame;
pub use payload::json_lines;
pub use results::{Distribution, Interval, Step, number, significant};
pub use schedule::Schedule;
pub use software::{KAFKA_3_9_LEVEL, Software};
pub use step::run_step;
pub use workload::{Acks, Compression, Partitioner, Rate, Workload};
