//! The records of share groups, as Kafka 4.4 writes them.

use std::sync::Arc;

use base::SortedMap;
use coordinator::KeyValue;
use protocol::share_group_current_member_assignment_value::TopicPartitions;
use protocol::share_group_state_partition_metadata_value::{TopicInfo, TopicPartitionsInfo};
use protocol::share_group_target_assignment_member_value::TopicPartition;
use protocol::{
    EncodeError, GroupRecord, ShareGroupCurrentMemberAssignmentValue as AssignmentValue,
    ShareGroupMemberMetadataValue as MemberValue, ShareGroupMetadataValue as EpochValue,
    ShareGroupStatePartitionMetadataKey as StateKey,
    ShareGroupStatePartitionMetadataValue as StateValue,
    ShareGroupTargetAssignmentMemberValue as TargetValue,
    ShareGroupTargetAssignmentMetadataValue as TargetEpochValue, Str,
};

use super::group::{Change, Details, assignment};
use super::state::{ByTopic, StatePartitions};
use crate::assignor::Partition;
use crate::membership::assignment::Assignment;
use crate::message::own;
use crate::partitions::{by_topic, flatten, topic_names};
use crate::record::membership_records;

membership_records! {
    epoch: ShareGroupMetadata(ShareGroupMetadataKey),
    target_epoch: ShareGroupTargetAssignmentMetadata(ShareGroupTargetAssignmentMetadataKey),
    member: ShareGroupMemberMetadata(ShareGroupMemberMetadataKey),
    target: ShareGroupTargetAssignmentMember(ShareGroupTargetAssignmentMemberKey),
    assignment: ShareGroupCurrentMemberAssignment(ShareGroupCurrentMemberAssignmentKey),
}

fn own_record(group_id: Str, state: &Option<Arc<StatePartitions>>) -> GroupRecord {
    let key = StateKey { group_id, ..Default::default() };
    GroupRecord::ShareGroupStatePartitionMetadata(key, state.as_deref().map(state_value))
}

fn read_own(record: &GroupRecord) -> Option<(&Str, Change)> {
    let GroupRecord::ShareGroupStatePartitionMetadata(key, value) = record else { return None };
    Some((&key.group_id, Change::Own(value.as_ref().map(read_state))))
}

fn epoch_value(&(epoch, metadata_hash, ()): &(i32, i64, ())) -> EpochValue {
    EpochValue { epoch, metadata_hash, ..Default::default() }
}

fn read_epoch(value: &EpochValue) -> (i32, i64, ()) {
    (value.epoch, value.metadata_hash, ())
}

fn member_value(_instance_id: Option<Str>, details: &Details) -> MemberValue {
    MemberValue {
        rack_id: details.rack_id.clone(),
        client_id: details.client_id.clone(),
        client_host: details.client_host.clone(),
        subscribed_topic_names: details.topics.to_vec(),
        ..Default::default()
    }
}

/// Copies the fields, because the record also holds the member's own list of topic names.
fn read_member(value: &MemberValue) -> (Option<Str>, Arc<Details>) {
    let details = Details {
        rack_id: value.rack_id.as_ref().map(own),
        client_id: own(&value.client_id),
        client_host: own(&value.client_host),
        topics: topic_names(&value.subscribed_topic_names),
    };
    (None, Arc::new(details))
}

fn target_value(target: &[Partition]) -> TargetValue {
    let topics = by_topic(target.iter().copied()).map(|(topic_id, partitions)| TopicPartition {
        topic_id,
        partitions,
        ..Default::default()
    });
    TargetValue { topic_partitions: topics.collect(), ..Default::default() }
}

fn read_target(value: &TargetValue) -> Arc<[Partition]> {
    flatten(value.topic_partitions.iter().map(|it| (it.topic_id, &it.partitions))).into()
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
