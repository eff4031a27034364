//! AlterPartition: a leader's ISR changes (`ReplicationControlManager`, KIP-497, 841, 903).
//!
//! With [`RESIGNATION_TAG`], any in-sync replica may instead remove itself (decision 0008). With
//! a [`Successor`], a leader with a damaged log hands over (decision 0083).

use base::{NodeId, PartitionIndex, SortedSet};
use metadata::{
    Image, LEADER_UNCHANGED, LeaderRecovery, Partition, Topic, VersionedRecord, ids_of,
};
use protocol::alter_partition_request::{BrokerState, PartitionData as PartitionRequest};
use protocol::alter_partition_response::{PartitionData, TopicData};
use protocol::repair::Successor;
use protocol::{
    AlterPartitionRequest, AlterPartitionResponse, ErrorCode, PartitionChangeRecord,
    RESIGNATION_TAG,
};

use crate::brokers::check_epoch;
use crate::outcome::versioned;
use crate::params::Params;
use crate::partition_change::{Election, PartitionChange};
use crate::{ApiError, Proposal};

/// Handles AlterPartition. Partitions succeed or fail independently.
///
/// # Errors
/// If the broker epoch is stale.
pub fn alter_partition(
    params: &Params,
    image: &Image,
    request: &AlterPartitionRequest,
) -> Result<Proposal<AlterPartitionResponse>, ApiError> {
    let requester = NodeId(request.broker_id);
    check_epoch(image, requester, request.broker_epoch)?;
    let mut records = Vec::new();
    let topics = request.topics.iter().map(|requested_topic| {
        let topic = image.topic(requested_topic.topic_id);
        let partitions = requested_topic.partitions.iter().map(|requested| {
            let altered = match topic {
                Some(topic)
                    if let Some(Successor(to)) = Successor::read(&requested.unknown_tags) =>
                {
                    hand_over(image, (requester, to), topic, requested, &mut records)
                }
                Some(topic) if requested.unknown_tags.get(RESIGNATION_TAG).is_some() => {
                    resign(params, image, requester, topic, requested, &mut records)
                }
                Some(topic) => alter(params, image, requester, topic, requested, &mut records),
                None => Err(ErrorCode::UNKNOWN_TOPIC_ID),
            };
            let partition_index = requested.partition_index;
            altered.unwrap_or_else(|error_code| PartitionData {
                partition_index,
                error_code,
                ..PartitionData::default()
            })
        });
        TopicData {
            topic_id: requested_topic.topic_id,
            partitions: partitions.collect(),
            ..TopicData::default()
        }
    });
    let topics = topics.collect();
    let response = AlterPartitionResponse { topics, ..AlterPartitionResponse::default() };
    Ok(Proposal::new(records, response))
}

fn alter(
    params: &Params,
    image: &Image,
    requester: NodeId,
    topic: &Topic,
    requested: &PartitionRequest,
    records: &mut Vec<VersionedRecord>,
) -> Result<PartitionData, ErrorCode> {
    let index = PartitionIndex(requested.partition_index);
    let partition = topic.partition(index).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    let new_isr = proposed_isr(requested);
    let recovery = LeaderRecovery::of_code(requested.leader_recovery_state);
    let recovery = recovery.ok_or(ErrorCode::INVALID_REQUEST)?;
    if let Err(code) = validate(image, requester, partition, requested, &new_isr, recovery) {
        tracing::info!(
            partition = %format_args!("{}-{index}", topic.name),
            broker = %requester,
            from = ?partition.isr,
            to = ?new_isr,
            error = %code,
            "rejected ISR change"
        );
        return Err(code);
    }
    let mut change = PartitionChange::new(params, image, topic, index, partition);
    change.isr = new_isr.iter().map(|(replica, _)| *replica).collect();
    change.recovery = recovery;
    let mut altered = Partition::clone(partition);
    if let Some(record) = change.record() {
        altered = altered.merge(&record);
        let leader = record.leader;
        records.push(versioned(record, image.metadata_version().partition_change_record()));
        // The change completed a reassignment that removes this leader. The record is still
        // written; the error makes the old leader wait for the new metadata.
        if leader != LEADER_UNCHANGED && leader != requester.0 {
            return Err(ErrorCode::NEW_LEADER_ELECTED);
        }
    }
    Ok(describe(index, &altered))
}

