//! The simulated driver of [`io_api::Machine`]: a deterministic counterpart of `shards/runtime`.
//!
//! A [`World`] has nodes, each with state machines, cores, clocks and a disk, and client sockets
//! that the caller operates. Only the lowest layer is simulated: file bytes, syncs, packets, timers
//! and mesh slots. One seed determines all latencies and faults, and [`Trace::hash`] shows whether
//! two runs were identical.
//!
//! Depends on `io_api`, `base` and `bytes`. It uses no real time, I/O or threads, and knows nothing
//! of Kafka: clients, workloads and checkers are in the crate `sim`.

mod background;
mod content;
mod disk;
mod fault;
mod lanes;
mod links;
mod network;
mod object_store;
mod process;
mod queue;
mod sendfile;
mod short_reads;
mod storage;
mod trace;
mod world;

pub use disk::Disk;
pub use fault::{
    Crash, CrashPoint, Delay, DirectoryFault, DiskFaults, DriverBug, FaultPlan, Moment,
    NetworkFaults, Survivors,
};
pub use links::Link;
pub use network::{ClientSocket, Direction, Route};
pub use object_store::{ObjectStore, StoreCounts, StoreFaults};
pub use process::{Exit, PinnedMachine};
pub use storage::Change;
pub use trace::{TRACE_LINES_MAX, Trace};
pub use world::{NodeId, World, WorldEvent, WorldOptions};
