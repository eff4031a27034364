//! SASL mechanisms and sessions, without I/O.
//!
//! A [`ServerSession`] and a [`ClientLogin`] speak Kafka's SASL requests on one connection. They
//! pass the tokens to an exchange, which a [`ServerMechanism`] or [`ClientMechanism`] starts.
//!
//! Depends on: `base`, `protocol`, `metadata`. Deliberately absent: configuration, the source of
//! randomness, and whatever blocks (JWKS, token endpoints, Kerberos). Those are in `shards/login`.
#![deny(clippy::indexing_slicing)]

pub mod bearer;
mod client;
mod gs2;
mod hash;
pub mod jaas;
mod kerberos_names;
mod mechanism;
pub mod plain;
pub mod scram;
mod session;
mod settings;
mod token;

pub use client::{ClientLogin, LoginStep};
pub use hash::{SCRAM_ITERATIONS_MAX, SCRAM_ITERATIONS_MIN, ScramMechanism};
pub use kerberos_names::KerberosRules;
pub use mechanism::{
    ClientExchange, ClientMechanism, ClientStep, Entropy, Environment, Failure, Identity,
    POLL_INTERVAL, ServerExchange, ServerMechanism, ServerStep,
};
pub use session::{Reply, ServerSession};
pub use settings::{BuildListener, EnabledMechanism, ListenerSasl, NodeSasl};
pub use token::{TokenCredentials, TokenKey};

#[cfg(test)]
mod tests;
