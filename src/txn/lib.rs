//! The transaction coordinator: the state machine of one partition of `__transaction_state`.
//!
//! `rules` decides what a request does to one transactional id. [`TransactionCoordinator`] writes
//! the result to the log, requests markers once a decision is replicated, and runs the timeouts.
//!
//! Depends on `base`, `protocol`, `metadata`, `telemetry` and `coordinator`. Deliberately absent:
//! API versions, producer id allocation, marker delivery, the partitions' producer state, and I/O.

mod config;
mod filter;
mod machine;
mod message;
mod pattern;
mod record;
mod rules;
mod state;
mod store;
#[cfg(test)]
mod tests;
mod transaction;
mod waiting;

pub use config::Config;
pub use filter::{ListFilter, unknown_states};
pub use machine::TransactionCoordinator;
pub use message::{
    AddPartitions, EndTxn, InitProducerId, MarkersWritten, Producer, Request, Response,
    TransactionVersion, WriteMarkers,
};
pub use transaction::sorted;

/// The internal topic that holds transaction state.
pub const TRANSACTION_STATE_TOPIC: &str = "__transaction_state";
