//! What the replica fetcher needs from the local replicas.

use base::{Offset, Token};
use broker_codecs::{FollowerPosition, LeaderData};
use shard_messages::PartitionKey;

use crate::context::Context;

/// The logs of the partitions that this shard follows.
pub trait FollowerLogs {
    /// Where to fetch from; none while the log cannot take records.
    fn position(&self, key: PartitionKey) -> Option<FollowerPosition>;

    /// Whether the log is open and has space. The fetcher is told when that changes.
    fn is_open(&self, key: PartitionKey) -> bool;

    /// Whether an append or truncation is not yet as durable as the topic requires, or the disk
    /// is behind.
    fn is_busy(&self, key: PartitionKey) -> bool;

    /// Whether the log has reached the leader's high watermark.
    fn is_caught_up(&self, key: PartitionKey) -> bool;

    /// Applies the leader's response to a fetch from `position`, unless it is stale.
    fn on_fetched(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        position: FollowerPosition,
        data: &LeaderData,
    ) -> Result<(), String>;

    /// Has a tiered log continue after the remote records. Returns whether that is attempted.
    /// Unless it `is_required`, it is only for an empty log that skips copied records (KIP-1023).
    fn request_rebuild(&mut self, key: PartitionKey, is_required: bool) -> bool;

    /// `position` is outside the leader's log, whose start and end offsets are `range`.
    fn on_out_of_range(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        position: FollowerPosition,
        range: (Offset, Offset),
    );
}

/// A partition, and the result of [`StreamedLogs::find`] for it. An outdated one costs only time.
pub type StreamedLog = (PartitionKey, Token);

/// A follower's logs for a stream, which appends records before the previous ones are durable.
pub trait StreamedLogs: FollowerLogs {
    /// The partition's log, or [`Token::NONE`].
    fn find(&self, key: PartitionKey) -> Token;

    /// The position that acknowledges what is durable enough, if the log takes more records and
    /// still has the leader epoch and the end of `expected`.
    fn acknowledgement(
        &self,
        log: StreamedLog,
        expected: FollowerPosition,
    ) -> Option<FollowerPosition>;

    /// Until when a stream may wait for syncs before it confirms a response, beyond the usual time.
    fn confirmation_deadline(&self) -> Option<base::Instant>;

    /// Whether the log is truncating, or its disk is behind.
    fn is_blocked(&self, key: PartitionKey) -> bool;

    /// Whether it is blocked, or the records below `end` cannot be acknowledged yet.
    fn is_storing(&self, log: StreamedLog, end: Offset) -> bool;

    /// Like [`FollowerLogs::on_fetched`]. Returns the new log end offset, unless the response was
    /// not applied or has started a truncation.
    fn on_streamed(
        &mut self,
        cx: &mut Context<'_>,
        log: StreamedLog,
        expected: FollowerPosition,
        data: &LeaderData,
    ) -> Result<Option<Offset>, String>;
}
