//! Consumer groups (KIP-848).
//!
//! [`manager::ConsumerGroups`] owns the state. The request handlers stage changes in it, and the
//! coordinator writes them, together with the records of a conversion from or to a classic group.

pub(crate) mod classic;
pub(crate) mod config;
pub(crate) mod convert;
pub(crate) mod describe;
pub(crate) mod group;
pub(crate) mod heartbeat;
pub(crate) mod manager;
mod matcher;
mod pattern;
pub(crate) mod record;
mod resolver;
