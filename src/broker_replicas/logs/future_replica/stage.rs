//! The stages of a move, in order.
//!
//! From `Assigning` on, the metadata may name the target directory. After a restart Kafka then
//! adopts the future replica whatever it lacks (`LogManager.recoverAbandonedFutureLogs`). It must
//! therefore have every acknowledged record, and after a cancellation nothing is acknowledged until
//! the metadata names the source directory again.

use base::{Instant, Offset};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Both logs open, and compaction of the source stops.
    Opening,
    /// After a restart, records that the source no longer has are removed from the future.
    Truncating,
    /// Batches are copied until few are left.
    Copying,
    /// The future is synced up to this offset.
    Syncing(Offset),
    /// New appends wait for both logs, and the future gets the earlier ones up to this offset.
    Following(Offset),
    /// The controller assigns the replica to the target directory.
    Assigning,
    /// The future gets its marker file.
    Marking(Mark),
    /// The partition is paused briefly, until neither log has I/O in flight.
    Quiescing,
    /// The source is renamed to a deleted log.
    Retiring,
    /// The future is renamed to the current log.
    Promoting,
    /// The target disk failed during the renames: the source gets its name back.
    Restoring,
    /// The future is renamed to a deleted log.
    Cancelling,
    /// The source directory has failed. Nothing happens until the next start.
    Stalled,
}

/// Progress of the marker file.
///
/// If the target disk fails during `Promoting` and returns later, two directories can have the
/// partition's name. The marker identifies the future. It is durable before the first rename and
/// is removed after the second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mark {
    /// The disk was full.
    RetryAt(Instant),
    Creating,
    Syncing,
}

impl Stage {
    pub(super) fn is_copying(self) -> bool {
        self.limits_acks() || matches!(self, Self::Copying | Self::Syncing(_))
    }

    /// Whether appends wait for the future.
    pub(super) fn limits_acks(self) -> bool {
        matches!(self, Self::Following(_) | Self::Assigning | Self::Marking(_) | Self::Quiescing)
    }

    /// Renames cannot be interrupted.
    pub(super) fn is_renaming(self) -> bool {
        matches!(self, Self::Retiring | Self::Promoting | Self::Restoring)
    }
}
