//! Further set-up steps and waits of [`TestClient`].

use base::{Offset, ProducerEpoch, ProducerId};
use client::{Client, ConfigResource, succeeded};
use protocol::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use protocol::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use protocol::{AlterPartitionReassignmentsRequest, DeleteRecordsRequest, MetadataRequest};
use records::{Batch, BatchBuilder, Compression, NewRecord};

use crate::{Broker, TestClient, await_that};

impl TestClient {
    /// A client of these nodes' controller listeners, for [`TestClient::describe_quorum`].
    pub fn of_controllers<'a>(nodes: impl IntoIterator<Item = &'a Broker>) -> Self {
        let address = |node: &Broker| format!("127.0.0.1:{}", node.controller_port());
        Self::new(nodes.into_iter().map(address).collect())
    }

    /// Creates a topic of one partition that holds these values.
    #[track_caller]
    pub fn create_topic_with_values(&self, topic: &str, values: &[impl AsRef<[u8]>]) {
        self.create_topic(topic, 1, &[]);
        self.produce(topic, 0, values);
    }

    /// As [`TestClient::alter_configs`], and waits until the bootstrap server has the change.
    #[track_caller]
    pub fn apply_configs(&self, resource: ConfigResource<'_>, changes: &[(&str, Option<&str>)]) {
        self.alter_configs(resource, changes);
        self.await_metadata();
    }

    /// Moves the log start offset. Returns the low watermark.
    #[track_caller]
    pub fn delete_records(&self, topic: &str, partition_index: i32, offset: i64) -> i64 {
        let partitions =
            vec![DeleteRecordsPartition { partition_index, offset, ..Default::default() }];
        let topics =
            vec![DeleteRecordsTopic { name: topic.into(), partitions, ..Default::default() }];
        let request = DeleteRecordsRequest { topics, timeout_ms: 30_000, ..Default::default() };
        self.on_leader(topic, partition_index, |leader| {
            let result = &leader.call(&request)?.topics[0].partitions[0];
            succeeded("DeleteRecords", result.error_code).map(|()| result.low_watermark)
        })
    }

    /// Reassigns a partition, and waits until exactly these replicas are in sync.
    #[track_caller]
    pub fn reassign(&self, topic: &str, partition_index: i32, replicas: &[i32]) {
        let partitions = vec![ReassignablePartition {
            partition_index,
            replicas: Some(replicas.to_vec()),
            ..Default::default()
        }];
        let topics =
            vec![ReassignableTopic { name: topic.into(), partitions, ..Default::default() }];
        let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
        self.on_any(|client| {
            let response = client.call(&request)?;
            succeeded("Reassignment", response.error_code)?;
            succeeded("Reassignment", response.responses[0].partitions[0].error_code)
        });
        await_that(&format!("{topic}-{partition_index} is on {replicas:?}"), || {
            let partition = &self.partitions(topic)[partition_index as usize];
            partition.replicas == replicas && partition.isr.len() == replicas.len()
        });
    }

    /// Waits until the bootstrap server has applied all metadata that is committed now.
    #[track_caller]
    pub fn await_metadata(&self) {
        let last_offset = self.describe_quorum().high_watermark - 1;
        // Both implementations report the offset of their metadata as the epoch of the features.
        await_that("the node applies the committed metadata", || {
            self.on_any(Client::api_versions).finalized_features_epoch >= last_offset
        });
    }

    /// Waits until `count` more records are committed to the metadata log.
    #[track_caller]
    pub fn await_metadata_records(&self, count: i64) {
        let end = self.describe_quorum().high_watermark + count;
        await_that("the metadata log grows", || self.describe_quorum().high_watermark >= end);
    }

    /// Waits until exactly `count` brokers are unfenced.
    #[track_caller]
    pub fn await_brokers(&self, count: usize) {
        let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
        await_that(&format!("{count} brokers are unfenced"), || {
            self.call(&request).brokers.len() == count
        });
    }

    /// Waits until there are topics, and every replica of each is in sync.
    #[track_caller]
    pub fn await_full_isrs(&self) {
        let request = MetadataRequest { topics: None, ..Default::default() };
        await_that("every replica is in sync", || {
            let topics = self.call(&request).topics;
            let mut partitions = topics.iter().flat_map(|topic| &topic.partitions).peekable();
            partitions.peek().is_some()
                && partitions.all(|it| it.isr_nodes.len() == it.replica_nodes.len())
        });
    }
}

/// A batch of one record from November 2023. `producer` is an id and a sequence number in epoch 0.
pub fn single_record_batch(value: &[u8], producer: Option<(i64, i32)>) -> Batch {
    let mut batch = BatchBuilder::new(Offset(0), Compression::None);
    if let Some((id, sequence)) = producer {
        batch = batch.producer(ProducerId(id), ProducerEpoch(0), sequence);
    }
    let timestamp = 1_700_000_000_000;
    batch.append(&NewRecord { timestamp, key: None, value: Some(value), headers: &[] });
    batch.build()
}
