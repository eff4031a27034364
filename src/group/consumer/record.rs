//! The records of consumer groups, as Kafka 4.4 writes them.

use std::sync::Arc;

use bytes::Bytes;
use coordinator::KeyValue;
use protocol::consumer_group_current_member_assignment_value::TopicPartitions;
use protocol::consumer_group_member_metadata_value::{ClassicMemberMetadata, ClassicProtocol};
use protocol::consumer_group_target_assignment_member_value::TopicPartition;
use protocol::{
    ConsumerGroupCurrentMemberAssignmentValue as AssignmentValue,
    ConsumerGroupMemberMetadataValue as MemberValue, ConsumerGroupMetadataValue as EpochValue,
    ConsumerGroupPartitionMetadataKey, ConsumerGroupRegularExpressionKey as RegexKey,
    ConsumerGroupRegularExpressionValue as RegexValue,
    ConsumerGroupTargetAssignmentMemberValue as TargetValue,
    ConsumerGroupTargetAssignmentMetadataValue as TargetEpochValue, EncodeError, GroupRecord, Str,
};

use super::group::{Change, ClassicDetails, ConsumerChange, Details, Resolved, Subscription};
use crate::assignor::Partition;
use crate::membership::assignment::{Assignment, MemberState};
use crate::message::own;
use crate::partitions::{by_topic, flatten, sorted, topic_names};
use crate::record::membership_records;

membership_records! {
    epoch: ConsumerGroupMetadata(ConsumerGroupMetadataKey),
    target_epoch: ConsumerGroupTargetAssignmentMetadata(ConsumerGroupTargetAssignmentMetadataKey),
    member: ConsumerGroupMemberMetadata(ConsumerGroupMemberMetadataKey),
    target: ConsumerGroupTargetAssignmentMember(ConsumerGroupTargetAssignmentMemberKey),
    assignment: ConsumerGroupCurrentMemberAssignment(ConsumerGroupCurrentMemberAssignmentKey),
}

fn own_record(group_id: Str, change: &ConsumerChange) -> GroupRecord {
    match change {
        ConsumerChange::Regex(regex, value) => GroupRecord::ConsumerGroupRegularExpression(
            RegexKey { group_id, regular_expression: regex.clone(), ..Default::default() },
            value.as_ref().map(|it| RegexValue {
                topics: it.topics.to_vec(),
                version: it.metadata_offset,
                timestamp: it.timestamp_ms,
                ..Default::default()
            }),
        ),
        ConsumerChange::PartitionMetadataTombstone => GroupRecord::ConsumerGroupPartitionMetadata(
            ConsumerGroupPartitionMetadataKey { group_id, ..Default::default() },
            None,
        ),
    }
}

fn read_own(record: &GroupRecord) -> Option<(&Str, Change)> {
    let GroupRecord::ConsumerGroupRegularExpression(key, value) = record else { return None };
    let value = value.as_ref().map(|it| Resolved {
        topics: topic_names(&it.topics),
        metadata_offset: it.version,
        timestamp_ms: it.timestamp,
    });
    let regex = key.regular_expression.clone();
    Some((&key.group_id, Change::Own(ConsumerChange::Regex(regex, value))))
}

fn epoch_value(&(epoch, metadata_hash, ()): &(i32, i64, ())) -> EpochValue {
    EpochValue { epoch, metadata_hash, ..Default::default() }
}

fn read_epoch(value: &EpochValue) -> (i32, i64, ()) {
    (value.epoch, value.metadata_hash, ())
}

fn member_value(instance_id: Option<Str>, details: &Details) -> MemberValue {
    let protocol = |(name, metadata)| ClassicProtocol { name, metadata, ..Default::default() };
    MemberValue {
        instance_id,
        rack_id: details.rack_id.clone(),
        client_id: details.client_id.clone(),
        client_host: details.client_host.clone(),
        subscribed_topic_names: details.subscription.names.to_vec(),
        subscribed_topic_regex: Some(details.subscription.regex.clone()),
        rebalance_timeout_ms: details.rebalance_timeout_ms,
        server_assignor: details.assignor.clone(),
        classic_member_metadata: details.classic.as_ref().map(|classic| ClassicMemberMetadata {
            session_timeout_ms: classic.session_timeout_ms,
            supported_protocols: classic.protocols.iter().cloned().map(protocol).collect(),
            ..Default::default()
        }),
        ..Default::default()
    }
}

/// Copies the fields, because the record also holds the member's own list of topic names.
fn read_member(value: &MemberValue) -> (Option<Str>, Arc<Details>) {
    let protocol = |it: &ClassicProtocol| (own(&it.name), Bytes::copy_from_slice(&it.metadata));
    // An absent tag decodes as an empty structure.
    let classic =
        value.classic_member_metadata.as_ref().filter(|it| !it.supported_protocols.is_empty());
    let details = Details {
        rack_id: value.rack_id.as_ref().map(own),
        client_id: own(&value.client_id),
        client_host: own(&value.client_host),
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        assignor: value.server_assignor.as_ref().map(own),
        subscription: Arc::new(Subscription {
            names: topic_names(&value.subscribed_topic_names),
            regex: value.subscribed_topic_regex.as_ref().map(own).unwrap_or_default(),
        }),
        classic: classic.map(|it| ClassicDetails {
            session_timeout_ms: it.session_timeout_ms,
            protocols: it.supported_protocols.iter().map(protocol).collect(),
        }),
    };
    (value.instance_id.as_ref().map(own), Arc::new(details))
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
    let topics = |owned: &[(Partition, i32)]| {
        let topics = owned.chunk_by(|(left, _), (right, _)| left.0 == right.0);
        let topics = topics.map(|owned| TopicPartitions {
            topic_id: owned[0].0.0,
            partitions: owned.iter().map(|((_, index), _)| *index).collect(),
            assignment_epochs: Some(owned.iter().map(|(_, epoch)| *epoch).collect()),
            ..Default::default()
        });
        topics.collect()
    };
    AssignmentValue {
        member_epoch: assignment.epoch,
        previous_member_epoch: assignment.previous_epoch,
        state: assignment.state as i8,
        assigned_partitions: topics(&assignment.assigned),
        partitions_pending_revocation: topics(&assignment.revoking),
        ..Default::default()
    }
}

fn read_assignment(value: &AssignmentValue) -> Arc<Assignment<Partition>> {
    // Older versions of Kafka store no epoch per partition.
    let fallback = std::iter::repeat(value.member_epoch.max(0));
    let owned = |topics: &[TopicPartitions]| {
        sorted(topics.iter().flat_map(|topic| {
            let epochs = topic.assignment_epochs.iter().flatten().copied().chain(fallback.clone());
            topic.partitions.iter().map(|index| (topic.topic_id, *index)).zip(epochs)
        }))
    };
    Arc::new(Assignment {
        state: MemberState::from_code(value.state),
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        assigned: owned(&value.assigned_partitions),
        revoking: owned(&value.partitions_pending_revocation),
    })
}
