//! The identifiers and epochs that the checkers share.

/// Unique within a run. Only an idempotent producer sends a batch twice.
pub(crate) type BatchId = u64;

/// The number of power losses so far. Each may lose unsynced data.
pub(crate) type PowerCycle = u32;

/// The number of process starts so far. Each loses the state in memory.
pub(crate) type ProcessEpoch = u32;

/// How often a topic name was reused.
pub(crate) type Incarnation = u32;

/// The index of a topic in the workload, and the index of its partition.
pub(crate) type TopicPartition = (usize, usize);
