//! The tokens of a log's file effects, and the events that it reports.

use base::{Duration, LeaderEpoch, Offset, Token};
use bytes::Bytes;
use io_api::{FileEffect, IoError, IoErrorKind, IoResult};

use crate::recovery_case::Cases;

/// The backoff after an operation has failed on a full disk.
pub(crate) const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// The file effects of a log.
pub type LogEffects = Vec<FileEffect<LogStep>>;

/// Routes the outcome of an effect to the component that issued it. The owner of the log keeps it
/// while the effect is in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogStep(pub(crate) Step);

impl LogStep {
    /// Whether its effect writes appended batches.
    #[inline]
    pub fn is_write(self) -> bool {
        matches!(self.0, Step::Write)
    }
}

/// An offset in a step is the base offset of a segment, and a `usize` is a procedure's tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Recovery(usize),
    Write,
    CreateSegment,
    Allocate,
    /// The removal of a partial write.
    Rollback,
    Sync,
    /// The creation or removal of the marker that journal entries refer to.
    JournalMarker,
    WriteBack,
    Seal(Offset),
    /// The producer snapshot at the end of the segment.
    Snapshot(Offset),
    /// An addition to the active segment's `.index` or `.timeindex`.
    Index,
    TransactionIndex(Offset),
    /// The write or the removal of a segment checkpoint.
    Checkpoint,
    /// The sync of an index for it.
    CheckpointIndex,
    Epochs,
    /// A change of the markers that record damage.
    Damage,
    Search(Token),
    /// A read for the next upload.
    Upload,
    Clean,
    /// The cleaner's read of a segment's first timestamp.
    FirstTimestamp,
    /// The rename of the segment's file with this extension to `.deleted`.
    MarkDeleted(Offset, &'static str),
    /// The directory sync after those renames.
    SyncDeletion,
    Unlink,
    Truncate,
    SetAside(usize),
    Rename,
    DeleteLog,
}

/// Treats a missing file as success, for an operation whose file may have been deleted.
pub(crate) fn ignore_missing(result: IoResult<()>) -> IoResult<()> {
    result.or_else(|cause| if cause.kind == IoErrorKind::NotFound { Ok(()) } else { Err(cause) })
}

/// Treats a full disk as success, for an operation that may be left undone.
pub(crate) fn ignore_full_disk(result: IoResult<()>) -> IoResult<()> {
    result.or_else(|cause| if cause.kind == IoErrorKind::NoSpace { Ok(()) } else { Err(cause) })
}

/// The bytes that were read. A missing file is empty.
pub(crate) fn empty_if_missing(read: IoResult<Bytes>) -> IoResult<Bytes> {
    read.or_else(|cause| ignore_missing(Err(cause)).map(|()| Bytes::new()))
}

/// Identifies a lookup that takes more than one turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Ticket(pub(crate) Token);

/// An event that a log reports to its owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogEvent {
    /// The log serves appends and reads, after a recovery in which these cases applied.
    Opened(Cases),
    /// The batches below `end_offset` are written, and visible to readers.
    Written {
        /// The written end offset.
        end_offset: Offset,
    },
    /// The batches below `end_offset` survive a power loss.
    Synced {
        /// The flushed end offset.
        end_offset: Offset,
    },
    /// The disk is full. The batches from `from` on were rolled back, and their offsets will be
    /// reused.
    RolledBack {
        /// The new log end offset.
        from: Offset,
        /// The error of the write.
        cause: IoError,
    },
    /// The disk is too full to open the log, which retries after a backoff.
    NoSpace {
        /// The error.
        cause: IoError,
    },
    /// A read that returned [`crate::Read::Locating`] can be retried.
    Located {
        /// The lookup.
        ticket: Ticket,
    },
    /// A timestamp search has finished.
    TimestampFound {
        /// The search.
        ticket: Ticket,
        /// The record, if one matches.
        found: Option<FoundTimestamp>,
    },
    /// A timestamp search has failed.
    SearchFailed {
        /// The search.
        ticket: Ticket,
        /// Whether a batch is corrupt (CORRUPT_MESSAGE). Otherwise the segment was deleted, and the
        /// search can be retried.
        is_corrupt: bool,
    },
    /// A truncation has removed committed records, and waits for [`crate::Log::finish_truncation`].
    CommittedRemoved,
    /// [`crate::Log::truncate_to`] is done.
    Truncated,
    /// Retention has raised the log start offset.
    LogStartAdvanced,
    /// A call that returned [`crate::NextSegment::Loading`] can be repeated.
    SegmentPrepared,
    /// The owner queues this itself, when the log has due checks or damage.
    NeedsCare,
    /// A cleaning round has ended.
    Cleaned {
        /// Whether the first dirty offset has advanced, so that another round may be due.
        moved: bool,
    },
    /// Every segment is sealed.
    Closed {
        /// The end of the log.
        end_offset: Offset,
    },
    /// The disk is too full to close the log, so the next start recovers it.
    NotClosed {
        /// The error.
        cause: IoError,
    },
    /// The directory of a deleted log is renamed, so the partition can be created again.
    Renamed,
    /// The disk is too full for that rename, which is retried.
    DeletionDelayed,
    /// [`crate::Log::rename`] is durable.
    Moved,
    /// The directory of a deleted log is removed.
    Deleted,
    /// An I/O error has failed the log, and its log directory must go offline.
    Failed {
        /// The error.
        cause: IoError,
    },
    /// The directory belonged to another topic and was renamed. A new log can be created once no
    /// checkpoint has an entry for the old one.
    Stray,
    /// Recovery has found files that it must not change, and the log has failed.
    Unreadable {
        /// The error message.
        message: String,
    },
}

/// The result of a timestamp search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundTimestamp {
    /// Its timestamp, in milliseconds since 1970.
    pub timestamp: i64,
    /// Its offset.
    pub offset: Offset,
    /// The epoch in which it was written.
    pub leader_epoch: LeaderEpoch,
}
