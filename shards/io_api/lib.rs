//! The interface between state machines and the drivers that perform their I/O.
//!
//! A [`Machine`] takes the time and one [`Event`], updates its state and appends [`Effect`]s to a
//! list. It never blocks or makes a system call. A driver performs the effects and delivers their
//! results as events. The drivers are `shards/runtime` in production and `shards/sim_driver` in
//! tests.
//!
//! A *turn* is one iteration of a driver's event loop: collect completions and messages; `step`
//! each; call `end_of_turn` on every machine that stepped; perform the effects (files, then
//! messages, then sockets); poll the kernel once. An effect's result always arrives in a later
//! turn, and the driver does not sleep while results are pending.
//!
//! Depends on: `base`, `bytes`. Deliberately absent: Kafka's protocol and file formats.

mod computation;
mod disk_budget;
mod effect;
mod event;
mod file;
mod machine;
mod remote;
mod schedule;
mod short_reads;
mod socket;
mod tls;
mod tuning;

pub use computation::Computation;
pub use disk_budget::{ClassLimits, DiskAccount, DiskBudget, OPERATION_BYTES_MIN, WorkClass};
pub use effect::{Effect, Effects, Lane, Report};
pub use event::Event;
pub use file::{
    Advice, DirectoryEntry, FileEffect, FileOutcome, FileRef, FileSlice, IoError, IoErrorKind,
    IoResult, Space, WeakFileRef,
};
pub use machine::{BUSY_SAMPLE_INTERVAL, Machine};
pub use remote::{
    DOWNLOADS_PER_READ, ReadPace, RemoteCallback, RemoteEffect, RemoteError, RemoteErrorKind,
    RemoteEvent, RemoteIndex, RemoteOperation, RemoteOutcome, RemoteResult, RemoteSegment,
    RemoteStorage, RemoteThreads, SegmentDescription, SegmentUpload, UPLOAD_DURATION_MAX,
    UploadCheck,
};
pub use schedule::{ColdReads, DiskLimits, DiskSample, DiskStall, IoRates, IoSample};
pub use short_reads::{ExpectedRead, ListedSizes, ReadRetries};
pub use socket::{CloseReason, Part, SocketEffect, SocketId};
pub use tls::{TlsListener, TlsUpdate, TlsUpdateMode};
pub use tuning::{Tunable, Tuning};

pub use base::{Instant, Now, ShardId, Token};
