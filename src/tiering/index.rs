//! The remote segments of one partition (`RemoteLogMetadataCache`).
//!
//! Replicas roll at different offsets, so segments can overlap. The records have no fencing token,
//! so after an unclean election some belong to another log. Lookups therefore take a [`Lineage`].

use std::cmp::Reverse;

use base::{LeaderEpoch, Offset, Uuid};
use io_api::RemoteSegment;

use crate::lineage::Lineage;
use crate::record::Change;
use crate::segment::{PartitionId, Segment, SegmentState};
use crate::segment_list::SegmentList;

/// The segments of a partition whose objects may exist. Clones share most of their memory.
#[derive(Clone, Debug)]
pub struct SegmentIndex {
    partition: PartitionId,
    segments: SegmentList,
    /// No segment ends further from its start. It bounds the search for overlapping ones.
    span_max: i64,
    deleted_end: Offset,
    is_marked_deleted: bool,
}

/// A finished segment with records of a replica's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Located<'a> {
    /// The segment.
    pub segment: &'a Segment,
    /// The last offset that may be read from it. After an unclean election, this can be below the
    /// segment's end.
    pub last_offset: Offset,
}

impl SegmentIndex {
    /// An index without segments.
    pub fn new(partition: PartitionId) -> Self {
        let segments = SegmentList::default();
        let (deleted_end, is_marked_deleted) = (Offset(0), false);
        Self { partition, segments, span_max: 0, deleted_end, is_marked_deleted }
    }

    /// The partition.
    pub fn partition(&self) -> &PartitionId {
        &self.partition
    }

    /// Replays a record. One that is repeated or comes too late has no effect.
    pub fn apply(&mut self, change: Change) {
        match change {
            Change::Add(segment) => self.add(segment),
            Change::Update { id, state, custom_metadata } => {
                let Some(position) = self.segments.position(id) else { return };
                let segment = self.segments.get_mut(position);
                if !segment.state.may_become(state) {
                    return;
                }
                if segment.is_finished() {
                    segment.was_finished = true;
                    self.deleted_end = self.deleted_end.max(segment.end_offset.plus(1));
                }
                segment.state = state;
                segment.set_custom_metadata(custom_metadata.as_deref());
                if state == SegmentState::DeleteFinished {
                    self.segments.remove(position);
                }
            }
            Change::MarkDeleted => self.is_marked_deleted = true,
            Change::Clear => *self = Self::new(self.partition.clone()),
        }
    }

    /// All segments, in any state, by start offset.
    pub fn segments(&self) -> impl ExactSizeIterator<Item = &Segment> + DoubleEndedIterator {
        self.segments.iter()
    }

    /// Whether it has replayed [`Change::MarkDeleted`].
    pub fn is_marked_deleted(&self) -> bool {
        self.is_marked_deleted
    }

    /// The finished segments of another history of the partition, for a log whose first record is
    /// at `log_start` and has `first_epoch`. A replica that lost its disk, or an unclean election,
    /// has left them behind. They may be the only copy of their records.
    ///
    /// There are none unless the other segments reach `local_start`: the epoch may be wrong.
    pub fn orphans(
        &self,
        [log_start, local_start]: [Offset; 2],
        first_epoch: LeaderEpoch,
    ) -> impl Iterator<Item = &Segment> {
        let finished = || self.segments.iter().filter(|it| it.is_finished());
        let own = finished().filter(|it| it.last_epoch() >= first_epoch);
        let covered = own.fold(log_start, |end, it| match it.start_offset <= end {
            true => end.max(it.end_offset.plus(1)),
            false => end,
        });
        finished().filter(move |it| {
            covered >= local_start && it.end_offset >= log_start && it.last_epoch() < first_epoch
        })
    }

    /// The offset after the last finished segment whose deletion has begun. It distinguishes
    /// records that were deleted from those whose metadata is lost.
    pub(crate) fn deleted_end(&self) -> Offset {
        self.deleted_end
    }

    /// Whether the deletions have passed `offset` and left nothing below it, so that a leader
    /// raises its log start above it.
    pub(crate) fn starts_above(&self, offset: Offset) -> bool {
        let first = self.segments().find(|it| it.is_finished());
        offset < self.deleted_end && first.is_none_or(|it| offset < it.start_offset)
    }

    pub(crate) fn set_deleted_end(&mut self, end: Offset) {
        self.deleted_end = end;
    }

    /// The finished segments that end at or above `offset`, in descending order.
    pub(crate) fn reaching(&self, offset: Offset) -> impl Iterator<Item = &Segment> {
        let earliest = offset.0.saturating_sub(self.span_max);
        let near = self.segments.iter().rev().take_while(move |it| it.start_offset.0 >= earliest);
        near.filter(move |it| it.is_finished() && it.end_offset >= offset)
    }

    /// The segment with this id, in any state.
    pub fn get(&self, id: Uuid) -> Option<&Segment> {
        Some(self.segments.get(self.segments.position(id)?))
    }

    /// The segment to read `offset` from: of those that have it, the one that reaches furthest.
    pub fn find(&self, lineage: Lineage<'_>, offset: Offset) -> Option<Located<'_>> {
        let locate = |segment| Some(Located { segment, last_offset: lineage.shared_end(segment)? });
        let found = self.covering(offset).filter_map(locate).filter(|it| it.last_offset >= offset);
        found.max_by_key(|it| (it.last_offset, Reverse(it.segment.end_offset)))
    }

    /// The consecutive segments to read from `offset` on. They end at the first missing offset.
    pub fn chain<'a>(
        &'a self,
        lineage: Lineage<'a>,
        offset: Offset,
    ) -> impl Iterator<Item = Located<'a>> {
        let next = move |previous: &Located<'_>| self.find(lineage, previous.last_offset.plus(1));
        std::iter::successors(self.find(lineage, offset), next)
    }

    /// What the store needs to find a segment's objects.
    pub fn address(&self, segment: &Segment) -> RemoteSegment {
        let PartitionId { topic, topic_id, partition } = self.partition.clone();
        let Segment { id, start_offset, .. } = *segment;
        let custom_metadata = segment.custom_metadata();
        RemoteSegment { topic, topic_id, partition, start_offset, id, custom_metadata }
    }

    /// The finished segments whose range includes `offset`.
    pub fn covering(&self, offset: Offset) -> impl Iterator<Item = &Segment> {
        let earliest = offset.0.saturating_sub(self.span_max);
        let near = self.segments.down_from(offset);
        near.take_while(move |it| it.start_offset.0 >= earliest)
            .filter(move |it| it.is_finished() && it.end_offset >= offset)
    }

    fn add(&mut self, segment: Segment) {
        let start = segment.start_offset;
        let alike = self.segments.down_from(start).take_while(|it| it.start_offset == start);
        if alike.map(|it| it.id).all(|id| id != segment.id) {
            self.span_max = self.span_max.max(segment.end_offset.0 - start.0);
            self.segments.insert(segment);
        }
    }
}
