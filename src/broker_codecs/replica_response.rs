//! A Fetch response, as a follower receives it.

use base::{LeaderEpoch, Offset, PartitionIndex};
use bytes::Bytes;
use protocol::{DecodeError, ErrorCode, FetchResponse, Message, Reader, Records};
use shard_messages::PartitionKey;

use crate::TOPIC_ID_FIRST_VERSION;
use crate::cursor::Cursor;

/// The size of a partition without records.
const PARTITION_BYTES_MIN: usize = 37;

/// The fields that a follower uses.
#[derive(Debug, Default, PartialEq)]
pub struct ReplicaResponse {
    /// The top-level error code.
    pub error: ErrorCode,
    /// The fetch session, or 0.
    pub session_id: i32,
    /// The partitions of all topics.
    pub partitions: Vec<ReplicaPartition>,
}

/// One partition of a [`ReplicaResponse`].
#[derive(Debug, PartialEq)]
pub struct ReplicaPartition {
    /// The partition.
    pub key: PartitionKey,
    /// Its error code.
    pub error: ErrorCode,
    /// Meaningless with an error.
    pub data: LeaderData,
}

/// What the leader has returned for a partition.
#[derive(Debug, PartialEq)]
pub struct LeaderData {
    /// A slice of the frame.
    pub records: Bytes,
    /// The leader's high watermark.
    pub high_watermark: Offset,
    /// The leader's log start offset.
    pub log_start: Offset,
    /// The last common epoch and its end offset on the leader, if the logs have diverged.
    pub diverging: Option<(LeaderEpoch, Offset)>,
}

impl ReplicaResponse {
    /// Fills an empty value.
    ///
    /// # Errors
    /// If the body is malformed.
    pub fn decode(&mut self, body: &Reader, version: i16) -> Result<(), DecodeError> {
        if self.read(body, version).is_none() {
            *self = FetchResponse::decode(&mut body.clone(), version)?.into();
        }
        Ok(())
    }

    pub(crate) fn read(&mut self, body: &Reader, version: i16) -> Option<()> {
        let mut fields = Cursor::new(body, true).filter(|_| version >= TOPIC_ID_FIRST_VERSION)?;
        let _throttle_time_ms = fields.i32()?;
        (self.error, self.session_id) = (ErrorCode(fields.i16()?), fields.i32()?);
        for _ in 0..fields.array()? {
            let topic = fields.uuid()?;
            let count = fields.array()?;
            self.partitions.reserve(fields.room_for(count, PARTITION_BYTES_MIN));
            for _ in 0..count {
                let key = PartitionKey { topic, partition: PartitionIndex(fields.i32()?) };
                let (error, high_watermark) = (ErrorCode(fields.i16()?), Offset(fields.i64()?));
                let (_last_stable_offset, log_start) = (fields.i64()?, Offset(fields.i64()?));
                // Aborted transactions.
                fields.no_elements()?;
                let (_preferred_replica, records) = (fields.i32()?, fields.records()?);
                fields.no_tags()?;
                let data = LeaderData { records, high_watermark, log_start, diverging: None };
                self.partitions.push(ReplicaPartition { key, error, data });
            }
            fields.no_tags()?;
        }
        fields.no_tags()
    }
}

impl From<FetchResponse> for ReplicaResponse {
    #[cold]
    fn from(response: FetchResponse) -> Self {
        let mut partitions = Vec::new();
        for topic in response.responses {
            partitions.extend(topic.partitions.into_iter().map(|it| {
                let (partition, diverging) =
                    (PartitionIndex(it.partition_index), it.diverging_epoch);
                let data = LeaderData {
                    records: match it.records {
                        Some(Records::Bytes(records)) => records,
                        _ => Bytes::new(),
                    },
                    high_watermark: Offset(it.high_watermark),
                    log_start: Offset(it.log_start_offset),
                    diverging: (diverging.end_offset >= 0)
                        .then_some((LeaderEpoch(diverging.epoch), Offset(diverging.end_offset))),
                };
                let key = PartitionKey { topic: topic.topic_id, partition };
                ReplicaPartition { key, error: it.error_code, data }
            }));
        }
        Self { error: response.error_code, session_id: response.session_id, partitions }
    }
}
