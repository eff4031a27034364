//! The reasons for which a read or an operation waits for a log.

use base::ShardId;
use commitlog::Ticket;

/// What a log has to finish first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Blocker {
    /// It is opening, truncating or paused.
    Loading,
    /// This offset lookup.
    Lookup(Ticket),
    /// Any of its lookups.
    Busy,
    /// It has moved to another shard, and this home shard does not know that yet.
    Moved(ShardId),
}
