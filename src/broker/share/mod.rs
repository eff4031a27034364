//! Share groups (KIP-932) on a data shard.

mod dead_letters;
mod end_offsets;
mod partitions;
mod persister;
mod settings;

pub(crate) use dead_letters::DeadLetterWriter;
pub(crate) use end_offsets::{EndOffsets, LATEST};
pub(crate) use partitions::SharePartitions;
pub(crate) use persister::{Persister, state_partition};
pub(crate) use settings::GroupSettings;
