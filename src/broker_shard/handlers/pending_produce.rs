//! The state of a Produce request. It is apart from `apis`, because the caches reuse it.

use broker_codecs::Produce;
use shard_messages::{AppendPartition, Appended};

use super::gather::Gather;

/// A Produce request that waits for the owners of its partitions.
#[derive(Debug, Default)]
pub(super) struct PendingProduce {
    /// Without its records.
    pub(super) request: Produce,
    pub(super) appends: Gather<(), AppendPartition, Appended>,
}
