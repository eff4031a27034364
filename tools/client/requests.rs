//! Common requests, with the defaults of Kafka's clients. Topics are identified by name.

use bytes::Bytes;
use protocol::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use protocol::describe_configs_request::DescribeConfigsResource;
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{
    ApiKey, CreateTopicsRequest, DescribeConfigsRequest, DescribeQuorumRequest, FetchRequest,
    IncrementalAlterConfigsRequest, ListOffsetsRequest, ProduceRequest, Records, Str,
    describe_quorum_request, static_str,
};

/// The timestamp by which ListOffsets asks for the end offset.
pub const LATEST: i64 = -1;
/// The timestamp by which ListOffsets asks for the log start offset.
pub const EARLIEST: i64 = -2;

const TIMEOUT_MS: i32 = 30_000;
/// `AlterConfigOp.OpType`.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// The owner of dynamic configs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigResource<'a> {
    /// A topic.
    Topic(&'a str),
    /// One broker. Only that broker accepts the request.
    Broker(i32),
    /// The defaults of all brokers.
    BrokerDefaults,
    /// A group.
    Group(&'a str),
    /// A subscription to client metrics.
    ClientMetrics(&'a str),
}

impl ConfigResource<'_> {
    /// The resource type (`ConfigResource.Type`) and the resource name of a request.
    pub fn type_and_name(self) -> (i8, Str) {
        match self {
            Self::Topic(name) => (2, name.into()),
            Self::Broker(id) => (4, id.to_string().into()),
            Self::BrokerDefaults => (4, Str::default()),
            Self::Group(name) => (32, name.into()),
            Self::ClientMetrics(name) => (16, name.into()),
        }
    }
}

/// The last version that names topics, or takes a single key. One form then suits all brokers.
pub fn version_max(api: ApiKey) -> i16 {
    match api {
        ApiKey::Produce | ApiKey::Fetch => 12,
        ApiKey::OffsetCommit => 9,
        ApiKey::OffsetFetch => 7,
        ApiKey::DeleteTopics => 5,
        ApiKey::FindCoordinator => 3,
        ApiKey::LeaveGroup => 2,
        _ => i16::MAX,
    }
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
    let topics = vec![list_offsets_topic(topic.into(), partitions, timestamp)];
    ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }
}

/// One topic of a request like [`list_offsets`].
pub fn list_offsets_topic(name: Str, partitions: &[i32], timestamp: i64) -> ListOffsetsTopic {
    let partition = |&partition_index| ListOffsetsPartition {
        partition_index,
        timestamp,
        ..Default::default()
    };
    let partitions = partitions.iter().map(partition).collect();
    ListOffsetsTopic { name, partitions, ..Default::default() }
}

/// Sets configs, and deletes those whose value is `None`.
pub fn alter_configs(
    resource: ConfigResource<'_>,
    changes: &[(&str, Option<&str>)],
) -> IncrementalAlterConfigsRequest {
    let config = |&(name, value): &(&str, Option<&str>)| AlterableConfig {
        name: name.into(),
        config_operation: if value.is_some() { SET } else { DELETE },
        value: value.map(Into::into),
        ..Default::default()
    };
    let (resource_type, resource_name) = resource.type_and_name();
    let configs = changes.iter().map(config).collect();
    let resource =
        AlterConfigsResource { resource_type, resource_name, configs, ..Default::default() };
    IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() }
}

/// Describes these configs of a resource, or all of them.
pub fn describe_configs(
    resource: ConfigResource<'_>,
    keys: Option<&[&str]>,
) -> DescribeConfigsRequest {
    let (resource_type, resource_name) = resource.type_and_name();
    let resources = vec![DescribeConfigsResource {
        resource_type,
        resource_name,
        configuration_keys: keys.map(|keys| keys.iter().map(|&key| key.into()).collect()),
        ..Default::default()
    }];
    DescribeConfigsRequest { resources, ..Default::default() }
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
