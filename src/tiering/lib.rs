//! The decisions of tiered storage (KIP-405): which remote segments exist, which of them belong to
//! a replica's log, and what to copy, read and delete.
//!
//! Depends on: `base`, `records`, `protocol` for the records of `__remote_log_metadata`, `api` for
//! the operations on a store, and `telemetry`. Deliberately absent: I/O, local logs, and the layout
//! of the objects. `broker_services` connects these.

mod index;
mod lineage;
mod record;
mod segment;

pub use index::{Located, SegmentIndex};
pub use lineage::Lineage;
pub use record::{Change, METADATA_TOPIC, Record, metadata_partition};
pub use segment::{PartitionId, Segment, SegmentState};
