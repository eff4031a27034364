//! TLS with Kafka's `ssl.*` settings and the JVM's security options: key and trust stores,
//! certificate verification, principal mapping, and sessions that hold no buffer while they are
//! idle.
//!
//! Depends on: `io_api`, `config` and `text_file` for files, rustls for the protocol, and OpenSSL
//! for certificates and keys. Deliberately absent: sockets and threads, which are in `runtime`.
//! Loading reads files, so it never runs on a core.
#![deny(clippy::indexing_slicing)]

mod algorithms;
#[cfg(target_arch = "x86_64")]
mod avx512;
mod certificate;
mod context;
mod disabled;
mod file;
mod https;
mod java;
mod mapping;
mod names;
#[cfg(test)]
mod option_tests;
mod properties;
mod registry;
#[cfg(test)]
mod reload_tests;
mod renewal;
mod session;
mod signature;
mod stores;
#[cfg(test)]
mod tests;
mod trust;
mod verifier;
mod watch;

pub use context::{Context, client_config, client_config_with, server_config};
pub use https::{TlsConnector, TlsTransport};
pub use java::SystemProperties;
pub use properties::check_supported;
pub use registry::{Registry, StoreStatus};
pub use session::Session;
