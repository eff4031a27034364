//! ElectLeaders (`ReplicationControlManager.electLeaders`).

use base::{NodeId, PartitionIndex, SortedMap};
use io_api::Tunable;
use metadata::{Image, Partition, Record, Topic, VersionedRecord};
use protocol::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use protocol::replica_logs::PartitionId;
use protocol::{ElectLeadersRequest, ElectLeadersResponse, ErrorCode};

use crate::outcome::{code_and_message, too_many_records};
use crate::params::{Params, RECORDS_PER_REQUEST_MAX};
use crate::partition_change::{Election, PartitionChange};
use crate::{ApiError, Proposal};

/// The election type of an unclean election in ElectLeaders.
pub(crate) const UNCLEAN_ELECTION: i8 = 1;

/// The best available replica of each replicated partition without a leader.
pub type UncleanChoices = SortedMap<PartitionId, NodeId>;

/// Handles ElectLeaders.
///
/// # Errors
/// The election type is unknown, or the request needs too many records.
pub fn elect_leaders(
    params: &Params,
    image: &Image,
    choices: &UncleanChoices,
    request: &ElectLeadersRequest,
) -> Result<Proposal<ElectLeadersResponse>, ApiError> {
    let election = match request.election_type {
        0 => Election::Preferred,
        UNCLEAN_ELECTION => Election::Unclean,
        unknown => {
            let message = format!("Election type {unknown} is undefined.");
            return Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
        }
    };
    let mut records = Vec::new();
    let all = request.topic_partitions.is_none();
    let requested: Vec<(String, Vec<i32>)> = match &request.topic_partitions {
        Some(topics) => {
            let named = topics.iter();
            named.map(|topic| (topic.topic.to_string(), topic.partitions.clone())).collect()
        }
        None => {
            let topics = image.topic_ids().keys().filter_map(|name| image.topic_by_name(name));
            let indexes = |topic: &Topic| topic.partitions.keys().map(|index| index.0).collect();
            topics.map(|topic| (topic.name.to_string(), indexes(topic))).collect()
        }
    };
    let results = requested.into_iter().map(|(topic, partitions)| {
        let mut results = Vec::new();
        for partition_id in partitions {
            let id = image.topic_id(&topic).map(|id| (id, PartitionIndex(partition_id)));
            let election = match (election, id.and_then(|id| choices.get(&id))) {
                (Election::Unclean, Some(&leader)) => {
                    Election::Chosen { leader, is_complete: false }
                }
                _ => election,
            };
            let result = elect(params, image, &topic, partition_id, election, &mut records);
            let (error_code, error_message) = code_and_message(result);
            // A request for all partitions omits those that need no election.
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
        return Err(too_many_records());
    }
    if election == Election::Unclean {
        log_unclean(image, &records);
    }
    let response =
        ElectLeadersResponse { replica_election_results, ..ElectLeadersResponse::default() };
    Ok(Proposal::new(records, response))
}

fn log_unclean(image: &Image, records: &[VersionedRecord]) {
    for record in records.iter().take(LOGGED_ELECTIONS_MAX) {
        if let Record::PartitionChange(change) = &record.record
            && let Some(topic) = image.topic(change.topic_id)
        {
            tracing::warn!(
                partition = %format_args!("{}-{}", topic.name, change.partition_id),
                leader = change.leader, partitions = records.len(),
                "performing a requested unclean election"
            );
        }
    }
}

/// Each batch of elections logs this many by name.
pub(crate) const LOGGED_ELECTIONS_MAX: usize = 10;
/// `ReplicationControlManager.MAX_ELECTIONS_PER_IMBALANCE`.
pub(crate) const ELECTIONS_PER_BATCH_MAX: Tunable = Tunable::new("elections", 1, 1_000);

/// Elects preferred leaders (`auto.leader.rebalance.enable`). Responds whether more may remain.
pub fn balance_leaders(params: &Params, image: &Image) -> Proposal<bool> {
    elect_where(params, image, |topic, index, partition| {
        if partition.replicas.first() == Some(&partition.leader)
            || is_leader_in_better_condition(image, (topic.id, index))
        {
            return None;
        }
        let mut change = PartitionChange::new(params, image, topic, index, partition);
        change.election = Election::Preferred;
        change.versioned()
    })
}

/// Whether an automatic preferred election must wait for a repair or a verification. An operator's
/// election does not wait, as in Kafka.
pub(crate) fn is_leader_in_better_condition(
    image: &Image,
    id @ (topic, index): PartitionId,
) -> bool {
    image.partition(topic, index).is_some_and(|partition| {
        let preferred = partition.replicas.first().map(|it| image.condition(*it, id));
        Some(image.condition(partition.leader, id)) < preferred
    })
}

/// Elects the sole replicas of offline partitions with `unclean.leader.election.enable`.
/// Responds whether more may remain.
pub fn elect_unclean_leaders(params: &Params, image: &Image) -> Proposal<bool> {
    elect_where(params, image, |topic, index, partition| {
        if partition.leader != NodeId::NONE
            || !params.topic_settings(image, topic).has_unclean_election()
        {
            return None;
        }
        PartitionChange::new(params, image, topic, index, partition).versioned()
    })
}

fn elect_where(
    params: &Params,
    image: &Image,
    elect: impl Fn(&Topic, PartitionIndex, &Partition) -> Option<VersionedRecord>,
) -> Proposal<bool> {
    let partitions = image.topics().values().flat_map(|topic| {
        topic.partitions.iter().map(move |(index, partition)| (topic, *index, partition))
    });
    let elected = partitions.filter_map(|(topic, index, partition)| elect(topic, index, partition));
    let limit = ELECTIONS_PER_BATCH_MAX.count(params.tuning);
    let records: Vec<_> = elected.take(limit).collect();
    let is_full = records.len() == limit;
    Proposal::new(records, is_full)
}

pub(crate) fn elect(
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
    let (is_unnecessary, failure) = match election {
        Election::Preferred => (
            partition.replicas.first() == Some(&partition.leader),
            ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
        ),
        _ => (partition.leader != NodeId::NONE, ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE),
    };
    if is_unnecessary {
        return Err(ApiError::plain(ErrorCode::ELECTION_NOT_NEEDED));
    }
    let mut change = PartitionChange::new(params, image, topic, index, partition);
    change.election = election;
    records.push(change.versioned().ok_or_else(|| ApiError::plain(failure))?);
    Ok(())
}
