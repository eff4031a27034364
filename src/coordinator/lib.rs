//! The runtime for a state machine whose state is the records of one partition, such as the group
//! and transaction coordinators (Kafka's `CoordinatorRuntime`).
//!
//! [`Coordinator`] replays the partition into a [`StateMachine`], passes it requests and batches
//! its writes. It defers responses and actions until the records they depend on are below the high
//! watermark, and rolls back writes that the log rejects. Reads do not wait: [`Uncommitted`] gives
//! them committed state. A step that would hold the shard for long waits for
//! [`Coordinator::run_large_steps`], which the host calls on another thread.
//!
//! Depends on `io_api`, `base` and `records`. Deliberately absent: wire types, the meaning of
//! records, and all I/O. The broker's coordinator host reads and appends.

mod deferred;
mod outbox;
mod position;
mod replay;
mod runtime;
mod state_machine;
mod uncommitted;
mod writer;

pub use io_api::Tunable;
pub use outbox::Output;
pub use position::Position;
pub use replay::LoadError;
pub use runtime::{Coordinator, Phase};
pub use state_machine::{
    CoordinatorError, Marker, RECORD_WORK, ReplayError, Replayed, StateMachine, Step, Turn,
};
pub use uncommitted::Uncommitted;
pub use writer::{
    Append, BatchTooLarge, KeyValue, RecordSlices, TransactionalProducer, WriteConfig,
};

#[cfg(test)]
mod tests;
