//! The records of share groups, as Kafka 4.4 writes them.

use std::sync::Arc;

use base::{SortedMap, TopicId};
use coordinator::KeyValue;
use protocol::share_group_current_member_assignment_value::TopicPartitions;
use protocol::share_group_state_partition_metadata_value::{TopicInfo, TopicPartitionsInfo};
use protocol::share_group_target_assignment_member_value::TopicPartition;
use protocol::{
    EncodeError, GroupRecord, ShareGroupCurrentMemberAssignmentKey as AssignmentKey,
    ShareGroupCurrentMemberAssignmentValue as AssignmentValue,
    ShareGroupMemberMetadataKey as MemberKey, ShareGroupMemberMetadataValue as MemberValue,
    ShareGroupMetadataKey as EpochKey, ShareGroupMetadataValue as EpochValue,
    ShareGroupStatePartitionMetadataKey as StateKey,
    ShareGroupStatePartitionMetadataValue as StateValue,
    ShareGroupTargetAssignmentMemberKey as TargetKey,
    ShareGroupTargetAssignmentMemberValue as TargetValue,
    ShareGroupTargetAssignmentMetadataKey as TargetEpochKey,
    ShareGroupTargetAssignmentMetadataValue as TargetEpochValue, Str,
};

use super::group::{Change, Details, assignment};
use super::state::{ByTopic, StatePartitions};
use crate::assignor::Partition;
use crate::membership::assignment::Assignment;
use crate::message::own;
use crate::partitions::{by_topic, sorted, topic_names};

/// Every value has only this version.
const VERSION: i16 = 0;

pub(crate) fn encode(group_id: Str, change: &Change) -> Result<KeyValue, EncodeError> {
    let record = match change {
        Change::Epoch(value) => GroupRecord::ShareGroupMetadata(
            EpochKey { group_id, ..Default::default() },
            value.map(|(epoch, metadata_hash, ())| EpochValue {
                epoch,
                metadata_hash,
                ..Default::default()
            }),
        ),
        Change::TargetEpoch(value) => GroupRecord::ShareGroupTargetAssignmentMetadata(
            TargetEpochKey { group_id, ..Default::default() },
            value.map(|(assignment_epoch, assignment_timestamp)| TargetEpochValue {
                assignment_epoch,
                assignment_timestamp,
                ..Default::default()
            }),
        ),
        Change::Member(id, value) => GroupRecord::ShareGroupMemberMetadata(
            MemberKey { group_id, member_id: id.clone(), ..Default::default() },
            value.as_ref().map(|(_, details)| member_value(details)),
        ),
        Change::Target(id, value) => GroupRecord::ShareGroupTargetAssignmentMember(
            TargetKey { group_id, member_id: id.clone(), ..Default::default() },
            value.as_deref().map(target_value),
        ),
        Change::Assignment(id, value) => GroupRecord::ShareGroupCurrentMemberAssignment(
            AssignmentKey { group_id, member_id: id.clone(), ..Default::default() },
            value.as_deref().map(assignment_value),
        ),
        Change::Own(value) => GroupRecord::ShareGroupStatePartitionMetadata(
            StateKey { group_id, ..Default::default() },
            value.as_deref().map(state_value),
        ),
    };
    record.encode(VERSION).map(|(key, value)| KeyValue { key, value })
}

/// The group id and the change, if the record holds state of a share group.
pub(crate) fn decode(record: &GroupRecord) -> Option<(Str, Change)> {
    let (id, change) = match record {
        GroupRecord::ShareGroupMetadata(key, value) => {
            let value = value.as_ref().map(|it| (it.epoch, it.metadata_hash, ()));
            (&key.group_id, Change::Epoch(value))
        }
        GroupRecord::ShareGroupTargetAssignmentMetadata(key, value) => {
            let value = value.as_ref().map(|it| (it.assignment_epoch, it.assignment_timestamp));
            (&key.group_id, Change::TargetEpoch(value))
        }
        GroupRecord::ShareGroupMemberMetadata(key, value) => {
            let value = value.as_ref().map(|it| (None, read_member(it)));
            (&key.group_id, Change::Member(key.member_id.clone(), value))
        }
        GroupRecord::ShareGroupTargetAssignmentMember(key, value) => {
            let value = value.as_ref().map(|it| {
                flatten(it.topic_partitions.iter().map(|it| (it.topic_id, &it.partitions))).into()
            });
            (&key.group_id, Change::Target(key.member_id.clone(), value))
        }
        GroupRecord::ShareGroupCurrentMemberAssignment(key, value) => {
            let value = value.as_ref().map(read_assignment);
            (&key.group_id, Change::Assignment(key.member_id.clone(), value))
        }
        GroupRecord::ShareGroupStatePartitionMetadata(key, value) => {
            (&key.group_id, Change::Own(value.as_ref().map(read_state)))
        }
        _ => return None,
    };
    Some((id.clone(), change))
}

