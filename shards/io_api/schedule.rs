//! What a driver measures for the disk scheduler, and the rates that it enforces (decision 0075).

use base::Duration;

use crate::{DiskBudget, Space};

/// The measurements of one core.
#[derive(Clone, Debug, Default)]
pub struct IoSample {
    /// By log directory, for the whole node.
    pub disks: Vec<DiskSample>,
    /// `None` unless the core's sends have recently missed the page cache.
    pub cold_reads: Option<ColdReads>,
    /// The total time of the core's long turns and late wake-ups since the previous sample.
    pub turn_delay: Duration,
    /// The node's memory, of which the page cache counts as used. Only one core measures it.
    pub memory: Option<Space>,
    /// Whether other threads keep the core waiting for a CPU much of the time (decision 0060).
    pub is_cpu_saturated: bool,
}

/// The work of one log directory since the node's start.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskSample {
    /// Completed syncs of files and directories, and their total time.
    pub syncs: (u64, Duration),
    /// Completed write-backs, and their total time.
    pub write_backs: (u64, Duration),
    /// The total time of the writes on disk threads that have taken milliseconds, as they do while
    /// they wait for the file system's journal. An inline write delays its turn instead.
    pub write_delay: Duration,
    /// The completed steps of write-backs, of readahead and of small uncached reads, and their
    /// total time. Unlike a sync, a step has a bounded size, so its time shows the disk's queue.
    pub steps: (u64, Duration),
    /// The steps that have started.
    pub started_steps: u64,
    /// The steps of write-backs that have used all of [`DiskLimits::write_back_requests`].
    pub limited_steps: u64,
    /// The bytes of discarded files that are not freed yet.
    pub pending_removal_bytes: u64,
    /// The operations of this core that do not complete. The other fields are for the whole node.
    pub stall: DiskStall,
}

/// For how long a core's operations have waited for a disk, while no core has completed one of the
/// same kind. The warning about a stalled disk and the flight recorder use the same waits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskStall {
    /// Reads, advice and queries for the free space.
    pub reads: Duration,
    /// Everything else that requests wait for. Any sync or write-back that completes ends it too,
    /// because the disk is then busy and not stuck.
    pub writes: Duration,
}

/// A core's sends from the disk since the previous sample.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ColdReads {
    /// The bytes of all its connections.
    pub bytes: u64,
    /// The longest time by which a turn was late.
    pub turn_delay: Duration,
}

/// The limits that a driver enforces.
#[derive(Clone, Debug, Default)]
pub struct IoRates {
    /// By log directory, for the whole node.
    pub disks: Vec<DiskLimits>,
    /// For the background work that the driver performs, by log directory. They are the same
    /// budgets for as long as the node runs.
    pub budgets: Vec<DiskBudget>,
    /// The bytes per second that each of the core's connections may send from the disk. They are
    /// positive, and `None` is no limit.
    pub cold_reads: Option<u64>,
}

/// The limits that keep the queue of one disk short. They are positive, and `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskLimits {
    /// The requests of up to 256 KiB that all write-backs have in flight.
    pub write_back_requests: Option<u64>,
    /// For how long a thread opens, renames and removes files before it offers its CPU to others.
    pub metadata_slice: Option<Duration>,
    /// Whether a sync on ext4 first lets the running transfers end, so that its commit is short.
    pub empties_queue_before_syncs: bool,
}
