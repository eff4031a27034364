//! Offset records, as Kafka 4.4 writes them.

use coordinator::KeyValue;
use protocol::{EncodeError, GroupRecord, OffsetCommitKey, OffsetCommitValue, Str};

use super::store::{OffsetAndMetadata, TopicPartition};

/// The version of an offset's value.
const OFFSET_VERSION: i16 = 4;
/// The only version with an expiry time.
const OFFSET_VERSION_EXPIRING: i16 = 1;

fn offset_record(
    group: &Str,
    topic_partition: &TopicPartition,
    value: Option<OffsetCommitValue>,
    version: i16,
) -> Result<KeyValue, EncodeError> {
    let key = OffsetCommitKey {
        group: group.clone(),
        topic: topic_partition.0.clone(),
        partition: topic_partition.1,
        ..Default::default()
    };
    let (key, value) = GroupRecord::OffsetCommit(key, value).encode(version)?;
    Ok(KeyValue { key, value })
}

/// A committed offset; an error when its metadata is too long for the version.
pub(crate) fn offset_commit(
    group: &Str,
    topic_partition: &TopicPartition,
    committed: &OffsetAndMetadata,
) -> Result<KeyValue, EncodeError> {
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
    offset_record(group, topic_partition, Some(value), version)
}

/// An offset's tombstone.
pub(crate) fn offset_tombstone(group: &Str, topic_partition: &TopicPartition) -> KeyValue {
    offset_record(group, topic_partition, None, OFFSET_VERSION)
        .expect("string lengths were validated")
}
