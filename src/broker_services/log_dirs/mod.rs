//! The node's log directories.
//!
//! The primary shard's [`LogDirManager`] owns the files at the top level of each directory and
//! decides which directories are offline or full. Every shard has the result in its [`LogDirs`].

mod checkpoints;
mod inventory;
mod ledger;
mod manager;
mod reserve;
mod set_aside;
mod state;
mod strays;

pub use manager::{LogDirEvent, LogDirManager};
pub use state::{LogDirs, PREFERRED_DIRS_MAX};
