//! ElectLeaders (`ReplicationControlManager.electLeaders`).

use base::{NodeId, PartitionIndex};
use metadata::{Image, Partition, Topic, VersionedRecord};
use protocol::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use protocol::{ElectLeadersRequest, ElectLeadersResponse, ErrorCode};

use crate::outcome::{code_and_message, too_many_records};
use crate::params::{Params, RECORDS_PER_REQUEST_MAX};
use crate::partition_change::{Election, PartitionChange};
use crate::{ApiError, Proposal};

/// The answer to a request of which nothing is done.
fn refused(request: &ElectLeadersRequest, error: ApiError) -> ElectLeadersResponse {
    let (error_code, error_message) = code_and_message(Err(error));
    let refused = |partition_id: &i32| PartitionResult {
        partition_id: *partition_id,
        error_code,
        error_message: error_message.clone(),
        ..PartitionResult::default()
    };
    let topics = request.topic_partitions.iter().flatten();
    let results = topics.map(|topic| ReplicaElectionResult {
        topic: topic.topic.clone(),
        partition_result: topic.partitions.iter().map(refused).collect(),
        ..ReplicaElectionResult::default()
    });
    ElectLeadersResponse {
        error_code,
        replica_election_results: results.collect(),
        ..ElectLeadersResponse::default()
    }
}

/// What ElectLeaders leads to.
pub fn elect_leaders(
    params: &Params,
    image: &Image,
    request: &ElectLeadersRequest,
) -> Proposal<ElectLeadersResponse> {
    let election = match request.election_type {
        0 => Election::Preferred,
        1 => Election::Unclean,
        unknown => {
            let message = format!("Election type {unknown} is undefined.");
            let error = ApiError::new(ErrorCode::INVALID_REQUEST, message);
            return Proposal::nothing(refused(request, error));
        }
    };
    let mut records = Vec::new();
    let all = request.topic_partitions.is_none();
    let asked: Vec<(String, Vec<i32>)> = match &request.topic_partitions {
        Some(topics) => {
            let named = topics.iter();
            named.map(|topic| (topic.topic.to_string(), topic.partitions.clone())).collect()
        }
        None => {
            let topics = image.topic_ids().keys().filter_map(|name| image.topic_by_name(name));
            let every = topics.map(|topic| {
                let indexes = topic.partitions.keys().map(|index| index.0).collect();
                (topic.name.to_string(), indexes)
            });
            every.collect()
        }
    };
    let results = asked.into_iter().map(|(topic, partitions)| {
        let mut results = Vec::new();
        for partition_id in partitions {
            let result = elect(params, image, &topic, partition_id, election, &mut records);
            let (error_code, error_message) = code_and_message(result);
            // Asked for all, nobody wants to hear of those that are as they should be.
            if all && error_code == ErrorCode::ELECTION_NOT_NEEDED {
                continue;
            }
            results.push(PartitionResult {
                partition_id,
                error_code,
                error_message,
                ..PartitionResult::default()
            });
        }
        ReplicaElectionResult {
            topic: topic.into(),
            partition_result: results,
            ..ReplicaElectionResult::default()
        }
    });
    let replica_election_results = results.collect();
    if records.len() > RECORDS_PER_REQUEST_MAX {
        return Proposal::nothing(refused(request, too_many_records()));
    }
    let response =
        ElectLeadersResponse { replica_election_results, ..ElectLeadersResponse::default() };
    Proposal::new(records, response)
}

/// The most elections that are held at once without having been asked for
/// (`ReplicationControlManager.MAX_ELECTIONS_PER_IMBALANCE`).
const ELECTIONS_AT_ONCE_MAX: usize = 1_000;

/// Gives partitions back to their preferred leaders (`auto.leader.rebalance.enable`,
/// `maybeBalancePartitionLeaders`). The answer is whether there may be more to do at once.
pub fn balance_leaders(params: &Params, image: &Image) -> Proposal<bool> {
    elect_where(image, |topic, index, partition| {
        if partition.replicas.first() == Some(&partition.leader) {
            return None;
        }
        let mut change = PartitionChange::new(params, image, topic, index, partition);
        change.election = Election::Preferred;
        change.versioned()
    })
}

/// Finds leaders outside of the ISR for partitions that have none, of topics that allow it
/// (`unclean.leader.election.enable`, `maybeElectUncleanLeaders`). The answer is whether there may
/// be more to do at once.
pub fn elect_unclean_leaders(params: &Params, image: &Image) -> Proposal<bool> {
    elect_where(image, |topic, index, partition| {
        if partition.leader != NodeId::NONE
            || !params.topic_settings(image, topic).has_unclean_election()
        {
            return None;
        }
        PartitionChange::new(params, image, topic, index, partition).versioned()
    })
}

fn elect_where(
    image: &Image,
    elect: impl Fn(&Topic, PartitionIndex, &Partition) -> Option<VersionedRecord>,
) -> Proposal<bool> {
    let partitions = image.topics().values().flat_map(|topic| {
        topic.partitions.iter().map(move |(index, partition)| (topic, *index, partition))
    });
    let elected = partitions.filter_map(|(topic, index, partition)| elect(topic, index, partition));
    let records: Vec<_> = elected.take(ELECTIONS_AT_ONCE_MAX).collect();
    let is_full = records.len() == ELECTIONS_AT_ONCE_MAX;
    Proposal::new(records, is_full)
}

fn elect(
    params: &Params,
    image: &Image,
    name: &str,
    index: i32,
    election: Election,
    records: &mut Vec<VersionedRecord>,
) -> Result<(), ApiError> {
    let unknown = |message: String| ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, message);
    let topic =
        image.topic_by_name(name).ok_or_else(|| unknown(format!("There is no topic '{name}'.")))?;
    let index = PartitionIndex(index);
    let partition = topic
        .partition(index)
        .ok_or_else(|| unknown(format!("There is no partition {name}-{index}.")))?;
    let (is_good, failure) = match election {
        Election::Preferred => (
            partition.replicas.first() == Some(&partition.leader),
            ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
        ),
        _ => (partition.leader != NodeId::NONE, ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE),
    };
    if is_good {
        return Err(ApiError::plain(ErrorCode::ELECTION_NOT_NEEDED));
    }
    let mut change = PartitionChange::new(params, image, topic, index, partition);
    change.election = election;
    records.push(change.versioned().ok_or_else(|| ApiError::plain(failure))?);
    Ok(())
}
