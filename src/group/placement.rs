//! Which coordinator a group belongs to, and how requests about several groups are split.
//!
//! Splitting drops repetitions, so that a short request cannot multiply a large group's state.

use base::SortedMap;
use protocol::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use protocol::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponseTopic,
};
use protocol::{OffsetFetchRequest, OffsetFetchResponse, Str};

use crate::partitions::sorted;

/// From this version on a request asks for several groups.
const VERSION_GROUPS: i16 = 8;

/// The partition of `__consumer_offsets`, which has `partitions`, that a group's records are in.
///
/// # Panics
/// Without partitions.
pub fn coordinator_partition(group: &str, partitions: i32) -> i32 {
    assert!(partitions > 0, "the topic of offsets has partitions");
    // Kafka's Utils.abs drops the sign bit.
    let hash = java_hash(group);
    let positive = if hash == i32::MIN { 0 } else { hash.abs() };
    positive % partitions
}

/// Java's `String.hashCode`.
pub(crate) fn java_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

/// The distinct groups by the partition of `__consumer_offsets`, which has `partitions`.
pub fn by_partition(groups: &[Str], partitions: i32) -> SortedMap<i32, Vec<Str>> {
    let mut by_partition: SortedMap<i32, Vec<Str>> = SortedMap::new();
    let mut seen = base::SortedSet::default();
    for group in groups.iter().filter(|group| seen.insert(*group)) {
        let partition = coordinator_partition(group, partitions);
        by_partition.entry(partition).or_default().push(group.clone());
    }
    by_partition
}

/// Splits an OffsetFetch request by group.
pub fn split_offset_fetch(
    request: OffsetFetchRequest,
    version: i16,
) -> Vec<OffsetFetchRequestGroup> {
    if version >= VERSION_GROUPS {
        return without_repetitions(request.groups);
    }
    let topics = request.topics.map(|topics| {
        let topics = topics.into_iter().map(|topic| OffsetFetchRequestTopics {
            name: topic.name,
            partition_indexes: topic.partition_indexes,
            ..Default::default()
        });
        topics.collect()
    });
    let group_id = request.group_id;
    without_repetitions(vec![OffsetFetchRequestGroup { group_id, topics, ..Default::default() }])
}

/// Leaves a group at most one entry for all its offsets, and one that names each partition once.
fn without_repetitions(groups: Vec<OffsetFetchRequestGroup>) -> Vec<OffsetFetchRequestGroup> {
    let mut merged = merge_groups(groups);
    for topics in merged.iter_mut().filter_map(|group| group.topics.as_mut()) {
        let mut seen: SortedMap<_, base::SortedSet<i32>> = SortedMap::new();
        topics.retain_mut(|topic| {
            let seen = seen.entry((topic.name.clone(), topic.topic_id)).or_default();
            let is_first = seen.is_empty();
            topic.partition_indexes.retain(|index| seen.insert(*index));
            is_first || !topic.partition_indexes.is_empty()
        });
    }
    merged
}

fn merge_groups(groups: Vec<OffsetFetchRequestGroup>) -> Vec<OffsetFetchRequestGroup> {
    // Repetitions are rare, and sorting finds them faster than the map does.
    if groups.len() < 2 || sorted(groups.iter().map(|it| &*it.group_id)).len() == groups.len() {
        return groups;
    }
    let mut merged: Vec<OffsetFetchRequestGroup> = Vec::new();
    let mut indexes = SortedMap::new();
    for group in groups {
        let key = (group.group_id.clone(), group.topics.is_some());
        let index = *indexes.entry(key).or_insert(merged.len());
        match merged.get_mut(index).map(|first| &mut first.topics) {
            Some(Some(topics)) => topics.extend(group.topics.into_iter().flatten()),
            Some(None) => {}
            None => merged.push(group),
        }
    }
    merged
}

/// Merges the groups' responses, given in the order of [`split_offset_fetch`].
pub fn join_offset_fetch(
    version: i16,
    mut groups: Vec<OffsetFetchResponseGroup>,
) -> OffsetFetchResponse {
    if version >= VERSION_GROUPS {
        return OffsetFetchResponse { groups, ..Default::default() };
    }
    let group = groups.pop().unwrap_or_default();
    let topics = group.topics.into_iter().map(|topic| OffsetFetchResponseTopic {
        name: topic.name,
        partitions: topic
            .partitions
            .into_iter()
            .map(|partition| OffsetFetchResponsePartition {
                partition_index: partition.partition_index,
                committed_offset: partition.committed_offset,
                committed_leader_epoch: partition.committed_leader_epoch,
                metadata: partition.metadata,
                error_code: partition.error_code,
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    });
    let topics = topics.collect();
    OffsetFetchResponse { topics, error_code: group.error_code, ..Default::default() }
}
