//! Builds the requests of a cluster's clients.

use base::{Duration, Offset, Random};
use bytes::Bytes;
use protocol::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use protocol::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use protocol::describe_quorum_request::{PartitionData, TopicData};
use protocol::elect_leaders_request::TopicPartitions;
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{
    AlterPartitionReassignmentsRequest, CreateTopicsRequest, DescribeQuorumRequest,
    ElectLeadersRequest, FetchRequest, ListOffsetsRequest, OffsetCommitRequest, ProduceRequest,
    Records,
};
use records::{Batch, BatchBuilder, Compression, NewRecord};

use crate::cluster::expected_state::ExpectedState;
use crate::cluster::plan::TopicPlan;
use crate::history::RecordId;
use crate::ids::{BatchId, TopicPartition};
use crate::operations;

pub(crate) const CREATE_VERSION: i16 = 5;
pub(crate) const FETCH_VERSION: i16 = 12;
pub(crate) const METADATA_VERSION: i16 = 12;
pub(crate) const PRODUCE_VERSION: i16 = 9;
pub(crate) const GROUP: &str = "group";
/// Batches whose ids differ by a multiple of this have the same padding ([`RecordId::value`]).
const PADDINGS: u64 = 26;

/// One batch of a Produce request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Write {
    pub(crate) tp: TopicPartition,
    pub(crate) batch: BatchId,
    pub(crate) count: u32,
}

/// A new batch in the shape that its topic has.
pub(crate) fn batch(
    state: &mut ExpectedState,
    rng: &mut Random,
    tp: TopicPartition,
) -> (Write, Bytes) {
    let Some(bytes) = state.topics[tp.0].plan.record_bytes else {
        let (batch, count) = (state.next_batch, 1 + rng.below(4) as u32);
        state.next_batch += 1;
        let records = operations::produce::batch(rng, PRODUCE_VERSION, batch, count, None);
        return (Write { tp, batch, count }, records);
    };
    let batch = state.next_batch.next_multiple_of(PADDINGS);
    state.next_batch = batch + 1;
    let record = RecordId { batch, index: 0, count: 1 };
    let mut builder = BatchBuilder::new(Offset(0), Compression::None);
    builder.append(&NewRecord {
        timestamp: 1_767_225_600_000,
        key: Some(&record.key_bytes()),
        value: Some(&record.value(bytes)),
        headers: &[],
    });
    (Write { tp, batch, count: 1 }, builder.build().bytes().clone())
}

/// Writes batches to partitions of one topic.
pub(crate) fn produce(
    state: &ExpectedState,
    batches: Vec<(Write, Bytes)>,
    acks: i16,
    timeout: Duration,
) -> ProduceRequest {
    let name = state.topics[batches[0].0.tp.0].name.as_str().into();
    let partitions = batches.into_iter().map(|(write, records)| PartitionProduceData {
        index: write.tp.1 as i32,
        records: Some(Records::Bytes(records)),
        ..Default::default()
    });
    let topic =
        TopicProduceData { name, partition_data: partitions.collect(), ..Default::default() };
    let timeout_ms = timeout.as_millis() as i32;
    ProduceRequest { acks, timeout_ms, topic_data: vec![topic], ..Default::default() }
}

pub(crate) fn fetch(
    state: &ExpectedState,
    tp: TopicPartition,
    from: i64,
    wait: Duration,
) -> FetchRequest {
    let partitions = vec![FetchPartition {
        partition: tp.1 as i32,
        fetch_offset: from,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    }];
    let topic = state.topics[tp.0].name.as_str().into();
    let topics = vec![FetchTopic { topic, partitions, ..Default::default() }];
    FetchRequest {
        max_wait_ms: wait.as_millis() as i32,
        min_bytes: 1,
        topics,
        ..Default::default()
    }
}

