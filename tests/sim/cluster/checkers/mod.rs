//! The invariants of a cluster, one per file.

pub(crate) mod balance;
pub(crate) mod deadlines;
pub(crate) mod offsets;
pub(crate) mod overload;
pub(crate) mod ownership;
pub(crate) mod quiet;
pub(crate) mod rejoins;
pub(crate) mod replicas;
pub(crate) mod resources;
pub(crate) mod share;
pub(crate) mod stops;
pub(crate) mod transactions;
