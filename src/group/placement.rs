//! Which coordinator a group belongs to, and how requests about several groups are split.
//!
//! Splitting drops repetitions, so that a short request cannot multiply a large group's state.

use base::SortedMap;
use protocol::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use protocol::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponseTopic,
};
use protocol::{OffsetFetchRequest, OffsetFetchResponse, Str};

use crate::partitions::first_indexes;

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
        return merge_groups(request.groups);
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
    vec![OffsetFetchRequestGroup { group_id, topics, ..Default::default() }]
}

/// Leaves a group at most one entry for all its offsets, and one that names topics.
fn merge_groups(mut groups: Vec<OffsetFetchRequestGroup>) -> Vec<OffsetFetchRequestGroup> {
    let firsts =
        first_indexes(&Vec::from_iter(groups.iter().map(|it| &it.group_id.as_bytes()[..])));
    if firsts.iter().enumerate().all(|(index, first)| index == *first) {
        return groups;
    }
    // For each id, its first entry for all offsets and its first one with topics.
    let mut kept = vec![[None; 2]; groups.len()];
    let mut is_kept = Vec::with_capacity(groups.len());
    for (index, first) in firsts.into_iter().enumerate() {
        let target = *kept[first][usize::from(groups[index].topics.is_some())].get_or_insert(index);
        is_kept.push(target == index);
        if target != index
            && let Some(topics) = groups[index].topics.take()
        {
            groups[target].topics.get_or_insert_default().extend(topics);
        }
    }
    let mut is_kept = is_kept.into_iter();
    groups.retain(|_| is_kept.next() == Some(true));
    groups
}

/// Leaves the first mention of each partition in an entry of [`split_offset_fetch`].
pub fn remove_repeated_partitions(group: &mut OffsetFetchRequestGroup) {
    let Some(topics) = &mut group.topics else { return };
    if topics.is_sorted_by(|a, b| (&a.name, a.topic_id) < (&b.name, b.topic_id))
        && topics.iter().all(|it| it.partition_indexes.is_sorted_by(|a, b| a < b))
    {
        return;
    }
    // A version has either names or ids, so one of these is constant.
    let by_name = first_indexes(&Vec::from_iter(topics.iter().map(|it| &it.name.as_bytes()[..])));
    let by_id = first_indexes(&Vec::from_iter(topics.iter().map(|it| &it.topic_id.0[..])));
    let mut firsts = by_name.into_iter().zip(by_id).map(|(name, id)| name.max(id)).enumerate();
    let mut partitions = Vec::new();
    for (topic, (_, first)) in topics.iter().zip(firsts.clone()) {
        let topic_key = (first as u32).to_be_bytes();
        partitions.extend(topic.partition_indexes.iter().map(|it| [topic_key, it.to_be_bytes()]));
    }
    let partitions = first_indexes(&Vec::from_iter(partitions.iter().map(|it| it.as_flattened())));
    let mut is_first = partitions.into_iter().enumerate().map(|(index, first)| index == first);
    topics.retain_mut(|topic| {
        topic.partition_indexes.retain(|_| is_first.next() == Some(true));
        let is_first_entry = firsts.next().is_some_and(|(index, first)| index == first);
        is_first_entry || !topic.partition_indexes.is_empty()
    });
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
