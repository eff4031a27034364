//! The flight recorder: what a node remembers of its slow requests and their possible causes, and
//! the formats in which that is stored and read (decision 0096).
//!
//! Any thread adds events to the node's [`Recorder`]. Once a second, the quorum shard's
//! [`Archivist`] moves their summary into the encoded block of the current minute. A [`Query`]
//! reads a [`Page`] of blocks, and [`FileRing`] places them in a file.
//!
//! Depends on: `base`. Deliberately absent: I/O, clocks, and the rules that name a cause.

mod archivist;
mod codec;
mod file;
mod load;
mod model;
mod page;
mod peak;
mod recorder;
mod summary;
#[cfg(test)]
mod tests;

pub use archivist::Archivist;
pub use file::{FILE_NAME, FileRing, SLOT_BYTES};
pub use load::{ClientLoad, SATURATED_PERCENT, ShardBusy};
pub use model::{
    BusyClient, Client, DiskOperation, Entry, Event, Load, Missing, Partition, Recording,
    Recordings, Request, SHORT_MIN, SHORT_MS_MIN, SLOW_MIN, STALL_MIN, Stages, StallKind, whole_ms,
};
pub use page::{Page, Query};
pub use peak::Peak;
pub use recorder::Recorder;
pub use summary::Summary;
