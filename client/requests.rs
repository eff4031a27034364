//! Common requests, with the defaults of Kafka's clients. Topics are identified by name.

use bytes::Bytes;
use protocol::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::metadata_request::MetadataRequestTopic;
use protocol::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::offset_fetch_request::OffsetFetchRequestTopic;
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{
    CreateTopicsRequest, DescribeQuorumRequest, FetchRequest, ListOffsetsRequest, MetadataRequest,
    OffsetCommitRequest, OffsetFetchRequest, ProduceRequest, Records, describe_quorum_request,
    static_str,
};

/// The timestamp by which ListOffsets asks for the end offset.
pub const LATEST: i64 = -1;
/// The timestamp by which ListOffsets asks for the log start offset.
pub const EARLIEST: i64 = -2;

const TIMEOUT_MS: i32 = 30_000;

/// Describes the brokers and one topic. Does not create the topic.
pub fn metadata(topic: &str) -> MetadataRequest {
    let topic = MetadataRequestTopic { name: Some(topic.into()), ..Default::default() };
    let topics = Some(vec![topic]);
    MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() }
}

/// Creates one topic.
pub fn create_topic(topic: CreatableTopic) -> CreateTopicsRequest {
    CreateTopicsRequest { topics: vec![topic], ..Default::default() }
}

/// A topic whose replicas the controller places. -1 selects the default of either count.
pub fn new_topic(
    name: &str,
    partitions: i32,
    replication_factor: i16,
    configs: &[(&str, &str)],
) -> CreatableTopic {
    let config = |&(name, value): &(&str, &str)| CreatableTopicConfig {
        name: name.into(),
        value: Some(value.into()),
        ..Default::default()
    };
    CreatableTopic {
        name: name.into(),
        num_partitions: partitions,
        replication_factor,
        configs: configs.iter().map(config).collect(),
        ..Default::default()
    }
}

/// A topic with these replicas for each partition, the preferred leader first.
pub fn assigned_topic(name: &str, replicas: &[&[i32]], configs: &[(&str, &str)]) -> CreatableTopic {
    let assignment = |(partition_index, brokers): (i32, &&[i32])| CreatableReplicaAssignment {
        partition_index,
        broker_ids: brokers.to_vec(),
        ..Default::default()
    };
    let assignments = (0..).zip(replicas).map(assignment).collect();
    CreatableTopic { assignments, ..new_topic(name, -1, -1, configs) }
}

/// Appends an encoded batch to one partition. Up to version 12.
pub fn produce(topic: &str, partition: i32, acks: i16, batch: impl Into<Bytes>) -> ProduceRequest {
    let records = Some(Records::Bytes(batch.into()));
    let partition_data =
        vec![PartitionProduceData { index: partition, records, ..Default::default() }];
    let topic = TopicProduceData { name: topic.into(), partition_data, ..Default::default() };
    ProduceRequest { acks, timeout_ms: TIMEOUT_MS, topic_data: vec![topic], ..Default::default() }
}

/// Reads one partition from an offset, without waiting. Up to version 12.
pub fn fetch(topic: &str, partition: i32, fetch_offset: i64, max_bytes: i32) -> FetchRequest {
    let partitions = vec![FetchPartition {
        partition,
        fetch_offset,
        partition_max_bytes: max_bytes,
        ..Default::default()
    }];
    let topics = vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }];
    FetchRequest { max_bytes, topics, ..Default::default() }
}

/// Looks up a timestamp, [`LATEST`] or [`EARLIEST`] in these partitions.
pub fn list_offsets(topic: &str, partitions: &[i32], timestamp: i64) -> ListOffsetsRequest {
    let partition = |&partition_index| ListOffsetsPartition {
        partition_index,
        timestamp,
        ..Default::default()
    };
    let partitions = partitions.iter().map(partition).collect();
    let topics = vec![ListOffsetsTopic { name: topic.into(), partitions, ..Default::default() }];
    ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }
}

/// Commits one offset without being a member of the group. Up to version 9.
pub fn offset_commit(group: &str, topic: &str, partition: i32, offset: i64) -> OffsetCommitRequest {
    let partitions = vec![OffsetCommitRequestPartition {
        partition_index: partition,
        committed_offset: offset,
        committed_metadata: None,
        ..Default::default()
    }];
    let topic = OffsetCommitRequestTopic { name: topic.into(), partitions, ..Default::default() };
    OffsetCommitRequest { group_id: group.into(), topics: vec![topic], ..Default::default() }
}

/// Reads one committed offset. Up to version 7.
pub fn offset_fetch(group: &str, topic: &str, partition: i32) -> OffsetFetchRequest {
    let (name, partition_indexes) = (topic.into(), vec![partition]);
    let topic = OffsetFetchRequestTopic { name, partition_indexes, ..Default::default() };
    OffsetFetchRequest { group_id: group.into(), topics: Some(vec![topic]), ..Default::default() }
}

/// Describes the metadata quorum.
pub fn describe_quorum() -> DescribeQuorumRequest {
    let topics = vec![describe_quorum_request::TopicData {
        topic_name: static_str("__cluster_metadata"),
        partitions: vec![describe_quorum_request::PartitionData::default()],
        ..Default::default()
    }];
    DescribeQuorumRequest { topics, ..Default::default() }
}
