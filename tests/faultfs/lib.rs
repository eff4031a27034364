//! An in-memory FUSE file system that injects power losses, stalls, ENOSPC and EIO.
//!
//! It keeps a cached and a durable copy of everything. Data becomes durable only by a sync of its
//! file, and a directory entry only by a sync of its directory. [`serve`] is the server process,
//! and a test controls it through [`FaultFs`].
//!
//! It shares only the random generator with the simulator, so that they do not share mistakes. It
//! has no links, extended attributes or permission checks.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "FUSE requests and control commands run on separate threads"
)]
#![allow(clippy::print_stderr, reason = "diagnostics of a failed test")]

mod control;
mod disk;
mod handle;
mod mount;
mod pages;

pub use control::serve;
pub use disk::FailureMode;
pub use handle::{FaultFs, Unsynced, nsenter_command};
