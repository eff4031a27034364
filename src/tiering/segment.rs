//! What the metadata topic says about one remote segment (`RemoteLogSegmentMetadata`).

use std::sync::Arc;

use base::{LeaderEpoch, Offset, PartitionIndex, TopicId, Uuid};
use bytes::Bytes;
use io_api::SegmentDescription;

/// Identifies a partition.
pub type Key = (TopicId, PartitionIndex);

/// A partition as the records and the objects name it (`TopicIdPartition`).
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{}-{partition}", self.topic.escape_debug())]
pub struct PartitionId {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The topic's id.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: PartitionIndex,
}

impl PartitionId {
    /// Its key.
    pub fn key(&self) -> Key {
        (self.topic_id, self.partition)
    }
}

/// The life cycle of a remote segment, with Kafka's codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::FromRepr)]
#[repr(i8)]
pub enum SegmentState {
    /// Its objects may be incomplete.
    CopyStarted = 0,
    /// The only state in which it can be read.
    CopyFinished = 1,
    /// Its objects may be gone.
    DeleteStarted = 2,
    /// Its objects are gone.
    DeleteFinished = 3,
}

impl SegmentState {
    pub(crate) fn may_become(self, next: Self) -> bool {
        use SegmentState::*;
        matches!(
            (self, next),
            (CopyStarted, CopyFinished)
                | (CopyStarted | CopyFinished, DeleteStarted)
                | (DeleteStarted, DeleteFinished)
        )
    }
}

/// One attempt to copy a segment. It takes 72 bytes, unless it has several epochs or custom
/// metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Segment {
    /// The id, which is unique to the attempt.
    pub id: Uuid,
    /// The base offset.
    pub start_offset: Offset,
    /// The last offset, inclusive.
    pub end_offset: Offset,
    /// The largest timestamp of its records.
    pub max_timestamp_ms: i64,
    /// When the copy started, by the clock of the broker that made it.
    pub started_ms: i64,
    /// The size of its log.
    pub size_bytes: u32,
    /// Its latest state.
    pub state: SegmentState,
    /// True only if it is known to have no abort marker.
    pub is_transaction_index_empty: bool,
    /// Whether its deletion is known to have begun after the end of its copy.
    pub(crate) was_finished: bool,
    last_epoch: LeaderEpoch,
    details: Option<Box<Details>>,
}

/// The fields that most segments do not need.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Details {
    /// Empty if one epoch spans the segment.
    epochs: Box<[(LeaderEpoch, Offset)]>,
    custom_metadata: Option<Box<[u8]>>,
}

impl Segment {
    /// A segment in the state [`SegmentState::CopyStarted`].
    pub fn new(
        id: Uuid,
        start_offset: Offset,
        description: &SegmentDescription,
        size_bytes: u32,
        is_transaction_index_empty: bool,
    ) -> Self {
        let epochs = description.leader_epochs.as_slice();
        let last_epoch = epochs.last().map_or(LeaderEpoch::NONE, |last| last.0);
        let details = || Box::new(Details { epochs: epochs.into(), custom_metadata: None });
        Self {
            id,
            start_offset,
            end_offset: description.end_offset,
            max_timestamp_ms: description.max_timestamp_ms,
            started_ms: description.event_timestamp_ms,
            size_bytes,
            state: SegmentState::CopyStarted,
            is_transaction_index_empty,
            was_finished: false,
            last_epoch,
            details: (epochs != [(last_epoch, start_offset)]).then(details),
        }
    }

    /// Whether it can be read.
    pub fn is_finished(&self) -> bool {
        self.state == SegmentState::CopyFinished
    }

    /// Whether its copy is known to have finished, even if its deletion has begun since.
    pub(crate) fn has_ever_finished(&self) -> bool {
        self.is_finished() || self.was_finished
    }

    /// Each epoch with its first offset in the segment, ascending.
    pub fn epochs(&self) -> impl DoubleEndedIterator<Item = (LeaderEpoch, Offset)> + '_ {
        let listed = self.details.as_ref().map_or(&[][..], |details| &details.epochs);
        let only = listed.is_empty().then_some((self.last_epoch, self.start_offset));
        listed.iter().copied().chain(only)
    }

    /// Its highest epoch.
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.last_epoch
    }

    /// The epoch of an offset in the segment.
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.epochs().rfind(|(_, start)| *start <= offset).map(|(epoch, _)| epoch)
    }

    /// What the store returned for the copy.
    pub fn custom_metadata(&self) -> Option<Bytes> {
        self.details.as_ref()?.custom_metadata.as_deref().map(Bytes::copy_from_slice)
    }

    /// Copies the bytes, which would otherwise keep a whole fetch response in memory.
    pub(crate) fn set_custom_metadata(&mut self, bytes: Option<&[u8]>) {
        if let Some(bytes) = bytes {
            self.details.get_or_insert_default().custom_metadata = Some(bytes.into());
        }
    }
}
