//! A cluster's groups, transactions and offsets as a client sees them, and the rule that computes
//! and explains a group's lag. The console and the commands share it, so their diagnoses agree.
//!
//! Depends on: `base`. Deliberately absent: requests, which are in `inspect`, and presentation.

mod findings;
mod lag;
mod model;
mod snapshot;
#[cfg(test)]
mod tests;
mod tiers;

pub use findings::Finding;
pub use lag::{Cause, GroupLag, PartitionLag};
pub use model::{
    Excerpt, Group, GroupType, LogOffsets, Member, OpenProducer, PartitionId, Position, RecordPage,
    RecordPreview, TopicConfig, Transaction,
};
pub use snapshot::{BrokerStatus, Coordinated, IncomingReplica, PartitionState, Rate, Snapshot};
pub use tiers::{CopyStatus, Tiers};