/// Removes the requesting broker from the ISR, unless that leaves the partition without a leader.
/// It never returns INVALID_REQUEST, by which brokers recognise a controller without resignations.
fn resign(
    params: &Params,
    image: &Image,
    broker: NodeId,
    topic: &Topic,
    request: &PartitionRequest,
    records: &mut Vec<VersionedRecord>,
) -> Result<PartitionData, ErrorCode> {
    let index = PartitionIndex(request.partition_index);
    let partition = topic.partition(index).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    if request.partition_epoch > partition.partition_epoch {
        return Err(ErrorCode::NOT_CONTROLLER);
    }
    // The broker based its decision on an ISR that may have shrunk since.
    if request.partition_epoch < partition.partition_epoch {
        return Err(ErrorCode::INVALID_UPDATE_VERSION);
    }
    if !partition.isr.contains(&broker) || partition.isr.len() < 2 {
        return Err(ErrorCode::INELIGIBLE_REPLICA);
    }
    let mut change = PartitionChange::new(params, image, topic, index, partition);
    change.isr.retain(|replica| *replica != broker);
    change.election = Election::Online;
    let mut record = change.record().ok_or(ErrorCode::INELIGIBLE_REPLICA)?;
    if record.leader == NodeId::NONE.0 {
        return Err(ErrorCode::INELIGIBLE_REPLICA);
    }
    // Within its epoch, Kafka's leader makes the high watermark wait for a follower that has caught
    // up recently. Below the minimum ISR it stops anyway, and a new epoch would hide the log end.
    let min_isr = params.topic_settings(image, topic).min_isr().min(partition.replicas.len());
    if record.leader == LEADER_UNCHANGED && partition.isr.len() > min_isr {
        record.leader = partition.leader.0;
    }
    let altered = Partition::clone(partition).merge(&record);
    records.push(versioned(record, image.metadata_version().partition_change_record()));
    Ok(describe(index, &altered))
}

/// Elects another in-sync replica without changing the ISR.
fn hand_over(
    image: &Image,
    (from, to): (NodeId, NodeId),
    topic: &Topic,
    request: &PartitionRequest,
    records: &mut Vec<VersionedRecord>,
) -> Result<PartitionData, ErrorCode> {
    let index = PartitionIndex(request.partition_index);
    let partition = topic.partition(index).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    if request.partition_epoch != partition.partition_epoch || partition.leader != from {
        return Err(ErrorCode::INVALID_UPDATE_VERSION);
    }
    // A demoted successor would hand the partition straight back.
    if !partition.isr.contains(&to)
        || !image.broker(to).is_some_and(|it| it.is_active())
        || image.rank(to, partition) > image.rank(from, partition)
    {
        return Err(ErrorCode::INELIGIBLE_REPLICA);
    }
    let record = PartitionChangeRecord {
        topic_id: topic.id,
        partition_id: index.0,
        leader: to.0,
        ..PartitionChangeRecord::default()
    };
    let altered = Partition::clone(partition).merge(&record);
    records.push(versioned(record, image.metadata_version().partition_change_record()));
    Ok(describe(index, &altered))
}

fn describe(index: PartitionIndex, partition: &Partition) -> PartitionData {
    PartitionData {
        partition_index: index.0,
        leader_id: partition.leader.0,
        leader_epoch: partition.leader_epoch.0,
        isr: ids_of(&partition.isr),
        leader_recovery_state: partition.leader_recovery.code(),
        partition_epoch: partition.partition_epoch,
        ..PartitionData::default()
    }
}

/// The proposed ISR with broker epochs, which are -1 if unknown and before version 3.
fn proposed_isr(requested: &PartitionRequest) -> Vec<(NodeId, i64)> {
    let with_epochs = requested.new_isr_with_epochs.iter();
    let with_epochs = with_epochs
        .map(|BrokerState { broker_id, broker_epoch, .. }| (NodeId(*broker_id), *broker_epoch));
    let without = requested.new_isr.iter().map(|replica| (NodeId(*replica), -1));
    with_epochs.chain(without).collect()
}

/// Checks in Kafka's order, which decides the error code (`validateAlterPartitionData`).
fn validate(
    image: &Image,
    requester: NodeId,
    partition: &Partition,
    requested: &PartitionRequest,
    new_isr: &[(NodeId, i64)],
    recovery: LeaderRecovery,
) -> Result<(), ErrorCode> {
    // The leader has newer metadata, so this controller is no longer the active one.
    if requested.leader_epoch > partition.leader_epoch.0
        || requested.partition_epoch > partition.partition_epoch
    {
        return Err(ErrorCode::NOT_CONTROLLER);
    }
    if requested.leader_epoch < partition.leader_epoch.0 {
        return Err(ErrorCode::FENCED_LEADER_EPOCH);
    }
    if requester != partition.leader {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    if requested.partition_epoch < partition.partition_epoch {
        return Err(ErrorCode::INVALID_UPDATE_VERSION);
    }
    let distinct: SortedSet<NodeId> = new_isr.iter().map(|(replica, _)| *replica).collect();
    let is_recovering = recovery == LeaderRecovery::Recovering;
    if distinct.len() != new_isr.len()
        || distinct.iter().any(|replica| !partition.has_replica(*replica))
        || !distinct.contains(&partition.leader)
        || (is_recovering && new_isr.len() > 1)
        || (is_recovering && partition.leader_recovery == LeaderRecovery::Recovered)
    {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let is_eligible = |(replica, epoch): &(NodeId, i64)| {
        let broker = image.broker(*replica);
        broker.is_some_and(|it| it.is_active() && (*epoch == -1 || *epoch == it.epoch))
    };
    if new_isr.iter().all(is_eligible) { Ok(()) } else { Err(ErrorCode::INELIGIBLE_REPLICA) }
}
