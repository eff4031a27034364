//! Writes to and reads from partition 0 of a topic, on its leader.

use base::Offset;
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::fetch_response::PartitionData;
use protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::produce_response::PartitionProduceResponse;
use protocol::{ErrorCode, FetchRequest, ListOffsetsRequest, ProduceRequest};
use records::{Batch, BatchBuilder, Compression, NewRecord};

use super::{Cluster, Pending};
use crate::cluster::requests::produce_request;

/// The last version of Produce and of Fetch that names topics instead of using their ids.
const VERSION: i16 = 12;

/// A key and a value. A record without a value is a tombstone.
pub type Record<'a> = (&'a str, Option<&'a [u8]>);

impl Cluster {
    /// Writes one record with the current time and `acks=all`, and returns its offset.
    #[track_caller]
    pub fn write(&mut self, topic: &str, record: Record<'_>) -> i64 {
        let response = self.produce(topic, &self.batch_of(topic, record));
        assert_eq!(response.error_code, ErrorCode::NONE, "{response:?}");
        response.base_offset
    }

    /// Sends one record with the current time on a new connection, without waiting.
    #[track_caller]
    pub fn begin_write(
        &mut self,
        topic: &str,
        acks: i16,
        record: Record<'_>,
    ) -> Pending<ProduceRequest> {
        self.begin_write_to(self.leader(topic, 0), topic, acks, record)
    }

    /// Like [`Self::begin_write`], to a node that need not lead.
    #[track_caller]
    pub fn begin_write_to(
        &mut self,
        node: usize,
        topic: &str,
        acks: i16,
        record: Record<'_>,
    ) -> Pending<ProduceRequest> {
        let request = produce_request(topic, acks, &self.batch_of(topic, record));
        let connection = self.connect(node);
        self.send(connection, VERSION, &request)
    }

    /// Waits until a write of [`Self::begin_write`] succeeds, and returns its offset.
    #[track_caller]
    pub fn finish_write(&mut self, write: Pending<ProduceRequest>) -> i64 {
        let response = self.receive(write).expect("the connection stays open");
        let partition = &response.responses[0].partition_responses[0];
        assert_eq!(partition.error_code, ErrorCode::NONE, "{response:?}");
        partition.base_offset
    }

    /// Sends a batch with `acks=all`.
    #[track_caller]
    pub fn produce(&mut self, topic: &str, batch: &Batch) -> PartitionProduceResponse {
        let request = produce_request(topic, -1, batch);
        let mut response = self.call_version(self.leader(topic, 0), VERSION, &request);
        response.responses.remove(0).partition_responses.remove(0)
    }

    /// Fetches as much as the broker allows, without waiting for records.
    #[track_caller]
    pub fn fetch(&mut self, topic: &str, fetch_offset: i64) -> PartitionData {
        let partition_max_bytes = i32::MAX;
        let partitions =
            vec![FetchPartition { fetch_offset, partition_max_bytes, ..Default::default() }];
        let topics = vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }];
        let request = FetchRequest { topics, ..Default::default() };
        let mut response = self.call_version(self.leader(topic, 0), VERSION, &request);
        response.responses.remove(0).partitions.remove(0)
    }

    /// The result of ListOffsets for a timestamp, or for a special value such as -2 (the log
    /// start offset), -1 (the high watermark) or -4 (the local log start offset).
    #[track_caller]
    pub fn list_offset(&mut self, topic: &str, timestamp: i64) -> i64 {
        let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
        let topics =
            vec![ListOffsetsTopic { name: topic.into(), partitions, ..Default::default() }];
        let request =
            ListOffsetsRequest { replica_id: -1, topics, timeout_ms: 30_000, ..Default::default() };
        let response = self.call(self.leader(topic, 0), &request);
        let partition = &response.topics[0].partitions[0];
        assert_eq!(partition.error_code, ErrorCode::NONE, "{response:?}");
        partition.offset
    }

    #[track_caller]
    fn batch_of(&self, topic: &str, (key, value): Record<'_>) -> Batch {
        let timestamp = self.wall_ms(self.leader(topic, 0));
        let mut builder = BatchBuilder::new(Offset(0), Compression::None);
        builder.append(&NewRecord { timestamp, key: Some(key.as_bytes()), value, headers: &[] });
        builder.build()
    }
}
