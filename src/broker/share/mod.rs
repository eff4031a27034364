//! Share groups (KIP-932) on a data shard.

mod dead_letters;
mod persister;

pub(crate) use dead_letters::DeadLetterWriter;
pub(crate) use persister::{Persister, state_partition};
