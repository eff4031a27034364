//! The object store of tiered storage: S3, GCS, Azure or a directory, with the settings and the
//! objects of Aiven's plugin (decision 0055).
//!
//! [`Store`] copies, reads and deletes segments, and blocks. [`Workers`] runs it on threads for the
//! shards of a node.
//!
//! Depends on: `io_api`, `config`, `remote_format`, `tls`, and `object_store` for the providers'
//! protocols. Deliberately absent: what to copy or delete, and a cache of records.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "this crate does the I/O")]

mod backend;
mod cloud;
mod directory;
mod encoder;
mod encryption;
mod opened;
mod options;
mod settings;
mod source;
mod store;
#[cfg(test)]
mod tests;
mod workers;

pub use settings::{StoreSettings, check_plugin};
pub use store::{Inspection, Store, StoredSegment};
pub use workers::{Limits, Workers};
