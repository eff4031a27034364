//! Topic and partition administration.

use protocol::alter_partition_reassignments_response as reassignments;
use protocol::create_partitions_response::CreatePartitionsTopicResult;
use protocol::create_topics_response::CreatableTopicResult;
use protocol::delete_topics_response::DeletableTopicResult;
use protocol::elect_leaders_response as elections;
use protocol::*;

use crate::descriptor;
use crate::descriptor::{ApiDescriptor, RequestError};

pub static CREATE_TOPICS: ApiDescriptor = descriptor!(
    CreateTopicsRequest, Controller, Controller,
    [Create on Topic, Create on Cluster],
    create_topics_error
);

fn create_topics_error(request: CreateTopicsRequest, error: &RequestError) -> CreateTopicsResponse {
    let topics = request.topics.iter().map(|topic| CreatableTopicResult {
        name: topic.name.clone(),
        error_code: error.code,
        error_message: error.message.clone(),
        ..CreatableTopicResult::default()
    });
    CreateTopicsResponse { topics: topics.collect(), ..CreateTopicsResponse::default() }
}

pub static DELETE_TOPICS: ApiDescriptor = descriptor!(
    DeleteTopicsRequest, Controller, Controller,
    [Delete on Topic, Delete on Cluster],
    delete_topics_error
);

fn delete_topics_error(request: DeleteTopicsRequest, error: &RequestError) -> DeleteTopicsResponse {
    let old = request.topic_names.iter().map(|name| (Some(name.clone()), base::Uuid::ZERO));
    let new = request.topics.iter().map(|topic| (topic.name.clone(), topic.topic_id));
    let responses = old.chain(new).map(|(name, topic_id)| DeletableTopicResult {
        name,
        topic_id,
        error_code: error.code,
        ..DeletableTopicResult::default()
    });
    DeleteTopicsResponse { responses: responses.collect(), ..DeleteTopicsResponse::default() }
}

pub static CREATE_PARTITIONS: ApiDescriptor = descriptor!(
    CreatePartitionsRequest, Controller, Controller,
    [Alter on Topic],
    create_partitions_error
);

fn create_partitions_error(
    request: CreatePartitionsRequest,
    error: &RequestError,
) -> CreatePartitionsResponse {
    let results = request.topics.iter().map(|topic| CreatePartitionsTopicResult {
        name: topic.name.clone(),
        error_code: error.code,
        error_message: error.message.clone(),
        ..CreatePartitionsTopicResult::default()
    });
    CreatePartitionsResponse { results: results.collect(), ..Default::default() }
}

pub static ELECT_LEADERS: ApiDescriptor = descriptor!(
    ElectLeadersRequest, Controller, Controller,
    [Alter on Cluster],
    elect_leaders_error
)
.with_large_response();

fn elect_leaders_error(request: ElectLeadersRequest, error: &RequestError) -> ElectLeadersResponse {
    let of_partition = |id: &i32| elections::PartitionResult {
        partition_id: *id,
        error_code: error.code,
        error_message: error.message.clone(),
        ..elections::PartitionResult::default()
    };
    let topics = request.topic_partitions.iter().flatten();
    let results = topics.map(|topic| elections::ReplicaElectionResult {
        topic: topic.topic.clone(),
        partition_result: topic.partitions.iter().map(of_partition).collect(),
        ..elections::ReplicaElectionResult::default()
    });
    ElectLeadersResponse {
        // Version 0 has no top-level error.
        error_code: if error.version == 0 { ErrorCode::NONE } else { error.code },
        replica_election_results: results.collect(),
        ..ElectLeadersResponse::default()
    }
}

pub static ALTER_PARTITION_REASSIGNMENTS: ApiDescriptor = descriptor!(
    AlterPartitionReassignmentsRequest, Controller, Controller,
    [Alter on Cluster],
    alter_partition_reassignments_error
);

fn alter_partition_reassignments_error(
    request: AlterPartitionReassignmentsRequest,
    error: &RequestError,
) -> AlterPartitionReassignmentsResponse {
    let responses = request.topics.iter().map(|topic| {
        let partitions =
            topic.partitions.iter().map(|partition| reassignments::ReassignablePartitionResponse {
                partition_index: partition.partition_index,
                error_code: error.code,
                error_message: error.message.clone(),
                ..reassignments::ReassignablePartitionResponse::default()
            });
        reassignments::ReassignableTopicResponse {
            name: topic.name.clone(),
            partitions: partitions.collect(),
            ..reassignments::ReassignableTopicResponse::default()
        }
    });
    AlterPartitionReassignmentsResponse {
        error_code: error.code,
        error_message: error.message.clone(),
        responses: responses.collect(),
        ..AlterPartitionReassignmentsResponse::default()
    }
}

pub static LIST_PARTITION_REASSIGNMENTS: ApiDescriptor = descriptor!(
    ListPartitionReassignmentsRequest, Controller, Controller,
    [Describe on Cluster],
    with_message
)
.with_large_response();
