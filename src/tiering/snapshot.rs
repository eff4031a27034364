//! The local snapshot of one partition of the metadata topic.
//!
//! It is a sequence of record batches with one record for each segment, in its latest state, and
//! one for each partition with deleted segments or a deletion mark. A last batch has the trailer.
//! `docs/contributing/data_format.md` specifies it.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId, Uuid};
use bytes::{Buf, BufMut, Bytes};
use io_api::{Tunable, Tuning};
use records::{BatchBuilder, Compression, NewRecord};

use crate::index::SegmentIndex;
use crate::record::{encode_deletion_mark, encode_segment};
use crate::segment::PartitionId;

/// The key of the trailer, which includes the format's version. Segments have no key.
pub(crate) const TRAILER_KEY: &[u8] = b"snapshot-1";
/// The key of a partition's [`SegmentIndex::deleted_end`].
pub(crate) const DELETED_KEY: &[u8] = b"deleted";
const TRAILER_BYTES: usize = 40;
const RECORDS_PER_BATCH: Tunable = Tunable::new("remote snapshot batch", 1, 256);

/// How far a partition of the metadata topic has been read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) topic: TopicId,
    pub(crate) partition: PartitionIndex,
    pub(crate) offset: Offset,
    /// The epoch of the record before `offset`, by which the leader detects a truncation.
    pub(crate) last_epoch: LeaderEpoch,
}

/// Combines the checksums of the batches. It detects a file that was replaced while being read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Digest(u64);

impl Digest {
    pub(crate) fn add(&mut self, crc: u32) {
        self.0 = self.0.wrapping_mul(31).wrapping_add(crc.into());
    }
}

pub(crate) fn read_trailer(mut value: &[u8]) -> Option<(Position, Digest)> {
    (value.len() == TRAILER_BYTES).then(|| {
        let position = Position {
            topic: Uuid(value.get_u128().to_be_bytes()),
            partition: PartitionIndex(value.get_i32()),
            offset: Offset(value.get_i64()),
            last_epoch: LeaderEpoch(value.get_i32()),
        };
        (position, Digest(value.get_u64()))
    })
}

pub(crate) fn read_deleted_end(mut value: &[u8]) -> Option<(PartitionId, Offset)> {
    let topic_id = Uuid(value.try_get_u128().ok()?.to_be_bytes());
    let partition = PartitionIndex(value.try_get_i32().ok()?);
    let end = Offset(value.try_get_i64().ok()?);
    Some((PartitionId { topic: str::from_utf8(value).ok()?.into(), topic_id, partition }, end))
}

fn write_deleted_end(index: &SegmentIndex) -> Vec<u8> {
    let PartitionId { topic, topic_id, partition } = index.partition();
    let mut value = topic_id.0.to_vec();
    value.put_i32(partition.0);
    value.put_i64(index.deleted_end().0);
    value.put_slice(topic.as_bytes());
    value
}

/// Encodes a snapshot, one batch at a time.
#[derive(Debug)]
pub(crate) struct SnapshotWriter {
    position: Position,
    indexes: VecDeque<Arc<SegmentIndex>>,
    /// The segments of the first index that are in `content`.
    written: usize,
    content: Vec<u8>,
    digest: Digest,
}

impl SnapshotWriter {
    pub(crate) fn new(position: Position, indexes: VecDeque<Arc<SegmentIndex>>) -> Self {
        Self { position, indexes, written: 0, content: Vec::new(), digest: Digest::default() }
    }

    pub(crate) fn partition(&self) -> PartitionIndex {
        self.position.partition
    }

    /// Adds a batch, and returns the file after the last.
    pub(crate) fn advance(&mut self, tuning: Tuning) -> Option<Bytes> {
        let mut builder = BatchBuilder::new(Offset(0), Compression::None);
        while let room @ 1.. =
            RECORDS_PER_BATCH.count(tuning).saturating_sub(builder.record_count())
            && let Some(index) = self.indexes.front()
        {
            for segment in index.segments().skip(self.written).take(room) {
                let value = encode_segment(index.partition(), segment, NodeId::NONE);
                builder.append(&NewRecord { value: Some(&value), ..NewRecord::default() });
                self.written += 1;
            }
            if self.written < index.segments().len() {
                break;
            }
            if index.deleted_end() > Offset(0) {
                let (key, value) = (Some(DELETED_KEY), write_deleted_end(index));
                builder.append(&NewRecord { key, value: Some(&value), ..NewRecord::default() });
            }
            if index.is_marked_deleted() {
                let value = encode_deletion_mark(index.partition(), NodeId::NONE, 0);
                builder.append(&NewRecord { value: Some(&value), ..NewRecord::default() });
            }
            self.indexes.pop_front();
            self.written = 0;
        }
        let is_last = builder.record_count() == 0;
        if is_last {
            let (key, value) = (Some(TRAILER_KEY), self.trailer());
            builder.append(&NewRecord { key, value: Some(&value), ..NewRecord::default() });
        }
        let batch = builder.build();
        self.digest.add(batch.header().crc);
        self.content.extend_from_slice(batch.bytes());
        is_last.then(|| std::mem::take(&mut self.content).into())
    }

    fn trailer(&self) -> Vec<u8> {
        let mut value = self.position.topic.0.to_vec();
        value.put_i32(self.position.partition.0);
        value.put_i64(self.position.offset.0);
        value.put_i32(self.position.last_epoch.0);
        value.put_u64(self.digest.0);
        value
    }
}
