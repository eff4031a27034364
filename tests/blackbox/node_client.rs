//! Requests to one node that may fail at any moment, for tests that check each response.

use std::thread;
use std::time::{Duration, Instant};

use admin_client::PartitionInfo;
use admin_client::requests::{self, EARLIEST, LATEST};
use client::{Client, Fetched};
use protocol::{
    DeleteTopicsRequest, ErrorCode, FindCoordinatorRequest, InitProducerIdRequest, Records, Request,
};
use records::Batch;

use crate::connection::{self, produce_result};
use crate::{POLL_INTERVAL, WAIT_TIMEOUT};

const SHORT_TIMEOUT: Duration = Duration::from_secs(3);
const FETCH_BYTES_MAX: i32 = 4 << 20;
const ADMIN_TIMEOUT_MS: i32 = 30_000;

/// Unlike [`TestClient`](crate::TestClient), it neither follows leaders nor retries. A method
/// returns `None` if the connection fails, and the next one reconnects. The API versions are fixed.
#[derive(Debug)]
pub struct NodeClient {
    port: u16,
    timeout: Duration,
    client: Option<Client>,
}

/// A fetched record without headers, from an uncompressed batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlainRecord {
    /// The offset in the partition.
    pub offset: i64,
    /// The key, if any.
    pub key: Option<Vec<u8>>,
    /// Empty for a tombstone.
    pub value: Vec<u8>,
}

impl NodeClient {
    /// A client of a local port. It connects on first use.
    pub fn new(port: u16) -> Self {
        Self { port, timeout: WAIT_TIMEOUT, client: None }
    }

    /// A client with a timeout of three seconds, for a caller that can try another node.
    pub fn with_short_timeout(port: u16) -> Self {
        Self { timeout: SHORT_TIMEOUT, ..Self::new(port) }
    }

    /// Sends a request in this version. Panics on a malformed request or response.
    pub fn call<R: Request>(&mut self, version: i16, request: &R) -> Option<R::Response> {
        let mut client = self.client.take().or_else(|| self.connect())?;
        match client.call_at(version, request) {
            Ok(response) => {
                self.client = Some(client);
                Some(response)
            }
            Err(error) if error.is_retriable() => None,
            Err(error) => panic!("{error}"),
        }
    }

