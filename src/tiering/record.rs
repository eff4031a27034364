//! The records of `__remote_log_metadata`, and the partition that each goes to.
//!
//! Kafka stops reading the topic at a record that it does not know, so there are no others.

use base::{LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId, Uuid};
use bytes::Bytes;
use io_api::SegmentDescription;
use protocol::remote_log_segment_metadata_record as added;
use protocol::remote_log_segment_metadata_update_record as updated;
use protocol::remote_partition_delete_metadata_record as deleted;
use protocol::{
    DecodeError, Message, Reader, RemoteLogSegmentMetadataRecord,
    RemoteLogSegmentMetadataUpdateRecord, RemotePartitionDeleteMetadataRecord, Writer,
};

use crate::segment::{PartitionId, Segment, SegmentState};

/// The topic that records the remote segments of a cluster.
pub const METADATA_TOPIC: &str = "__remote_log_metadata";

const FRAME_VERSION: u32 = 1;
const SEGMENT_TYPE: u32 = 0;
const UPDATE_TYPE: u32 = 1;
const PARTITION_DELETE_TYPE: u32 = 2;
const PARTITION_DELETE_MARKED: i8 = 0;
const PARTITION_DELETE_FINISHED: i8 = 2;

/// The partition of the metadata topic that has the records of a partition
/// (`RemoteLogMetadataTopicPartitioner`). `count` is the metadata topic's number of partitions.
pub fn metadata_partition(topic: TopicId, partition: PartitionIndex, count: i32) -> PartitionIndex {
    let id = u128::from_be_bytes(topic.0);
    let fold = |half: u64| (half ^ (half >> 32)) as u32;
    let parts = [fold(id as u64), fold((id >> 64) as u64), partition.0.cast_unsigned()];
    let hash = parts.into_iter().fold(1u32, |hash, part| hash.wrapping_mul(31).wrapping_add(part));
    // MurmurHash2 of four big-endian bytes, with the seed of Kafka's partitioners.
    let mix = |value: u32| value.wrapping_mul(0x5bd1_e995);
    let word = mix(hash.swap_bytes());
    let hash = mix(0x9747_b28c ^ 4) ^ mix(word ^ (word >> 24));
    let hash = mix(hash ^ (hash >> 13));
    PartitionIndex(((hash ^ (hash >> 15)) & 0x7fff_ffff).cast_signed() % count.max(1))
}

/// A record of the metadata topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The partition that it is about.
    pub partition: PartitionId,
    /// What happened.
    pub change: Change,
}

/// A change to a partition's remote segments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// In the topic, Kafka accepts only a segment in the state [`SegmentState::CopyStarted`].
    Add(Segment),
    /// A segment has entered a state.
    Update {
        /// The segment.
        id: Uuid,
        /// Its new state.
        state: SegmentState,
        /// What the store returned for the copy.
        custom_metadata: Option<Bytes>,
    },
    /// A user has deleted the partition's topic, or asked for the deletion of what remains of it.
    /// Kafka reads this record, but does not act on it.
    MarkDeleted,
    /// The partition's objects have all been deleted. No broker writes this.
    Clear,
}

impl Record {
    /// Reads a record's value. `None` is a valid record that changes no segment.
    ///
    /// # Errors
    /// Why it is malformed.
    pub fn decode(value: Bytes) -> Result<Option<Self>, String> {
        let text = |error: DecodeError| error.to_string();
        let reader = &mut Reader::new(value);
        let mut number = || reader.unsigned_varint().map_err(text);
        match [number()?, number()?, number()?] {
            [FRAME_VERSION, SEGMENT_TYPE, 0] => {
                Self::of_segment(&Message::decode(reader, 0).map_err(text)?).map(Some)
            }
            [FRAME_VERSION, UPDATE_TYPE, 0] => {
                Self::of_update(Message::decode(reader, 0).map_err(text)?).map(Some)
            }
            [FRAME_VERSION, PARTITION_DELETE_TYPE, 0] => {
                let body = RemotePartitionDeleteMetadataRecord::decode(reader, 0).map_err(text)?;
                let name = &body.topic_id_partition;
                let partition = partition_id(&name.name, name.id, name.partition);
                Ok(match body.remote_partition_delete_state {
                    PARTITION_DELETE_MARKED => {
                        Some(Self { partition, change: Change::MarkDeleted })
                    }
                    PARTITION_DELETE_FINISHED => Some(Self { partition, change: Change::Clear }),
                    _ => None,
                })
            }
            [frame, kind, version] => {
                Err(format!("unknown type {kind}, version {version} or frame version {frame}"))
            }
        }
    }

    /// The record's value, as `broker` writes it at `now_ms`. Its key is null.
    ///
    /// # Panics
    /// For [`Change::Clear`].
    pub fn encode(&self, broker: NodeId, now_ms: i64) -> Bytes {
        let (id, state, custom_metadata) = match &self.change {
            Change::Add(segment) => return encode_segment(&self.partition, segment, broker),
            Change::Update { id, state, custom_metadata } => (*id, *state, custom_metadata.clone()),
            Change::MarkDeleted => return encode_deletion_mark(&self.partition, broker, now_ms),
            Change::Clear => unreachable!("the end of a partition's deletion is only read"),
        };
        let topic_id_partition = updated::TopicIdPartitionEntry {
            name: (*self.partition.topic).into(),
            id: self.partition.topic_id,
            partition: self.partition.partition.0,
            ..Default::default()
        };
        let id = updated::RemoteLogSegmentIdEntry { topic_id_partition, id, ..Default::default() };
        let body = RemoteLogSegmentMetadataUpdateRecord {
            remote_log_segment_id: id,
            broker_id: broker.0,
            event_timestamp_ms: now_ms,
            custom_metadata,
            remote_log_segment_state: state as i8,
            ..Default::default()
        };
        frame(UPDATE_TYPE, &body)
    }

