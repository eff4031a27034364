//! TLS with Kafka's `ssl.*` settings: key and trust stores, certificate verification, principal
//! mapping, and sessions that hold no buffer while they are idle.
//!
//! Depends on: `api` and rustls. Deliberately absent: sockets and threads, which are in `runtime`.
//! Loading reads files, so it never runs on a core.
#![deny(clippy::indexing_slicing)]

mod certificate;
mod context;
mod legacy;
mod mapping;
mod properties;
mod registry;
mod session;
mod stores;
#[cfg(test)]
mod tests;
mod trust;

pub use context::{Context, client_config, server_config};
pub use properties::check_supported;
pub use registry::Registry;
pub use session::Session;
pub use stores::trusted_certificates;
