//! Reads a cluster's nodes, partitions, groups, transactions, offsets, configs and records over the
//! Kafka protocol, for the console, `check` and the commands.
//!
//! [`Survey`] collects the input of the health model. A function that takes a connection queries
//! one broker. [`Collector`] queries all of them in the background.
//!
//! Depends on: `client`, `client_stats`, `cluster_state`, `config`, `protocol`, `records`.
//! Deliberately absent: any request that changes the cluster.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "these threads wait on sockets, and no core takes their locks"
)]

mod browse;
mod clients;
mod collector;
mod configs;
mod groups;
mod logs;
mod members;
mod node;
mod positions;
mod quorum;
mod recent_spikes;
mod round;
mod search;
mod survey;
mod topic_use;
mod traffic;
mod transactions;

pub use browse::browse;
pub use clients::clients;
pub use collector::Collector;
pub use configs::{broker_configs, topic_configs};
pub use groups::{describe_group, describe_groups, list_groups};
pub use logs::{log_offsets, tiers};
pub use node::{MIN_ISR, NodeState, is_full, log_dir, log_dirs, node_configs, release};
pub use quorum::Quorum;
pub use recent_spikes::RecentSpikes;
pub use round::{Endpoint, Target, usage_snapshot};
pub use search::Searches;
pub use survey::{
    BROKERS_AT_ONCE, Scope, Survey, ongoing, read_topic_configs, registered_brokers, replication,
};
pub use topic_use::topic_clients;
pub use transactions::{describe_transaction, list_transactions};