    fn of_segment(body: &RemoteLogSegmentMetadataRecord) -> Result<Self, String> {
        let (start, end) = (body.start_offset, body.end_offset);
        let epochs = body.segment_leader_epochs.iter();
        let epochs: Vec<_> =
            epochs.map(|it| (LeaderEpoch(it.leader_epoch), Offset(it.offset))).collect();
        if start < 0 || end < start || end == i64::MAX {
            return Err(format!("invalid offset range from {start} to {end}"));
        }
        let is_ordered = epochs.is_sorted_by(|a, b| a.0 < b.0 && a.1 <= b.1);
        if !is_ordered || epochs.last().is_none_or(|last| last.1.0 > end + 1) {
            return Err("invalid leader epochs".to_owned());
        }
        let size = u32::try_from(body.segment_size_in_bytes).map_err(|_| "negative size")?;
        let description = SegmentDescription {
            end_offset: Offset(end),
            max_timestamp_ms: body.max_timestamp_ms,
            broker_id: NodeId(body.broker_id),
            event_timestamp_ms: body.event_timestamp_ms,
            leader_epochs: epochs,
        };
        let added::RemoteLogSegmentIdEntry { topic_id_partition: name, id, .. } =
            &body.remote_log_segment_id;
        let mut segment =
            Segment::new(*id, Offset(start), &description, size, body.txn_index_empty);
        segment.state = state_of(body.remote_log_segment_state)?;
        segment.set_custom_metadata(body.custom_metadata.as_deref());
        if segment.state == SegmentState::DeleteFinished {
            return Err("a new segment is already deleted".to_owned());
        }
        let partition = partition_id(&name.name, name.id, name.partition);
        Ok(Self { partition, change: Change::Add(segment) })
    }

    fn of_update(body: RemoteLogSegmentMetadataUpdateRecord) -> Result<Self, String> {
        let updated::RemoteLogSegmentIdEntry { topic_id_partition: name, id, .. } =
            body.remote_log_segment_id;
        let state = state_of(body.remote_log_segment_state)?;
        Ok(Self {
            partition: partition_id(&name.name, name.id, name.partition),
            change: Change::Update { id, state, custom_metadata: body.custom_metadata },
        })
    }
}

pub(crate) fn encode_segment(partition: &PartitionId, segment: &Segment, broker: NodeId) -> Bytes {
    let topic_id_partition = added::TopicIdPartitionEntry {
        name: (*partition.topic).into(),
        id: partition.topic_id,
        partition: partition.partition.0,
        ..Default::default()
    };
    let epochs = segment.epochs().map(|(epoch, offset)| added::SegmentLeaderEpochEntry {
        leader_epoch: epoch.0,
        offset: offset.0,
        ..Default::default()
    });
    let body = RemoteLogSegmentMetadataRecord {
        remote_log_segment_id: added::RemoteLogSegmentIdEntry {
            topic_id_partition,
            id: segment.id,
            ..Default::default()
        },
        start_offset: segment.start_offset.0,
        end_offset: segment.end_offset.0,
        broker_id: broker.0,
        max_timestamp_ms: segment.max_timestamp_ms,
        event_timestamp_ms: segment.started_ms,
        segment_leader_epochs: epochs.collect(),
        segment_size_in_bytes: i32::try_from(segment.size_bytes).unwrap_or(i32::MAX),
        custom_metadata: segment.custom_metadata(),
        remote_log_segment_state: segment.state as i8,
        txn_index_empty: segment.is_transaction_index_empty,
        ..Default::default()
    };
    frame(SEGMENT_TYPE, &body)
}

pub(crate) fn encode_deletion_mark(partition: &PartitionId, broker: NodeId, now_ms: i64) -> Bytes {
    let topic_id_partition = deleted::TopicIdPartitionEntry {
        name: (*partition.topic).into(),
        id: partition.topic_id,
        partition: partition.partition.0,
        ..Default::default()
    };
    let body = RemotePartitionDeleteMetadataRecord {
        topic_id_partition,
        broker_id: broker.0,
        event_timestamp_ms: now_ms,
        remote_partition_delete_state: PARTITION_DELETE_MARKED,
        ..Default::default()
    };
    frame(PARTITION_DELETE_TYPE, &body)
}

fn frame(kind: u32, body: &impl Message) -> Bytes {
    let mut writer = Writer::default();
    for number in [FRAME_VERSION, kind, 0] {
        writer.unsigned_varint(number);
    }
    body.encode(&mut writer, 0);
    writer.into_bytes().expect("version 0 carries every field")
}

fn partition_id(topic: &str, topic_id: TopicId, partition: i32) -> PartitionId {
    PartitionId { topic: topic.into(), topic_id, partition: PartitionIndex(partition) }
}

fn state_of(code: i8) -> Result<SegmentState, String> {
    SegmentState::from_repr(code).ok_or_else(|| format!("unknown state {code}"))
}
