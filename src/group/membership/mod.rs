//! What the group types with server-side assignment have in common: members, epochs,
//! reconciliation, sessions and replicated state.
//!
//! The types are generic in the unit of assignment `P` and know no request or record schema.

pub(crate) mod assignment;
pub(crate) mod metadata_hash;
pub(crate) mod roster;
pub(crate) mod sessions;
pub(crate) mod store;
