//! The client operations that only the black-box tests and the benchmarks need.
//!
//! [`ClientAdmin`] extends a connection to one node, and [`SessionAdmin`] a client of a cluster.
//!
//! Depends on `client` and `protocol`. It omits everything that a command of the binary uses.
#![allow(clippy::disallowed_methods, reason = "a blocking client reads clocks and waits")]

mod node;
pub mod requests;
mod session;

pub use node::{ClientAdmin, Topic};
pub use session::{Layout, PartitionInfo, SessionAdmin};
