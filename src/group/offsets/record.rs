//! Offset records, as Kafka 4.4 writes them.

use coordinator::{KeyValue, RecordSlices};
use protocol::{
    EncodeError, GroupRecord, Message, OffsetCommitKey, OffsetCommitValue, Str, Writer,
};

use super::store::{OffsetAndMetadata, TopicPartition};

/// The record type with which an offset's key starts.
const OFFSET_TYPE: i16 = 1;
/// The version of an offset's value.
const OFFSET_VERSION: i16 = 4;
/// The only version with an expiry time.
const OFFSET_VERSION_EXPIRING: i16 = 1;

/// Where a record is in a buffer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordSpan {
    start: usize,
    value_start: usize,
    end: usize,
}

impl RecordSpan {
    pub(crate) fn slices(self, buffer: &[u8]) -> RecordSlices<'_> {
        (&buffer[self.start..self.value_start], Some(&buffer[self.value_start..self.end]))
    }
}

/// Appends a committed offset to `buffer`; an error when its metadata is too long for the version.
pub(crate) fn append_offset(
    buffer: &mut Vec<u8>,
    group: &Str,
    topic_partition: &TopicPartition,
    committed: &OffsetAndMetadata,
) -> Result<RecordSpan, EncodeError> {
    let value = OffsetCommitValue {
        offset: committed.offset,
        leader_epoch: committed.leader_epoch,
        metadata: committed.metadata.clone(),
        commit_timestamp: committed.commit_timestamp_ms,
        expire_timestamp: committed.expire_timestamp_ms.unwrap_or(-1),
        topic_id: committed.topic_id,
        ..Default::default()
    };
    let expires = committed.expire_timestamp_ms.is_some();
    let version = if expires { OFFSET_VERSION_EXPIRING } else { OFFSET_VERSION };
    Writer::append_to(buffer, |writer| {
        let start = writer.len();
        writer.i16(OFFSET_TYPE);
        offset_key(group, topic_partition).encode(writer, 0);
        let value_start = writer.len();
        writer.i16(version);
        value.encode(writer, version);
        RecordSpan { start, value_start, end: writer.len() }
    })
}

/// An offset's tombstone.
pub(crate) fn offset_tombstone(group: &Str, topic_partition: &TopicPartition) -> KeyValue {
    let record = GroupRecord::OffsetCommit(offset_key(group, topic_partition), None);
    let (key, value) = record.encode(OFFSET_VERSION).expect("string lengths were validated");
    KeyValue { key, value }
}

fn offset_key(group: &Str, (topic, partition): &TopicPartition) -> OffsetCommitKey {
    let (group, topic) = (group.clone(), topic.clone());
    OffsetCommitKey { group, topic, partition: *partition, ..Default::default() }
}

#[cfg(test)]
mod tests {
    use base::Uuid;

    use super::*;

    #[test]
    fn appended_offsets_have_the_bytes_of_the_generated_records() {
        let (group, partition, mut buffer) = ("g".into(), ("t".into(), 3), Vec::new());
        for (expire_timestamp_ms, version) in [(None, 4), (Some(9), 1)] {
            let committed = OffsetAndMetadata {
                offset: 5,
                leader_epoch: -1,
                metadata: "m".into(),
                commit_timestamp_ms: 7,
                expire_timestamp_ms,
                topic_id: Uuid::ZERO,
            };
            let span = append_offset(&mut buffer, &group, &partition, &committed).unwrap();
            let value = OffsetCommitValue {
                offset: 5,
                metadata: "m".into(),
                commit_timestamp: 7,
                expire_timestamp: expire_timestamp_ms.unwrap_or(-1),
                ..Default::default()
            };
            let record = GroupRecord::OffsetCommit(offset_key(&group, &partition), Some(value));
            let (key, value) = record.encode(version).unwrap();
            assert_eq!(span.slices(&buffer), KeyValue { key, value }.as_slices());
        }
    }
}
