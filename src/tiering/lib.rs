//! The decisions of tiered storage (KIP-405): which remote segments exist, which of them belong to
//! a replica's log, and what to copy, read and delete.
//!
//! Depends on: `base`, `records`, `protocol` for the records of `__remote_log_metadata`, `io_api`
//! for the operations on a store, and `telemetry`. Deliberately absent: I/O, local logs, and the
//! layout of the objects. `broker_services` connects these.

mod budgets;
mod catalog;
mod host;
mod index;
mod lineage;
mod manager;
mod mirror;
mod outage;
mod partition;
mod policy;
mod queue;
pub mod read;
mod record;
mod replay;
pub mod restore;
mod retention;
mod segment;
mod segment_list;
mod snapshot;
mod store_client;
mod sweeper;
mod tasks;

pub use budgets::TaskBudgets;
pub use host::{Candidate, Query, QueryResult, ReaderId, Replica, Settings, TieringHost};
pub use index::{Located, SegmentIndex};
pub use lineage::Lineage;
pub use manager::{Completion, Handover, RemoteLogManager, Status};
pub use mirror::{Subscriptions, Update};
pub use policy::Policy;
pub use record::{Change, METADATA_TOPIC, Record, metadata_partition};
pub use segment::{Key, PartitionId, Segment, SegmentState};
pub use store_client::StoreClient;

#[cfg(test)]
mod tests {
    mod lifecycle;
    mod replay;
    mod rules;
    mod shards;
    pub(crate) mod world;
}
