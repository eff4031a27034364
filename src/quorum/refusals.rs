//! What somebody is told whose request was not decided: an error in every place where the answer
//! has room for one, as in Kafka (`AbstractRequest.getErrorResponse`).

use std::collections::BTreeSet;

use bytes::Bytes;
use controller::ApiError;
use protocol::alter_client_quotas_response as quotas;
use protocol::alter_configs_response::AlterConfigsResourceResponse as Altered;
use protocol::alter_partition_reassignments_response as moves;
use protocol::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use protocol::create_partitions_response::CreatePartitionsTopicResult;
use protocol::create_topics_response::CreatableTopicResult;
use protocol::delete_topics_response::DeletableTopicResult;
use protocol::elect_leaders_response as elections;
use protocol::incremental_alter_configs_response::AlterConfigsResourceResponse as AlteredInPart;
use protocol::*;

/// A request that can be refused as a whole.
pub(crate) trait Refuse: Request {
    /// The answer to it.
    fn refused(&self, error: &ApiError) -> Self::Response;

    /// Takes out of an answer what an old version has no room for.
    fn fit(_: &mut Self::Response, _version: i16) {}
}

/// The frame of the answer to a request that is refused.
///
/// # Errors
/// A sentence on why it has none: its connection is closed.
pub(crate) fn refusal(frame: &RequestFrame, error: &ApiError) -> Result<Bytes, String> {
    let answer = match frame.api_key {
        Some(ApiKey::CreateTopics) => refuse::<CreateTopicsRequest>,
        Some(ApiKey::DeleteTopics) => refuse::<DeleteTopicsRequest>,
        Some(ApiKey::AlterConfigs) => refuse::<AlterConfigsRequest>,
        Some(ApiKey::CreatePartitions) => refuse::<CreatePartitionsRequest>,
        Some(ApiKey::ElectLeaders) => refuse::<ElectLeadersRequest>,
        Some(ApiKey::IncrementalAlterConfigs) => refuse::<IncrementalAlterConfigsRequest>,
        Some(ApiKey::AlterPartitionReassignments) => refuse::<AlterPartitionReassignmentsRequest>,
        Some(ApiKey::ListPartitionReassignments) => refuse::<ListPartitionReassignmentsRequest>,
        Some(ApiKey::AlterClientQuotas) => refuse::<AlterClientQuotasRequest>,
        Some(ApiKey::AlterUserScramCredentials) => refuse::<AlterUserScramCredentialsRequest>,
        Some(ApiKey::DescribeQuorum) => refuse::<DescribeQuorumRequest>,
        Some(ApiKey::AlterPartition) => refuse::<AlterPartitionRequest>,
        Some(ApiKey::UpdateFeatures) => refuse::<UpdateFeaturesRequest>,
        Some(ApiKey::Envelope) => refuse::<EnvelopeRequest>,
        Some(ApiKey::BrokerRegistration) => refuse::<BrokerRegistrationRequest>,
        Some(ApiKey::BrokerHeartbeat) => refuse::<BrokerHeartbeatRequest>,
        Some(ApiKey::UnregisterBroker) => refuse::<UnregisterBrokerRequest>,
        Some(ApiKey::UnregisterController) => refuse::<UnregisterControllerRequest>,
        Some(ApiKey::AllocateProducerIds) => refuse::<AllocateProducerIdsRequest>,
        Some(ApiKey::ControllerRegistration) => refuse::<ControllerRegistrationRequest>,
        Some(ApiKey::AssignReplicasToDirs) => refuse::<AssignReplicasToDirsRequest>,
        Some(ApiKey::AddRaftVoter) => refuse::<AddRaftVoterRequest>,
        Some(ApiKey::RemoveRaftVoter) => refuse::<RemoveRaftVoterRequest>,
        _ => return Err(format!("{}: {}", frame.api_code, error.code.message())),
    };
    answer(frame, error)
}

