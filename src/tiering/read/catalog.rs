//! What reads need to know about a log's remote segments, and how they fail.

use std::fmt::Display;
use std::ops::Range;
use std::sync::Arc;

use base::{Instant, LeaderEpoch, Offset, Token, Uuid};
use io_api::{RemoteError, RemoteErrorKind, RemoteSegment};

use crate::index::{Located, SegmentIndex};
use crate::lineage::Lineage;

/// Batches up to this size stay readable after `max.message.bytes` is lowered. Requests have
/// 100 MiB by default.
const BATCH_BYTES_MAX: usize = 256 << 20;

/// The remote segments of a shard's logs.
pub trait Catalog {
    /// From the log start offset to the local log start offset.
    fn remote_offsets(&self, log: Token) -> Range<Offset>;

    /// A segment that has this replica's record at `offset`.
    fn span(&self, log: Token, offset: Offset) -> Result<Span, Failure>;

    /// Whether the metadata was read at `since` or later, and still has the segment as finished.
    fn confirms(&self, log: Token, segment: Uuid, since: Instant) -> bool;
}

/// A remote segment, as far as it belongs to one replica's history.
#[derive(Clone, Debug)]
pub struct Span {
    /// Its objects.
    pub(super) segment: Arc<RemoteSegment>,
    /// The size of its log.
    pub(super) size: usize,
    /// The offset after the segment.
    pub(super) segment_end: Offset,
    /// The offset after the records that may be read.
    pub(super) end: Offset,
    /// The largest timestamp of the whole segment.
    pub(super) max_timestamp: i64,
    /// False if its transaction index is known to be empty.
    pub(super) has_aborts: bool,
    /// The segment's leader epochs with their first offsets, ascending.
    pub(super) epochs: Vec<(LeaderEpoch, Offset)>,
    /// A batch with a larger length counts as corrupt, and is not downloaded.
    pub(super) batch_bytes_max: usize,
}

impl Span {
    /// The span of a replica's record. `index` is `None` while the metadata is loading.
    pub fn find(
        index: Option<&SegmentIndex>,
        lineage: Lineage<'_>,
        offset: Offset,
    ) -> Result<Self, Failure> {
        let index = index.ok_or_else(|| {
            Failure::new(FailureKind::NotReady, "the remote log metadata is not loaded".into())
        })?;
        let Located { segment, last_offset } =
            index.find(lineage, offset).ok_or_else(|| Failure::of_gap(index, offset))?;
        Ok(Self {
            segment: Arc::new(index.address(segment)),
            size: segment.size_bytes as usize,
            segment_end: segment.end_offset.plus(1),
            end: last_offset.plus(1),
            max_timestamp: segment.max_timestamp_ms,
            has_aborts: !segment.is_transaction_index_empty,
            epochs: segment.epochs().collect(),
            batch_bytes_max: BATCH_BYTES_MAX,
        })
    }

    /// Also accepts the batches that the topic's `max.message.bytes` allows.
    #[must_use]
    pub fn with_message_bytes_max(self, bytes: usize) -> Self {
        Self { batch_bytes_max: self.batch_bytes_max.max(bytes), ..self }
    }

    pub(super) fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        let reached = self.epochs.partition_point(|(_, start)| *start <= offset);
        Some(self.epochs.get(reached.checked_sub(1)?)?.0)
    }
}

/// Why remote records cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The class of the failure, which decides the client's error code.
    pub kind: FailureKind,
    /// The cause, for the operator.
    pub message: String,
    /// The download that the store has refused, if that is the cause.
    pub(super) download: Option<FailedDownload>,
}

/// A download that has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FailedDownload {
    pub(super) segment: Uuid,
    pub(super) at: Instant,
    /// Whether the store lacks the object.
    pub(super) is_missing: bool,
}

/// The class of a [`Failure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The remote log metadata is loading, or does not show yet whether the records were deleted.
    NotReady,
    /// The records and all before them were deleted, but the replica's log start is still lower.
    Deleted,
    /// The store is down, refuses the request or lacks the object, or no segment is known.
    Unavailable,
    /// An object has the wrong content.
    Corrupt,
}

impl Failure {
    pub(super) fn corrupt(segment: &RemoteSegment, reason: impl Display) -> Self {
        Self::in_segment(FailureKind::Corrupt, segment, reason)
    }

    pub(super) fn of_store(now: Instant, segment: &RemoteSegment, error: &RemoteError) -> Self {
        let kind = match error.kind {
            RemoteErrorKind::Corrupt => FailureKind::Corrupt,
            _ => FailureKind::Unavailable,
        };
        let is_missing = error.kind == RemoteErrorKind::NotFound;
        let download = Some(FailedDownload { segment: segment.id, at: now, is_missing });
        Self { download, ..Self::in_segment(kind, segment, error) }
    }

    fn new(kind: FailureKind, message: String) -> Self {
        Self { kind, message, download: None }
    }

    /// Only a recorded deletion explains an offset without a segment.
    fn of_gap(index: &SegmentIndex, offset: Offset) -> Self {
        let kind = if index.starts_above(offset) {
            FailureKind::Deleted
        } else if offset < index.deleted_end() {
            FailureKind::NotReady
        } else {
            FailureKind::Unavailable
        };
        Self::new(kind, format!("no remote segment of this replica's history has offset {offset}"))
    }

    fn in_segment(kind: FailureKind, segment: &RemoteSegment, reason: impl Display) -> Self {
        let message = format!("segment {:020}-{}: {reason}", segment.start_offset.0, segment.id);
        Self::new(kind, message)
    }
}
