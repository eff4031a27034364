//! The delivery state of one partition for one share group (KIP-932): which records are in flight,
//! who has them locked, and what has to be written to the share coordinator.
//!
//! Depends on: `base`. Deliberately absent: the log, sessions, wire types and all waiting.

mod acknowledgement;
mod acquisition;
mod limits;
mod partition;
mod spans;
mod stored;
#[cfg(test)]
mod tests;

pub use acknowledgement::{AcknowledgeError, AcknowledgeType, Acknowledgement, Acknowledgements};
pub use acquisition::{AcquiredRecords, Acquisition, AcquisitionBudget, LogBatch};
pub use limits::Limits;
pub use partition::SharePartition;
pub use stored::{DeadLetter, DeadLetterCause, StateBatch, StateWrite, StoredState, WriteId};

/// A member id.
pub type Member = std::sync::Arc<str>;
