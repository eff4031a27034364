//! `corelane bench`: open-loop produce and end-to-end latency of any Kafka-protocol cluster.
//!
//! [`measure_step`] loads the topics at one rate. `bench/` uses it, and shares the schedule and the
//! histograms.
//!
//! Depends on `client` for connections and metadata, and on `protocol` and `records` for requests.
//! It polls with epoll, so that it also runs where io_uring is disabled. It omits share
//! groups, and never aborts a transaction.
#![allow(
    clippy::disallowed_methods,
    reason = "a benchmark client reads clocks and files, starts threads and waits"
)]

mod causes;
mod chart;
mod clock;
pub mod command;
mod comparison;
mod conductor;
mod consumer;
mod cursor;
mod details;
mod doubt;
mod html;
mod idempotence;
mod input;
mod keys;
mod latency;
mod leaders;
mod link;
mod marks;
mod member;
mod merge;
mod omb;
mod output;
mod partitioner;
mod payload;
mod pool;
mod producer;
mod provision;
mod queues;
mod report;
mod results;
mod schedule;
mod search;
mod shared;
mod spread;
mod step;
mod sweep;
mod topic_configs;
mod topics;
mod transaction;
mod verify;
mod worker;
mod workload;

pub use clock::ClockOffset;
pub use details::{Backlog, Details, Pause, Stall, Verification};
pub use latency::{Distribution, Latencies};
pub use link::CLIENT_ID;
pub use marks::Causes;
pub use results::{Interval, Step, number, significant};
pub use schedule::Schedule;
pub use step::measure_step;
pub use workload::{Acks, Compression, GroupProtocol, Keys, Partitioner, Rate, Workload};
