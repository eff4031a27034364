//! The invariants of a single node, one per file.

pub(crate) mod compacted;
pub(crate) mod contiguity;
pub(crate) mod durability;
pub(crate) mod order;
pub(crate) mod sends;
pub(crate) mod watermark;
