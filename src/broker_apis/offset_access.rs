//! The topic permissions of the APIs that commit, delete and fetch a group's offsets.

use acl::Operation::{Describe, Read};
use acl::Resource::Topic;
use broker_shard::handlers::exchange::Exchange;
use network::TopicAccess;
use protocol::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use protocol::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use protocol::offset_fetch_response::{OffsetFetchResponseGroup, OffsetFetchResponsePartitions};
use protocol::{OffsetCommitRequest, OffsetDeleteRequest};

/// Removes the topics that the client may not read, and returns their results. The others count as
/// read, because a consumer can work for long on the records that it has already fetched.
pub(crate) fn take_denied_commits(
    exchange: &mut Exchange<'_>,
    request: &mut OffsetCommitRequest,
) -> Vec<OffsetCommitResponseTopic> {
    let mut denied = Vec::new();
    request.topics.retain(|topic| {
        let Err(error_code) = exchange.check_topic(Read, &topic.name, topic.topic_id) else {
            let by_name = || exchange.cx.image?.topic_id(&topic.name);
            let by_id = Some(topic.topic_id).filter(|id| exchange.cx.topic_name(*id).is_some());
            if let Some(id) = by_id.or_else(by_name) {
                exchange.count_topic(id, TopicAccess::Read, 0);
            }
            return true;
        };
        let partitions = topic.partitions.iter().map(|it| OffsetCommitResponsePartition {
            partition_index: it.partition_index,
            error_code,
            ..Default::default()
        });
        denied.push(OffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
            ..Default::default()
        });
        false
    });
    denied
}

/// [`take_denied_commits`] for OffsetDelete.
pub(crate) fn take_denied_deletions(
    exchange: &Exchange<'_>,
    request: &mut OffsetDeleteRequest,
) -> Vec<OffsetDeleteResponseTopic> {
    let access = exchange.access();
    let denied = request.topics.extract_if(.., |topic| !access.allows(Read, Topic, &topic.name));
    let results = denied.map(|topic| {
        let partitions = topic.partitions.iter().map(|it| OffsetDeleteResponsePartition {
            partition_index: it.partition_index,
            error_code: Topic.error(),
            ..Default::default()
        });
        let partitions = partitions.collect();
        OffsetDeleteResponseTopic { name: topic.name, partitions, ..Default::default() }
    });
    results.collect()
}

/// Hides the offsets of topics that the client may not describe. Topics that the request named get
/// an error; a request for all offsets omits them.
pub(crate) fn hide_denied_offsets(
    exchange: &Exchange<'_>,
    group: &mut OffsetFetchResponseGroup,
    names_topics: bool,
) {
    if !names_topics {
        let access = exchange.access().quiet();
        return group.topics.retain(|topic| access.allows(Describe, Topic, &topic.name));
    }
    for topic in &mut group.topics {
        let Err(error_code) = exchange.check_topic(Describe, &topic.name, topic.topic_id) else {
            continue;
        };
        for partition in &mut topic.partitions {
            *partition = OffsetFetchResponsePartitions {
                partition_index: partition.partition_index,
                committed_offset: -1,
                error_code,
                ..Default::default()
            };
        }
    }
}
