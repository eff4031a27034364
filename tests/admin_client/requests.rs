//! The requests of [`client::requests`], and those that only tests and benchmarks send.

pub use client::requests::*;
use protocol::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use protocol::metadata_request::MetadataRequestTopic;
use protocol::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::offset_fetch_request::OffsetFetchRequestTopic;
use protocol::{MetadataRequest, OffsetCommitRequest, OffsetFetchRequest};

/// Describes the brokers and one topic. Does not create the topic.
pub fn metadata(topic: &str) -> MetadataRequest {
    let topic = MetadataRequestTopic { name: Some(topic.into()), ..Default::default() };
    let topics = Some(vec![topic]);
    MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() }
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
