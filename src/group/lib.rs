//! Groups and committed offsets: classic and consumer groups, as records in `__consumer_offsets`.
//!
//! [`GroupCoordinator`] is the state machine for one partition of that topic (Kafka's
//! `GroupMetadataManager`, `ClassicGroup` and `OffsetMetadataManager`). [`coordinator_partition`]
//! maps a group to its partition.
//!
//! Depends on `base`, `protocol`, `metadata`, `acl`, `telemetry` and `coordinator`. Deliberately
//! absent: the authorization of requests, and share and streams groups. Their records stay
//! untouched, and other groups cannot use their ids.

mod admin;
mod assignor;
mod commit;
mod config;
mod consumer;
mod dispatch;
mod expiry;
mod fetch;
mod group;
mod join;
mod leave;
mod machine;
mod membership;
mod message;
mod migration;
mod offsets;
mod partitions;
mod placement;
mod reason;
mod rebalance;
mod record;
mod report;
mod sync;
mod unserved;
mod visible;

pub use admin::reduce_list_filters;
pub use assignor::Assignor;
pub use config::GroupConfig;
pub use consumer::config::ConsumerConfig;
pub use machine::GroupCoordinator;
pub use membership::config::{MembershipConfig, Overridable};
pub use message::{GroupCall, GroupReply, GroupRequest, OffsetTransaction};
pub use placement::{by_partition, coordinator_partition, join_offset_fetch, split_offset_fetch};
pub use report::ReportPosition;

#[cfg(test)]
mod tests;