    /// Repeats an attempt for `WAIT_TIMEOUT`, until it has a result. `what` is a verb phrase.
    #[track_caller]
    pub fn retry<T>(&mut self, what: &str, mut attempt: impl FnMut(&mut Self) -> Option<T>) -> T {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            if let Some(result) = attempt(self) {
                return result;
            }
            assert!(Instant::now() < deadline, "the broker does not {what}");
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Appends a batch with `acks=all`. Returns the error code and the base offset.
    pub fn produce(
        &mut self,
        topic: &str,
        partition: i32,
        batch: &[u8],
    ) -> Option<(ErrorCode, i64)> {
        let response = self.call(8, &requests::produce(topic, partition, -1, batch.to_vec()))?;
        Some(produce_result(&response))
    }

    /// A new producer id. `None` also for an error code.
    pub fn producer_id(&mut self) -> Option<i64> {
        let request = InitProducerIdRequest {
            transactional_id: None,
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        let response = self.call(0, &request)?;
        (!response.error_code.is_error()).then_some(response.producer_id)
    }

    /// The log start offset and the high watermark. `None` also for an error code.
    pub fn offset_range(&mut self, topic: &str, partition: i32) -> Option<(i64, i64)> {
        let mut list = |timestamp| {
            let response = self.call(1, &requests::list_offsets(topic, &[partition], timestamp))?;
            let result = &response.topics[0].partitions[0];
            (!result.error_code.is_error()).then_some(result.offset)
        };
        Some((list(EARLIEST)?, list(LATEST)?))
    }

    /// The records of one Fetch response from `offset` on, or its error code.
    pub fn fetch(
        &mut self,
        topic: &str,
        partition: i32,
        offset: i64,
    ) -> Option<Result<Vec<PlainRecord>, ErrorCode>> {
        let response = self.call(4, &requests::fetch(topic, partition, offset, FETCH_BYTES_MAX))?;
        let result = &response.responses[0].partitions[0];
        Some(match result.error_code {
            ErrorCode::NONE => Ok(plain_records(result.records.as_ref(), offset)),
            code => Err(code),
        })
    }

    /// Waits until this broker leads the partition, and reads it up to the high watermark.
    #[track_caller]
    pub fn read_all(&mut self, topic: &str, partition: i32) -> Vec<PlainRecord> {
        let (mut next, end) = self.retry("lead", |client| client.offset_range(topic, partition));
        let mut records = Vec::new();
        while next < end {
            let more = self.fetch(topic, partition, next).expect("a response").expect("no error");
            next = more.last().expect("records below the high watermark").offset + 1;
            records.extend(more);
        }
        records
    }

    /// Creates a topic with one replica.
    pub fn create_topic(
        &mut self,
        topic: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Option<ErrorCode> {
        self.create_replicated_topic(topic, partitions, 1, configs)
    }

    /// Creates a topic. A replication factor of -1 is the cluster's default.
    pub fn create_replicated_topic(
        &mut self,
        topic: &str,
        partitions: i32,
        replication_factor: i16,
        configs: &[(&str, &str)],
    ) -> Option<ErrorCode> {
        let topic = requests::new_topic(topic, partitions, replication_factor, configs);
        let mut request = requests::create_topic(topic);
        request.timeout_ms = ADMIN_TIMEOUT_MS;
        Some(self.call(4, &request)?.topics[0].error_code)
    }

    /// Deletes a topic.
    pub fn delete_topic(&mut self, topic: &str) -> Option<ErrorCode> {
        let (topic_names, timeout_ms) = (vec![topic.into()], ADMIN_TIMEOUT_MS);
        let request = DeleteTopicsRequest { topic_names, timeout_ms, ..Default::default() };
        Some(self.call(3, &request)?.responses[0].error_code)
    }

    /// The topic's error code in a Metadata response. Does not create the topic.
    pub fn topic_error(&mut self, topic: &str) -> Option<ErrorCode> {
        Some(self.call(4, &requests::metadata(topic))?.topics[0].error_code)
    }

    /// The partitions of a topic by index, once this broker knows the topic.
    #[track_caller]
    pub fn partitions(&mut self, topic: &str) -> Vec<PartitionInfo> {
        let mut partitions = self.retry("know the topic", |client| {
            let topic = client.call(4, &requests::metadata(topic))?.topics.remove(0);
            (!topic.error_code.is_error()).then_some(topic.partitions)
        });
        partitions.sort_by_key(|partition| partition.partition_index);
        partitions.iter().map(PartitionInfo::from).collect()
    }

    /// Looks up a group's coordinator, which creates the offsets topic if it is missing.
    pub fn find_coordinator(&mut self, group: &str) -> Option<ErrorCode> {
        let request = FindCoordinatorRequest { key: group.into(), ..Default::default() };
        Some(self.call(0, &request)?.error_code)
    }

    /// Commits an offset of partition 0.
    pub fn commit(&mut self, group: &str, topic: &str, offset: i64) -> Option<ErrorCode> {
        let response = self.call(2, &requests::offset_commit(group, topic, 0, offset))?;
        Some(response.topics[0].partitions[0].error_code)
    }

    /// The committed offset of partition 0, or -1. `None` also for an error code.
    pub fn committed(&mut self, group: &str, topic: &str) -> Option<i64> {
        let response = self.call(1, &requests::offset_fetch(group, topic, 0))?;
        let result = &response.topics[0].partitions[0];
        (!result.error_code.is_error()).then_some(result.committed_offset)
    }

    fn connect(&self) -> Option<Client> {
        let client = connection::open(self.port).ok()?;
        client.socket().set_read_timeout(Some(self.timeout)).expect("a valid timeout");
        Some(client)
    }
}

fn plain_records(records: Option<&Records>, offset: i64) -> Vec<PlainRecord> {
    if let Some(Records::Bytes(bytes)) = records {
        let mut rest = bytes.clone();
        while let Some(batch) = Batch::read(&rest).expect("a batch with magic 2") {
            let header = batch.header();
            assert!(header.leader_epoch.0 >= 0, "{header:?}");
            assert!(!header.is_compressed() && !header.is_control(), "{header:?}");
            rest = rest.slice(batch.size()..);
        }
    }
    let plain = |client::Record { offset, key, value, headers, .. }| {
        assert_eq!(headers, [], "the headers at {offset}");
        PlainRecord { offset, key, value: value.unwrap_or_default() }
    };
    Fetched::decode(records, offset)
        .expect("valid batches")
        .records
        .into_iter()
        .map(plain)
        .collect()
}
