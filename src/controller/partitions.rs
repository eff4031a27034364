//! CreatePartitions (`ReplicationControlManager.createPartitions`).

use base::{PartitionIndex, Random};
use metadata::{Image, Partition, VersionedRecord, nodes_of};
use protocol::create_partitions_request::CreatePartitionsTopic;
use protocol::create_partitions_response::CreatePartitionsTopicResult;
use protocol::{CreatePartitionsRequest, CreatePartitionsResponse, ErrorCode};

use crate::assignment::{PlacementError, check_manual, new_partition, place_partitions};
use crate::outcome::{code_and_message, too_many_records, versioned};
use crate::params::{PARTITIONS_PER_REQUEST_MAX, RECORDS_PER_REQUEST_MAX};
use crate::policies::PolicyGuard;
use crate::topics::no_active_broker_message;
use crate::topics::repeated;
use crate::{ApiError, MutationQuota, Proposal};

/// Handles CreatePartitions.
pub fn create_partitions(
    image: &Image,
    random: &mut Random,
    quota: &mut MutationQuota<'_>,
    request: &CreatePartitionsRequest,
) -> Proposal<CreatePartitionsResponse> {
    let duplicates = repeated(request.topics.iter().map(|topic| &topic.name));
    let duplicate_error =
        || ApiError::new(ErrorCode::INVALID_REQUEST, "The request lists this topic twice.");
    let mut results: Vec<_> =
        duplicates.iter().map(|name| ((*name).clone(), Err(duplicate_error()))).collect();
    let wanted = request.topics.iter().filter(|topic| !duplicates.contains(&&topic.name));
    let mut records = Vec::new();
    let limit = check_partition_count(image, wanted.clone());
    let policies = PolicyGuard::of(image);
    for topic in wanted.clone() {
        let created = limit
            .clone()
            .and_then(|()| create(image, &policies, random, quota, topic, &mut records));
        results.push((topic.name.clone(), created));
    }
    if records.len() > RECORDS_PER_REQUEST_MAX {
        records.clear();
        results = wanted.map(|topic| (topic.name.clone(), Err(too_many_records()))).collect();
    }
    let results = results.into_iter().map(|(name, result)| {
        let (error_code, error_message) = code_and_message(result);
        CreatePartitionsTopicResult {
            name,
            error_code,
            error_message,
            ..CreatePartitionsTopicResult::default()
        }
    });
    let results = results.collect();
    let response = CreatePartitionsResponse {
        throttle_time_ms: quota.throttle_time_ms(),
        results,
        ..CreatePartitionsResponse::default()
    };
    if request.validate_only {
        Proposal::no_records(response)
    } else {
        Proposal::new(records, response)
    }
}

fn check_partition_count<'a>(
    image: &Image,
    topics: impl Iterator<Item = &'a CreatePartitionsTopic>,
) -> Result<(), ApiError> {
    let additional = |topic: &CreatePartitionsTopic| {
        let existing = image.topic_by_name(&topic.name)?.partitions.len();
        usize::try_from(topic.count).ok()?.checked_sub(existing)
    };
    let total = topics.filter_map(additional).fold(0_usize, usize::saturating_add);
    if total > PARTITIONS_PER_REQUEST_MAX {
        let message = "The request adds too many partitions; split it.";
        return Err(ApiError::new(ErrorCode::POLICY_VIOLATION, message));
    }
    Ok(())
}

fn create(
    image: &Image,
    policies: &PolicyGuard,
    random: &mut Random,
    quota: &mut MutationQuota<'_>,
    request: &CreatePartitionsTopic,
    records: &mut Vec<VersionedRecord>,
) -> Result<(), ApiError> {
    let reject = |message: String| Err(ApiError::new(ErrorCode::INVALID_PARTITIONS, message));
    let Some(topic) = image.topic_by_name(&request.name) else {
        return Err(ApiError::silent(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
    };
    let existing = i32::try_from(topic.partitions.len()).expect("a partition's index is an i32");
    if request.count == existing {
        return reject(format!("The partition count is already {existing}."));
    }
    if request.count < existing {
        return reject(format!(
            "Topic {} cannot shrink from {existing} to {} partition(s).",
            request.name, request.count
        ));
    }
    check_not_internal(&request.name)?;
    let additional = usize::try_from(request.count - existing).expect("the count increases");
    let replication_factor = topic.replication_factor();
    if let Some(assignments) = &request.assignments
        && assignments.len() != additional
    {
        let message = format!(
            "{additional} new partition(s) need as many assignments, not {}.",
            assignments.len()
        );
        return Err(ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, message));
    }
    policies.check_growth(topic, additional)?;
    quota.take(additional)?;
    let partitions = match &request.assignments {
        Some(assignments) => {
            let assign = |(assignment, index): (&Vec<i32>, i32)| -> Result<Partition, ApiError> {
                let replicas = nodes_of(assignment);
                check_manual(image, &replicas, Some(replication_factor))?;
                new_partition(image, replicas).ok_or_else(|| {
                    let message = no_active_broker_message(index);
                    ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, message)
                })
            };
            let lists = assignments.iter().map(|assignment| &assignment.broker_ids);
            lists.zip(existing..).map(assign).collect::<Result<Vec<_>, _>>()?
        }
        None => {
            let factor = i16::try_from(replication_factor).unwrap_or(i16::MAX);
            let placed = place_partitions(image, random, additional, factor);
            placed.map_err(|error| match error {
                PlacementError::Impossible(message) => {
                    ApiError::new(ErrorCode::INVALID_REPLICATION_FACTOR, message)
                }
                PlacementError::NoActiveBroker => error.to_api_error(factor),
            })?
        }
    };
    let version = image.metadata_version();
    for (partition, index) in partitions.iter().zip(existing..) {
        let record =
            partition.to_record(topic.id, PartitionIndex(index), version.has_directories());
        records.push(versioned(record, version.partition_record()));
    }
    Ok(())
}

fn check_not_internal(topic: &str) -> Result<(), ApiError> {
    if !metadata::is_internal_topic(topic) {
        return Ok(());
    }
    let message = format!(
        "The partition count of {topic} is fixed. It decides which coordinator has each group or \
         transaction, so a change would lose their state."
    );
    Err(ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, message))
}
