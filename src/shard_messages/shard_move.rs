//! The messages that move a partition or a connection to another shard (decision 0067).
//!
//! One partition of a node moves at a time, from its *source* shard to its *target* shard:
//!
//! | Notice | From | To |
//! |---|---|---|
//! | `Propose` | the primary shard | the quorum shard |
//! | `Expect` | the quorum shard | the target |
//! | `Release` | the target | the source |
//! | `Arrive`, or `Refused` | the source | the target |
//! | `Adopted` | the target | the quorum shard, which publishes the new owner |
//! | `Rerouted` | every data shard | the source |
//! | `Forwarded`, for each of them | the source | the target |
//! | `Ended` | the target | the quorum shard |

use std::any::Any;

use base::{Offset, ShardId, Token};

use crate::placement::{PartitionKey, ShardMove};

/// A notification. All of them use the lane of requests, so they keep their order among requests.
#[derive(Debug)]
pub enum MoveNotice {
    /// To the primary shard: what the sender has been busy with.
    Busy(BusyReport),
    /// From the primary shard: move this connection of a [`BusyReport`] to that shard.
    MoveConnection(Token, ShardId),
    /// Asks for a move of the partition to this shard. It is ignored while another move runs.
    Propose(PartitionKey, ShardId),
    /// Starts a move.
    Expect(ShardMove),
    /// The target is ready. The source must have applied the metadata up to this offset.
    Release(ShardMove, Offset),
    /// The source keeps the partition.
    Refused,
    /// The replica, which reflects the metadata up to this offset.
    Arrive(Box<dyn Any + Send>, Offset),
    /// The target owns the partition.
    Adopted,
    /// The sender sends the source no further request for the partition.
    Rerouted,
    /// The source has passed on every append that this shard has sent it.
    Forwarded(ShardId),
    /// The next move may start.
    Ended,
}

/// A shard's busy time in about the last second. All figures are shares of one core.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BusyReport {
    /// The measured total.
    pub busy: f32,
    /// The estimates for its busiest partitions that can move.
    pub partitions: Vec<(PartitionKey, f32)>,
    /// The estimates for its busiest connections that can move.
    pub connections: Vec<(Token, f32)>,
}
