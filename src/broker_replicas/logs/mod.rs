//! The logs of one shard: opening, flushing, cleaning, moving, closing and deleting them.
//!
//! [`LogManager`] runs their life cycle and reports [`LogUpdate`]s. [`LogSet`] holds the logs and
//! is what other components borrow to read and append. Nothing here knows of leaders or requests.

mod batches;
mod cleaner;
mod config;
mod future_replica;
mod group_commit;
mod log_set;
mod log_slab;
mod managed_log;
mod manager;
mod position_scan;
mod producer_expiry;
mod retention;
mod scheduler;
mod segment_checkpoints;
mod table;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod time_slices;
mod truncations;
mod visits;

pub use self::config::{PartitionConfig, Syncs};
pub(crate) use batches::{Batches, InvalidBatches};
pub use group_commit::{JOURNAL_BYTES_MAX, JOURNALED_LOGS_MIN};
pub use log_set::{LogSet, NewLog};
pub use managed_log::{ManagedLog, StoredLog};
pub use manager::{LogManager, LogUpdate, ReplicaEvent};
pub use position_scan::{POSITIONS_PER_TURN, PositionScan};
pub(crate) use table::LogTable;
pub(crate) use time_slices::{AttemptQueue, Budget, Slice, SliceQueue, VALIDATIONS_MAX};
pub(crate) use visits::Visits;
