//! AlterPartitionReassignments and ListPartitionReassignments (KIP-455).
//!
//! A partition keeps its old replicas until the new ones are in sync. The change that satisfies
//! this, usually an ISR expansion, also removes the old replicas.

use base::{NodeId, PartitionIndex, SortedSet, TopicId};
use metadata::{Image, Partition, Record, Topic, VersionedRecord, ids_of, nodes_of};
use protocol::alter_partition_reassignments_request::ReassignablePartition;
use protocol::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use protocol::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use protocol::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ErrorCode,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};

use crate::assignment::check_manual;
use crate::outcome::code_and_message;
use crate::params::{Params, RECORDS_PER_REQUEST_MAX};
use crate::partition_change::{Election, ElectionRules, PartitionChange};
use crate::policies::PolicyGuard;
use crate::repair_source::repair_source;
use crate::safe_stop::PermittedStops;
use crate::{ApiError, Proposal};

/// Decides up to `partitions_max` more partitions of AlterPartitionReassignments, and adds their
/// records and results to `proposal`, which starts empty. Returns whether it is complete. Every
/// call needs the same image.
pub fn alter_partition_reassignments(
    params: &Params,
    image: &Image,
    request: &AlterPartitionReassignmentsRequest,
    Proposal { records, response }: &mut Proposal<AlterPartitionReassignmentsResponse>,
    partitions_max: usize,
) -> bool {
    let (may_resize, mut budget) = (request.allow_replication_factor_change, partitions_max);
    (response.allow_replication_factor_change, response.error_message) = (may_resize, None);
    let policies = PolicyGuard::of(image);
    // Two changes of one partition would merge into an assignment that no policy has seen.
    let mut changed = (!policies.is_empty()).then(|| SortedSet::from_iter(partitions_of(records)));
    let first = response.responses.len().saturating_sub(1);
    for (index, topic) in request.topics.iter().enumerate().skip(first) {
        let name = &topic.name;
        if index == response.responses.len() {
            let added = ReassignableTopicResponse { name: name.clone(), ..Default::default() };
            response.responses.push(added);
        }
        let results = &mut response.responses[index].partitions;
        let rest = &topic.partitions[results.len()..];
        let found = image.topic_by_name(name).map(|it| (it, ElectionRules::of(params, image, it)));
        results.extend(rest.iter().take(budget).map(|requested| {
            let is_changed = |id| {
                changed.as_ref().is_some_and(|it| it.contains(&(id, requested.partition_index)))
            };
            let start = records.len();
            let result = match found {
                Some((topic, _)) if is_changed(topic.id) => {
                    let message = "The request lists this partition twice.";
                    Err(ApiError::new(ErrorCode::INVALID_REQUEST, message))
                }
                Some((topic, rules)) => {
                    alter(params, rules, image, topic, requested, (may_resize, &policies), records)
                }
                None => Err(unknown(format!("There is no topic '{name}'."))),
            };
            if let Some(changed) = &mut changed {
                changed.extend(partitions_of(&records[start..]));
            }
            let (error_code, error_message) = code_and_message(result);
            ReassignablePartitionResponse {
                partition_index: requested.partition_index,
                error_code,
                error_message,
                ..ReassignablePartitionResponse::default()
            }
        }));
        // A topic without partitions counts too.
        let Some(left) = budget.checked_sub(rest.len().max(usize::from(index > first))) else {
            return false;
        };
        budget = left;
    }
    true
}

/// Handles ListPartitionReassignments.
pub fn list_partition_reassignments(
    image: &Image,
    request: &ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let of_topic = |topic: &Topic, wanted: Option<&[i32]>| {
        let indexes: SortedSet<PartitionIndex> = match wanted {
            Some(wanted) => wanted.iter().copied().map(PartitionIndex).collect(),
            None => topic.partitions.keys().copied().collect(),
        };
        let found = indexes.into_iter().filter_map(|index| Some((index, topic.partition(index)?)));
        let partitions: Vec<_> = found
            .filter(|(_, partition)| partition.is_reassigning())
            .map(|(index, partition)| OngoingPartitionReassignment {
                partition_index: index.0,
                replicas: ids_of(&partition.replicas),
                adding_replicas: ids_of(&partition.adding_replicas),
                removing_replicas: ids_of(&partition.removing_replicas),
                ..OngoingPartitionReassignment::default()
            })
            .collect();
        (!partitions.is_empty()).then(|| OngoingTopicReassignment {
            name: (&*topic.name).into(),
            partitions,
            ..OngoingTopicReassignment::default()
        })
    };
    let topics = match &request.topics {
        None => image.topics().values().filter_map(|topic| of_topic(topic, None)).collect(),
        Some(requested) => requested
            .iter()
            .filter_map(|requested| {
                let topic = image.topic_by_name(&requested.name)?;
                of_topic(topic, Some(&requested.partition_indexes))
            })
            .collect(),
    };
    // Kafka sends a null message on success.
    ListPartitionReassignmentsResponse {
        error_message: None,
        topics,
        ..ListPartitionReassignmentsResponse::default()
    }
}

