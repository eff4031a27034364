//! The metadata log on disk: its files, loading them at startup, and snapshots.

pub(crate) mod conflict;
pub(crate) mod loader;
pub(crate) mod replay;
pub(crate) mod snapshots;
pub(crate) mod store;
