//! Reads groups, transactions, offsets, configs and records over the Kafka protocol, for the
//! console and the commands.
//!
//! Each function queries one broker. [`Collector`] queries all of them in the background.
//!
//! Depends on: `client`, `cluster_state`, `protocol`, `records`. Deliberately absent: retries, and
//! any request that changes the cluster.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "these threads wait on sockets, and no core takes their locks"
)]

mod browse;
mod collector;
mod configs;
mod groups;
mod logs;
mod members;
mod positions;
mod round;
mod search;
mod transactions;

pub use browse::browse;
pub use collector::Collector;
pub use configs::topic_configs;
pub use groups::{describe_group, describe_groups, list_groups};
pub use logs::{log_offsets, tiers};
pub use round::{Endpoint, Target};
pub use search::Searches;
pub use transactions::{describe_transaction, list_transactions};