fn refuse<R: Refuse>(frame: &RequestFrame, error: &ApiError) -> Result<Bytes, String> {
    let (key, version) = (R::API_KEY, frame.version);
    let request: R = frame.body().map_err(|error| format!("{key} version {version}: {error}"))?;
    let mut response = request.refused(error);
    R::fit(&mut response, version);
    let response = encode_response::<R>(frame.correlation_id, version, &response);
    Ok(response.map_err(|error| format!("{key} version {version}: {error}"))?.into_bytes())
}

/// Those whose answer has room for a code only.
macro_rules! refused_by_code {
    ($($request:ident => $response:ident,)*) => {
        $(impl Refuse for $request {
            fn refused(&self, error: &ApiError) -> $response {
                $response { error_code: error.code, ..$response::default() }
            }
        })*
    };
}

refused_by_code! {
    AlterPartitionRequest => AlterPartitionResponse,
    DescribeQuorumRequest => DescribeQuorumResponse,
    EnvelopeRequest => EnvelopeResponse,
    BrokerRegistrationRequest => BrokerRegistrationResponse,
    BrokerHeartbeatRequest => BrokerHeartbeatResponse,
    UnregisterBrokerRequest => UnregisterBrokerResponse,
    UnregisterControllerRequest => UnregisterControllerResponse,
    AllocateProducerIdsRequest => AllocateProducerIdsResponse,
    ControllerRegistrationRequest => ControllerRegistrationResponse,
    AssignReplicasToDirsRequest => AssignReplicasToDirsResponse,
    AddRaftVoterRequest => AddRaftVoterResponse,
    RemoveRaftVoterRequest => RemoveRaftVoterResponse,
}

fn sentence(error: &ApiError) -> Option<Str> {
    error.message.as_deref().map(Into::into)
}

impl Refuse for CreateTopicsRequest {
    fn refused(&self, error: &ApiError) -> CreateTopicsResponse {
        let topics = self.topics.iter().map(|topic| CreatableTopicResult {
            name: topic.name.clone(),
            error_code: error.code,
            error_message: sentence(error),
            ..CreatableTopicResult::default()
        });
        CreateTopicsResponse { topics: topics.collect(), ..CreateTopicsResponse::default() }
    }
}

impl Refuse for DeleteTopicsRequest {
    fn refused(&self, error: &ApiError) -> DeleteTopicsResponse {
        let old = self.topic_names.iter().map(|name| (Some(name.clone()), base::Uuid::ZERO));
        let new = self.topics.iter().map(|topic| (topic.name.clone(), topic.topic_id));
        let responses = old.chain(new).map(|(name, topic_id)| DeletableTopicResult {
            name,
            topic_id,
            error_code: error.code,
            ..DeletableTopicResult::default()
        });
        DeleteTopicsResponse { responses: responses.collect(), ..DeleteTopicsResponse::default() }
    }
}

impl Refuse for AlterConfigsRequest {
    fn refused(&self, error: &ApiError) -> AlterConfigsResponse {
        let responses = self.resources.iter().map(|resource| Altered {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            error_code: error.code,
            error_message: sentence(error),
            ..Altered::default()
        });
        AlterConfigsResponse { responses: responses.collect(), ..AlterConfigsResponse::default() }
    }
}

impl Refuse for IncrementalAlterConfigsRequest {
    fn refused(&self, error: &ApiError) -> IncrementalAlterConfigsResponse {
        let responses = self.resources.iter().map(|resource| AlteredInPart {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            error_code: error.code,
            error_message: sentence(error),
            ..AlteredInPart::default()
        });
        let responses = responses.collect();
        IncrementalAlterConfigsResponse { responses, ..Default::default() }
    }
}

impl Refuse for CreatePartitionsRequest {
    fn refused(&self, error: &ApiError) -> CreatePartitionsResponse {
        let results = self.topics.iter().map(|topic| CreatePartitionsTopicResult {
            name: topic.name.clone(),
            error_code: error.code,
            error_message: sentence(error),
            ..CreatePartitionsTopicResult::default()
        });
        CreatePartitionsResponse { results: results.collect(), ..Default::default() }
    }
}

