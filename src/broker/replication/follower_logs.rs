//! What the replica fetcher needs from the local replicas.

use base::Offset;
use intercom::PartitionKey;

use crate::context::Context;
use crate::owner::{FromLeader, Owner, Position};

/// The logs of the partitions that this shard follows.
pub(crate) trait FollowerLogs {
    /// Where to fetch from; none while the log cannot take records.
    fn position(&self, key: PartitionKey) -> Option<Position>;

    /// Whether an append or truncation is not yet as durable as the topic requires.
    fn is_busy(&self, key: PartitionKey) -> bool;

    /// Whether the log has reached the leader's high watermark.
    fn is_caught_up(&self, key: PartitionKey) -> bool;

    /// Applies the leader's response to a fetch from `position`.
    fn on_fetched(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        position: Position,
        data: &FromLeader,
    ) -> Result<(), String>;

    /// `position` is outside the leader's log, whose start and end offsets are `range`.
    fn on_out_of_range(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        position: Position,
        range: (Offset, Offset),
    );
}

impl FollowerLogs for Owner {
    fn position(&self, key: PartitionKey) -> Option<Position> {
        self.position_of(key)
    }

    fn is_busy(&self, key: PartitionKey) -> bool {
        self.is_settling(key)
    }

    fn is_caught_up(&self, key: PartitionKey) -> bool {
        self.has_caught_up(key)
    }

    fn on_fetched(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        position: Position,
        data: &FromLeader,
    ) -> Result<(), String> {
        self.take_from_leader(cx, key, position, data)
    }

    fn on_out_of_range(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        position: Position,
        range: (Offset, Offset),
    ) {
        self.leader_reaches(cx, key, position, range);
    }
}