fn unknown(message: String) -> ApiError {
    ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, message)
}

fn partitions_of(records: &[VersionedRecord]) -> impl Iterator<Item = (TopicId, i32)> {
    records.iter().filter_map(|it| match &it.record {
        Record::PartitionChange(change) => Some((change.topic_id, change.partition_id)),
        _ => None,
    })
}

/// The number of replicas can change only with `may_resize`, and within the policies.
pub(crate) fn alter(
    params: &Params,
    rules: ElectionRules,
    image: &Image,
    topic: &Topic,
    requested: &ReassignablePartition,
    (may_resize, policies): (bool, &PolicyGuard),
    records: &mut Vec<VersionedRecord>,
) -> Result<(), ApiError> {
    let (name, index) = (&topic.name, PartitionIndex(requested.partition_index));
    let partition = topic
        .partition(index)
        .ok_or_else(|| unknown(format!("There is no partition {name}-{index}.")))?;
    if records.len() >= RECORDS_PER_REQUEST_MAX {
        return Err(ApiError::silent(ErrorCode::UNKNOWN_SERVER_ERROR));
    }
    let stops = PermittedStops::of(image);
    let Some(replicas) = &requested.replicas else {
        let change = cancel(rules, image, topic, index, partition)?;
        stops.check_reassignment(params, (topic, index), partition, &change.assignment.replicas)?;
        records.extend(change.versioned());
        return Ok(());
    };
    let replicas = nodes_of(replicas);
    check_manual(image, &replicas, None)?;
    // During a reassignment, the replication factor is that of its target.
    let current = partition.replicas.len() - partition.removing_replicas.len();
    if !may_resize && replicas.len() != current {
        let message =
            format!("The request forbids going from {current} to {} replica(s).", replicas.len());
        return Err(ApiError::new(ErrorCode::INVALID_REPLICATION_FACTOR, message));
    }
    policies.check_reassignment(topic, partition, replicas.len())?;
    stops.check_reassignment(params, (topic, index), partition, &replicas)?;
    let mut change = PartitionChange::with_rules(rules, image, topic, index, partition);
    change.election = Election::Online;
    change.assignment.reassign_to(&replicas);
    // A new target makes the replicas added so far original ones, which a cancellation would keep.
    // It passes regardless if it is the only way out of the running reassignment.
    let kept = change.assignment.replicas.len().saturating_sub(change.assignment.adding.len());
    if partition.is_reassigning()
        && let Err(error) = policies.check_reassignment(topic, partition, kept)
        && cancel(rules, image, topic, index, partition).is_ok()
    {
        let reason = error.message.as_deref().unwrap_or_default();
        let message = format!("{reason} Cancel the running reassignment first.");
        return Err(ApiError::new(error.code, message));
    }
    records.extend(change.versioned());
    Ok(())
}

/// Restores the original replicas (`PartitionReassignmentRevert`).
fn cancel<'a>(
    rules: ElectionRules,
    image: &'a Image,
    topic: &'a Topic,
    index: PartitionIndex,
    partition: &'a Partition,
) -> Result<PartitionChange<'a>, ApiError> {
    if !partition.is_reassigning() {
        return Err(ApiError::silent(ErrorCode::NO_REASSIGNMENT_IN_PROGRESS));
    }
    let reject =
        |message: String| Err(ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, message));
    let mut change = PartitionChange::with_rules(rules, image, topic, index, partition);
    let stays = |node: &NodeId| !partition.adding_replicas.contains(node);
    change.assignment.replicas.retain(stays);
    change.assignment.removing.clear();
    change.assignment.adding.clear();
    change.isr.retain(stays);
    // A replica that is still catching up was never needed, so a stuck move can be cancelled.
    let added = Vec::from_iter(partition.isr.iter().copied().filter(|node| !stays(node)));
    if let Some(source) = repair_source(image, ((topic.id, index), partition), &change.isr, &added)
    {
        return reject(format!(
            "Cannot cancel the reassignment of {}-{index}: the original in-sync replicas are \
             damaged. Wait for their repair from broker {source}, or set a target that includes \
             it.",
            topic.name
        ));
    }
    if change.isr.is_empty() {
        let Some(first) = change.assignment.replicas.first() else {
            let message = "Cancelling would leave the partition without replicas.";
            return reject(message.to_owned());
        };
        if change.election != Election::Unclean {
            return reject(format!(
                "Cannot cancel the reassignment of {}-{index}: no original replica is in sync.",
                topic.name
            ));
        }
        // With an empty ISR, the replicas' logs decide. Only the ELR feature allows one.
        if !image.has_elr() || change.assignment.replicas.len() == 1 {
            change.isr.push(*first);
        }
    }
    Ok(change)
}
