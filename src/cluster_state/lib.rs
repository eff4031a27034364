//! A cluster's nodes, groups, transactions and offsets as a client sees them, and the rules that
//! judge its health and explain a group's lag. The console, the commands and the balancer share
//! them, so their diagnoses agree.
//!
//! Depends on: `base`. Deliberately absent: requests, which are in `cluster_query`, and
//! presentation.

mod findings;
mod health;
mod lag;
mod model;
mod snapshot;
#[cfg(test)]
mod tests;
mod tiers;
mod traffic;
mod usage;

pub use findings::Finding;
pub use health::{
    Assessment, BrokerHealth, Condition, Health, LogDir, Nodes, Problem, QuorumHealth, Replication,
    VOTER_LAG_MS_MAX,
};
pub use lag::{Cause, GroupLag, PartitionLag};
pub use model::{
    Excerpt, Group, GroupType, LogOffsets, Member, OpenProducer, PartitionId, Position, RecordPage,
    RecordPreview, TopicConfig, Transaction,
};
pub use snapshot::{BrokerStatus, Coordinated, IncomingReplica, PartitionState, Rate, Snapshot};
pub use tiers::{CopyStatus, Tiers};
pub use traffic::{Traffic, TrafficRates};
pub use usage::{LastUse, StoredTopic, TopicUsage, Usage};
