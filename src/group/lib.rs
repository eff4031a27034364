//! Groups and committed offsets: the classic group protocol, as records in `__consumer_offsets`.
//!
//! [`GroupCoordinator`] is the state machine for one partition of that topic (Kafka's
//! `GroupMetadataManager`, `ClassicGroup` and `OffsetMetadataManager`). [`coordinator_partition`]
//! maps a group to its partition.
//!
//! Depends on `base`, `protocol`, `metadata` and `coordinator`. Deliberately absent: authorization
//! and the other group types (consumer, share, streams). Their records stay untouched, and classic
//! members cannot use their group ids.

mod admin;
mod commit;
mod config;
mod expiry;
mod fetch;
mod group;
mod join;
mod leave;
mod machine;
mod message;
mod offsets;
mod placement;
mod reason;
mod rebalance;
mod record;
mod sync;
mod unserved;
mod visible;

pub use admin::reduce_list_filters;
pub use config::GroupConfig;
pub use machine::GroupCoordinator;
pub use message::{GroupCall, GroupReply, GroupRequest, OffsetTransaction};
pub use placement::{by_partition, coordinator_partition, join_offset_fetch, split_offset_fetch};

#[cfg(test)]
mod tests;
