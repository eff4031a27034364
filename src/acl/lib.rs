//! Authorization by ACLs, with the rules of Kafka's `StandardAuthorizer`.
//!
//! An [`Authorizer`] is an immutable value that the quorum shard derives from each metadata image
//! and publishes with it. A handler checks permissions through its request's [`Access`].
//!
//! Depends on: `base`, `protocol`, `metadata`. Deliberately absent: authentication, which
//! permissions an API needs (its descriptor), and the APIs that change ACLs (`controller`).

mod access;
mod audit;
mod authorizer;
mod caller;
mod host;
mod index;
pub mod names;
mod permission;
mod possible_changes;
#[cfg(test)]
mod tests;

pub use access::{Access, Grants};
pub use audit::{AuditLog, log_changes};
pub use authorizer::Authorizer;
pub use caller::Caller;
pub use host::is_subnet;
pub use permission::{
    CLUSTER_NAME, Operation, Permission, Resource, WILDCARD, code, describe_codes,
};
pub use possible_changes::PossibleChanges;