fn member_value(details: &Details) -> MemberValue {
    MemberValue {
        rack_id: details.rack_id.clone(),
        client_id: details.client_id.clone(),
        client_host: details.client_host.clone(),
        subscribed_topic_names: details.topics.to_vec(),
        ..Default::default()
    }
}

/// Copies the fields, because the record also holds the member's own list of topic names.
fn read_member(value: &MemberValue) -> Arc<Details> {
    Arc::new(Details {
        rack_id: value.rack_id.as_ref().map(own),
        client_id: own(&value.client_id),
        client_host: own(&value.client_host),
        topics: topic_names(&value.subscribed_topic_names),
    })
}

fn target_value(target: &[Partition]) -> TargetValue {
    let topics = by_topic(target.iter().copied()).map(|(topic_id, partitions)| TopicPartition {
        topic_id,
        partitions,
        ..Default::default()
    });
    TargetValue { topic_partitions: topics.collect(), ..Default::default() }
}

fn assignment_value(assignment: &Assignment<Partition>) -> AssignmentValue {
    let topics = by_topic(assignment.partitions()).map(|(topic_id, partitions)| TopicPartitions {
        topic_id,
        partitions,
        ..Default::default()
    });
    AssignmentValue {
        member_epoch: assignment.epoch,
        previous_member_epoch: assignment.previous_epoch,
        state: assignment.state as i8,
        assigned_partitions: topics.collect(),
        ..Default::default()
    }
}

fn read_assignment(value: &AssignmentValue) -> Arc<Assignment<Partition>> {
    let assigned =
        flatten(value.assigned_partitions.iter().map(|it| (it.topic_id, &it.partitions)));
    Arc::new(assignment(value.member_epoch, value.previous_member_epoch, assigned.into_iter()))
}

fn state_value(state: &StatePartitions) -> StateValue {
    let topics = |topics: &ByTopic| {
        let topics = topics.iter().map(|(id, (name, indexes))| TopicPartitionsInfo {
            topic_id: *id,
            topic_name: name.clone(),
            partitions: indexes.iter().copied().collect(),
            ..Default::default()
        });
        topics.collect()
    };
    let deleting = state.deleting.iter().map(|(id, name)| TopicInfo {
        topic_id: *id,
        topic_name: name.clone(),
        ..Default::default()
    });
    StateValue {
        initializing_topics: topics(&state.initializing),
        initialized_topics: topics(&state.initialized),
        deleting_topics: deleting.collect(),
        ..Default::default()
    }
}

fn read_state(value: &StateValue) -> Arc<StatePartitions> {
    let topic = |it: &TopicPartitionsInfo| {
        (it.topic_id, (own(&it.topic_name), it.partitions.iter().copied().collect()))
    };
    let deleting = value.deleting_topics.iter().map(|it| (it.topic_id, own(&it.topic_name)));
    Arc::new(StatePartitions {
        initializing: value.initializing_topics.iter().map(topic).collect::<SortedMap<_, _>>(),
        initialized: value.initialized_topics.iter().map(topic).collect(),
        deleting: deleting.collect(),
    })
}

fn flatten<'a>(topics: impl Iterator<Item = (TopicId, &'a Vec<i32>)>) -> Vec<Partition> {
    sorted(topics.flat_map(|(id, indexes)| indexes.iter().map(move |index| (id, *index))))
}