impl Refuse for ElectLeadersRequest {
    fn refused(&self, error: &ApiError) -> ElectLeadersResponse {
        let of_partition = |id: &i32| elections::PartitionResult {
            partition_id: *id,
            error_code: error.code,
            error_message: sentence(error),
            ..elections::PartitionResult::default()
        };
        let topics = self.topic_partitions.iter().flatten();
        let results = topics.map(|topic| elections::ReplicaElectionResult {
            topic: topic.topic.clone(),
            partition_result: topic.partitions.iter().map(of_partition).collect(),
            ..elections::ReplicaElectionResult::default()
        });
        ElectLeadersResponse {
            error_code: error.code,
            replica_election_results: results.collect(),
            ..ElectLeadersResponse::default()
        }
    }

    fn fit(response: &mut ElectLeadersResponse, version: i16) {
        if version == 0 {
            response.error_code = ErrorCode::NONE;
        }
    }
}

impl Refuse for AlterPartitionReassignmentsRequest {
    fn refused(&self, error: &ApiError) -> AlterPartitionReassignmentsResponse {
        let responses = self.topics.iter().map(|topic| {
            let partitions =
                topic.partitions.iter().map(|partition| moves::ReassignablePartitionResponse {
                    partition_index: partition.partition_index,
                    error_code: error.code,
                    error_message: sentence(error),
                    ..moves::ReassignablePartitionResponse::default()
                });
            moves::ReassignableTopicResponse {
                name: topic.name.clone(),
                partitions: partitions.collect(),
                ..moves::ReassignableTopicResponse::default()
            }
        });
        AlterPartitionReassignmentsResponse {
            error_code: error.code,
            error_message: sentence(error),
            responses: responses.collect(),
            ..AlterPartitionReassignmentsResponse::default()
        }
    }
}

impl Refuse for ListPartitionReassignmentsRequest {
    fn refused(&self, error: &ApiError) -> ListPartitionReassignmentsResponse {
        ListPartitionReassignmentsResponse {
            error_code: error.code,
            error_message: sentence(error),
            ..ListPartitionReassignmentsResponse::default()
        }
    }
}

impl Refuse for AlterClientQuotasRequest {
    fn refused(&self, error: &ApiError) -> AlterClientQuotasResponse {
        let entries = self.entries.iter().map(|entry| {
            let entity = entry.entity.iter().map(|entity| quotas::EntityData {
                entity_type: entity.entity_type.clone(),
                entity_name: entity.entity_name.clone(),
                ..quotas::EntityData::default()
            });
            quotas::EntryData {
                error_code: error.code,
                error_message: Some(error.code.message().into()),
                entity: entity.collect(),
                ..quotas::EntryData::default()
            }
        });
        AlterClientQuotasResponse { entries: entries.collect(), ..Default::default() }
    }
}

impl Refuse for AlterUserScramCredentialsRequest {
    fn refused(&self, error: &ApiError) -> AlterUserScramCredentialsResponse {
        let deleted = self.deletions.iter().map(|one| one.name.clone());
        let users: BTreeSet<Str> =
            deleted.chain(self.upsertions.iter().map(|one| one.name.clone())).collect();
        let results = users.into_iter().map(|user| AlterUserScramCredentialsResult {
            user,
            error_code: error.code,
            error_message: sentence(error),
            ..AlterUserScramCredentialsResult::default()
        });
        AlterUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
    }
}

impl Refuse for UpdateFeaturesRequest {
    fn refused(&self, error: &ApiError) -> UpdateFeaturesResponse {
        UpdateFeaturesResponse {
            error_code: error.code,
            error_message: sentence(error),
            ..UpdateFeaturesResponse::default()
        }
    }
}
