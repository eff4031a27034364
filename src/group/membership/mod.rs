//! What the group types with server-side assignment have in common: members, epochs,
//! reconciliation, sessions and replicated state.
//!
//! A type implements [`group::GroupType`] for its replicated state and [`groups::Managed`] for its
//! records and assignor. This module knows no request or record schema.

pub(crate) mod any;
pub(crate) mod assignment;
pub(crate) mod config;
pub(crate) mod error;
pub(crate) mod group;
pub(crate) mod groups;
pub(crate) mod metadata_hash;
pub(crate) mod roster;
pub(crate) mod sessions;
pub(crate) mod store;
