//! Share groups (KIP-932) on a data shard.

mod persister;

pub(crate) use persister::{Persister, state_partition};
