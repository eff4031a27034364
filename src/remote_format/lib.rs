//! The objects of a remote segment, in the layout of Aiven's tiered storage plugin: their names,
//! the manifest and the custom metadata (decision 0055).
//!
//! Depends on: `io_api`, `base`. Deliberately absent: the stores and the ciphers, which are in
//! `remote_store`.
#![deny(clippy::indexing_slicing)]

mod chunks;
mod custom_metadata;
mod manifest;
pub mod names;
#[cfg(test)]
mod tests;

pub use chunks::{CHUNK_BYTES_MAX, Chunk, ChunkIndex, SEAL_BYTES};
pub use custom_metadata::CustomMetadata;
pub use manifest::{Encryption, Manifest};
