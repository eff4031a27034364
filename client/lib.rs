//! The blocking Kafka protocol client of the command line, the benchmarks and the black-box tests.
//!
//! [`Client`] is a connection to one node. It sends any request of crate `protocol`, and has a
//! method for each common operation. [`Cluster`] finds the node that an operation needs.
//! [`requests`] builds common requests for callers that choose the version or pipeline them.
//!
//! Depends on `protocol` and `records` for messages, and on `tls`, `sasl` and `login` for secured
//! listeners. It omits batching, group membership, idempotence, transactions and SASL
//! re-authentication. Only the `await_` methods retry; see [`Error::is_retriable`].
#![allow(clippy::disallowed_methods, reason = "a blocking client reads clocks and waits")]

mod aborted;
mod admin;
mod cluster;
mod command_line;
mod connection;
mod error;
pub mod frame;
mod groups;
mod partitions;
pub mod requests;
#[cfg(test)]
mod tests;
mod transport;

pub use aborted::AbortFilter;
pub use admin::Topic;
pub use cluster::{Cluster, Layout, Partition, connect_broker};
pub use command_line::{parse_address, stop_on_signal};
pub use connection::{Client, InFlight};
pub use error::{Error, ErrorKind, Result, succeeded};
pub use partitions::{Fetched, Record};
pub use requests::ConfigResource;
pub use transport::{ClientSettings, Stream, join_address};
