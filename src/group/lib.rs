//! Groups of every type and committed offsets, as records in `__consumer_offsets`.
//!
//! [`GroupCoordinator`] is the state machine for one partition of that topic (Kafka's
//! `GroupCoordinatorShard`). It routes to `OffsetManager` and to `GroupManager`, which has one
//! component per group type. [`coordinator_partition`] maps a group to its partition.
//!
//! Depends on `base`, `protocol`, `metadata`, `acl`, `telemetry` and `coordinator`, and on
//! `share_state` for the requests to the share coordinator. Deliberately absent: the authorization
//! of requests, and the delivery of records to share groups.

mod assignor;
mod classic;
mod config;
mod consumer;
mod counts;
mod machine;
mod manager;
mod membership;
mod message;
mod offsets;
mod partitions;
mod placement;
mod record;
mod report;
mod share;
mod step_size;
mod streams;
mod turn;

pub use assignor::Assignor;
pub use config::GroupConfig;
pub use consumer::config::ConsumerConfig;
pub use machine::GroupCoordinator;
pub use manager::admin::reduce_list_filters;
pub use membership::config::{MembershipConfig, Overridable};
pub use message::{
    CommitSpares, GroupEnvelope, GroupReply, GroupRequest, OffsetCommit, OffsetTransaction,
    ShareReply, ShareRequest, StateRequests, StateResponses, StreamsHeartbeatReply,
};
pub use partitions::sort_names;
pub use placement::{
    by_partition, coordinator_partition, join_offset_fetch, remove_repeated_partitions,
    split_offset_fetch,
};
pub use report::ReportPosition;
pub use streams::config::StreamsConfig;
pub use streams::status::{StreamsStatus, abbreviate};

#[cfg(test)]
mod tests;
