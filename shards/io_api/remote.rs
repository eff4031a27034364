//! Operations on the segments in an object store: Kafka's `RemoteStorageManager` (KIP-405).
//!
//! Positions and sizes refer to the original bytes. Object names, compression and encryption are
//! the driver's concern.

use std::sync::Arc;

use base::{Duration, LeaderEpoch, NodeId, Offset, PartitionIndex, Token, TopicId, Uuid};
use bytes::Bytes;

use crate::Part;

/// A copy that takes longer is cancelled. This tells when another broker's has surely ended.
pub const UPLOAD_DURATION_MAX: Duration = Duration::from_secs(6 * 3600);
/// The threads for downloads, for each of `remote.log.reader.threads`. Where Kafka has one read for
/// a consumer, prefetching has several downloads.
pub const DOWNLOADS_PER_READ: usize = 8;

/// How many operations of each kind a node runs at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteThreads {
    /// `remote.log.reader.threads`. Each allows [`DOWNLOADS_PER_READ`] downloads.
    pub readers: u32,
    /// `remote.log.manager.copier.thread.pool.size`.
    pub copiers: u32,
    /// `remote.log.manager.expiration.thread.pool.size`.
    pub deleters: u32,
}

/// An operation on one remote segment. It has exactly one [`RemoteEvent`], within a deadline.
/// Operations run concurrently and complete in any order.
#[derive(Debug)]
pub struct RemoteEffect {
    /// Returned with the outcome.
    pub token: Token,
    /// The segment.
    pub segment: RemoteSegment,
    /// What to do with it.
    pub operation: RemoteOperation,
}

/// The completion of a [`RemoteEffect`].
#[derive(Debug)]
pub struct RemoteEvent {
    /// The token of the effect.
    pub token: Token,
    /// The effect's result.
    pub result: RemoteResult<RemoteOutcome>,
}

/// What locates a segment's objects.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RemoteSegment {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The topic's id.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: PartitionIndex,
    /// The segment's base offset.
    pub start_offset: Offset,
    /// Unique to one attempt to copy.
    pub id: Uuid,
    /// What [`RemoteOutcome::Copied`] returned.
    pub custom_metadata: Option<Bytes>,
}

/// The operation of a [`RemoteEffect`].
#[derive(Debug)]
pub enum RemoteOperation {
    /// Stores the segment durably. A failure can leave objects, which `Delete` removes.
    /// → [`RemoteOutcome::Copied`]
    Copy(Box<SegmentUpload>),
    /// Reads the manifest. The other operations do not require it. → [`RemoteOutcome::Opened`]
    Open,
    /// Reads a whole index. One that was not uploaded is empty. → [`RemoteOutcome::Read`]
    ReadIndex(RemoteIndex),
    /// Reads up to `length` bytes of the log; fewer only where it ends. → [`RemoteOutcome::Read`]
    Read {
        /// The first byte.
        position: u64,
        /// At most this many bytes.
        length: u32,
    },
    /// Removes the objects and unfinished uploads, after cancelling this node's `Copy` of the
    /// segment. A missing segment is a success. → [`RemoteOutcome::Deleted`]
    Delete,
}

/// The content of a segment. The copy fails if a file is shorter than its slice or is revoked.
#[derive(Debug)]
pub struct SegmentUpload {
    /// Recorded in the manifest.
    pub description: SegmentDescription,
    /// The record batches.
    pub log: Part,
    /// Sees each byte of `log` once, in order. A refusal fails the copy as corrupt.
    pub check: Option<Arc<dyn UploadCheck>>,
    /// The content of `.index`.
    pub offset_index: Part,
    /// The content of `.timeindex`.
    pub time_index: Part,
    /// The content of the `.snapshot` at the next segment's base offset.
    pub producer_snapshot: Part,
    /// The text of `leader-epoch-checkpoint`, up to the segment's end.
    pub leader_epochs: Part,
    /// The content of `.txnindex`, if the segment has one.
    pub transaction_index: Option<Part>,
}

/// Validates a log while its upload reads it, which saves a second read of the disk.
pub trait UploadCheck: std::fmt::Debug + Send + Sync {
    /// Whether the log is valid up to the end of its next bytes.
    fn accepts(&self, bytes: &[u8]) -> bool;
}

/// The segment's metadata as its manifest repeats it, so that the store describes itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentDescription {
    /// The last offset, inclusive.
    pub end_offset: Offset,
    /// The largest timestamp.
    pub max_timestamp_ms: i64,
    /// The broker that copies.
    pub broker_id: NodeId,
    /// When the copy started.
    pub event_timestamp_ms: i64,
    /// Each epoch with its first offset in the segment, ascending.
    pub leader_epochs: Vec<(LeaderEpoch, Offset)>,
}

/// A file that accompanies a segment's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RemoteIndex {
    /// [`SegmentUpload::offset_index`].
    Offset,
    /// [`SegmentUpload::time_index`].
    Time,
    /// [`SegmentUpload::producer_snapshot`].
    ProducerSnapshot,
    /// [`SegmentUpload::leader_epochs`].
    LeaderEpoch,
    /// [`SegmentUpload::transaction_index`].
    Transaction,
}

/// The result of a [`RemoteOperation`] that succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RemoteOutcome {
    /// The segment is stored.
    Copied {
        /// To be recorded, and passed in [`RemoteSegment::custom_metadata`].
        custom_metadata: Option<Bytes>,
    },
    /// The manifest was read.
    Opened {
        /// The size of the log.
        size: u64,
        /// Positive. A read of a compressed or encrypted log downloads each chunk that it touches.
        chunk_size: u32,
        /// Whether the log is stored unchanged, so that a read downloads only its range.
        is_plain: bool,
    },
    /// The requested bytes.
    Read(Bytes),
    /// Nothing of the segment remains.
    Deleted,
}

/// The result of an operation on the store.
pub type RemoteResult<T> = Result<T, RemoteError>;

/// Why an operation on the store failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct RemoteError {
    /// What the caller can act on.
    pub kind: RemoteErrorKind,
    /// The cause, for the operator: one line without secrets.
    pub message: String,
}

impl RemoteError {
    /// An error of `kind`.
    pub fn new(kind: RemoteErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }
}

/// The class of a [`RemoteError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemoteErrorKind {
    /// An object or the local file of a copy is missing.
    NotFound,
    /// An object is malformed, too short, or fails authentication, or a copy fails its check.
    Corrupt,
    /// The store refused the credentials, or the key of an encrypted segment is not configured.
    Denied,
    /// The store failed or did not answer in time.
    Unavailable,
    /// The node's queue is full. Nothing was attempted.
    Busy,
}

/// For drivers: receives the result of an operation, on any thread.
pub type RemoteCallback = Box<dyn FnOnce(RemoteResult<RemoteOutcome>) + Send>;

/// For drivers: charges the bytes that a copy is about to read from the local disk, on any thread.
/// It returns the time that the copy must wait first.
pub type ReadPace = Box<dyn Fn(usize) -> Duration + Send>;

/// For drivers: performs operations on threads of its own.
pub trait RemoteStorage: std::fmt::Debug + Send + Sync {
    /// Queues the operation without waiting for it.
    fn submit(
        &self,
        segment: RemoteSegment,
        operation: RemoteOperation,
        pace: ReadPace,
        done: RemoteCallback,
    );

    /// Changes the limits. Running operations continue.
    fn resize(&self, threads: RemoteThreads);
}