pub(crate) fn latest_offset(state: &ExpectedState, tp: TopicPartition) -> ListOffsetsRequest {
    let partition_index = tp.1 as i32;
    let partitions =
        vec![ListOffsetsPartition { partition_index, timestamp: -1, ..Default::default() }];
    let name = state.topics[tp.0].name.as_str().into();
    let topics = vec![ListOffsetsTopic { name, partitions, ..Default::default() }];
    ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }
}

pub(crate) fn commit(state: &ExpectedState, tp: TopicPartition) -> OffsetCommitRequest {
    let partition_index = tp.1 as i32;
    let partitions = vec![OffsetCommitRequestPartition { partition_index, ..Default::default() }];
    let name = state.topics[tp.0].name.as_str().into();
    let topics = vec![OffsetCommitRequestTopic { name, partitions, ..Default::default() }];
    OffsetCommitRequest { group_id: GROUP.into(), topics, ..Default::default() }
}

pub(crate) fn create_topic(name: &str, plan: TopicPlan) -> CreateTopicsRequest {
    let configs = [
        ("min.insync.replicas", plan.min_isr.to_string()),
        ("flush.messages", if plan.is_synced { "1" } else { "1000000" }.to_owned()),
        ("internal.segment.bytes", plan.segment_bytes.to_string()),
    ];
    let configs = configs.into_iter().map(|(name, value)| CreatableTopicConfig {
        name: name.into(),
        value: Some(value.into()),
        ..Default::default()
    });
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: plan.partitions as i32,
        replication_factor: plan.replicas,
        configs: configs.collect(),
        ..Default::default()
    };
    CreateTopicsRequest { topics: vec![topic], timeout_ms: 3_000, ..Default::default() }
}

pub(crate) fn describe_quorum() -> DescribeQuorumRequest {
    let (topic_name, partitions) = ("__cluster_metadata".into(), vec![PartitionData::default()]);
    let topics = vec![TopicData { topic_name, partitions, ..Default::default() }];
    DescribeQuorumRequest { topics, ..Default::default() }
}

pub(crate) fn reassign(
    topic: &str,
    partition: usize,
    nodes: &[usize],
) -> AlterPartitionReassignmentsRequest {
    let partitions = vec![ReassignablePartition {
        partition_index: partition as i32,
        replicas: Some(nodes.iter().map(|node| *node as i32 + 1).collect()),
        ..Default::default()
    }];
    let name = topic.into();
    let topics = vec![ReassignableTopic { name, partitions, ..Default::default() }];
    AlterPartitionReassignmentsRequest { topics, ..Default::default() }
}

pub(crate) fn elect_preferred(topic: &str, partition: usize) -> ElectLeadersRequest {
    let topic = topic.into();
    let topic = TopicPartitions { topic, partitions: vec![partition as i32], ..Default::default() };
    ElectLeadersRequest { topic_partitions: Some(vec![topic]), ..Default::default() }
}

/// The complete batches of a fetched partition.
///
/// # Panics
/// If a batch is malformed.
pub fn batches(partition: &protocol::fetch_response::PartitionData) -> Vec<Batch> {
    let mut rest = match &partition.records {
        Some(Records::Bytes(bytes)) => bytes.clone(),
        _ => Bytes::new(),
    };
    let mut batches = Vec::new();
    while let Some(batch) = Batch::read(&rest).expect("the batch is well-formed") {
        rest = rest.slice(batch.size()..);
        batches.push(batch);
    }
    batches
}

/// A request with one batch for partition 0.
pub fn produce_request(topic: &str, acks: i16, batch: &Batch) -> ProduceRequest {
    let records = Some(Records::Bytes(batch.bytes().clone()));
    let partition_data = vec![PartitionProduceData { records, ..Default::default() }];
    let data = TopicProduceData { name: topic.into(), partition_data, ..Default::default() };
    ProduceRequest { acks, timeout_ms: 60_000, topic_data: vec![data], ..Default::default() }
}
