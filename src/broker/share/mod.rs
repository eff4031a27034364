//! Share groups (KIP-932) on a data shard.

mod dead_letters;
mod end_offsets;
mod persister;

pub(crate) use dead_letters::DeadLetterWriter;
pub(crate) use end_offsets::{EndOffsets, LATEST};
pub(crate) use persister::{Persister, state_partition};
