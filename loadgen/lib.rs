//! Open-loop load generation for Kafka-protocol clusters.

mod latency;
mod schedule;

pub use latency::Latencies;
pub use schedule::Schedule;
