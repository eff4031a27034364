//! Share groups (KIP-932) on a data shard.

mod dead_letters;
mod end_offsets;
mod partitions;
mod persister;
mod settings;

pub use dead_letters::DeadLetterWriter;
pub use end_offsets::{EndOffsets, LATEST};
pub use partitions::SharePartitions;
pub use persister::{Persister, state_partition};
pub use settings::GroupSettings;
