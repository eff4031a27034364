//! Cluster administration and configuration.

use protocol::alter_client_quotas_response as quotas;
use protocol::alter_configs_response::AlterConfigsResourceResponse as AlterResult;
use protocol::incremental_alter_configs_response::AlterConfigsResourceResponse as IncrementalResult;
use protocol::*;

use crate::descriptor;
use crate::descriptor::{ApiDescriptor, RequestError};

pub static API_VERSIONS: ApiDescriptor =
    descriptor!(ApiVersionsRequest, Local, Handshake, Anyone).used_by_nodes();
pub static DESCRIBE_CLUSTER: ApiDescriptor =
    descriptor!(DescribeClusterRequest, Local, Query, Anyone, with_message);
pub static DESCRIBE_CONTROLLERS: ApiDescriptor =
    descriptor!(DescribeClusterRequest, Local, Query, [Alter on Cluster], with_message);

pub static DESCRIBE_CONFIGS: ApiDescriptor = descriptor!(
    DescribeConfigsRequest, Local, Query,
    [DescribeConfigs on Topic, DescribeConfigs on Group, DescribeConfigs on Cluster],
    describe_configs_error
)
.with_large_response();

fn describe_configs_error(
    request: DescribeConfigsRequest,
    error: &RequestError,
) -> DescribeConfigsResponse {
    let results = request.resources.into_iter().map(|resource| {
        describe_configs_response::DescribeConfigsResult {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
            error_code: error.code,
            error_message: error.message.clone(),
            ..Default::default()
        }
    });
    DescribeConfigsResponse { results: results.collect(), ..Default::default() }
}

pub static ALTER_CONFIGS: ApiDescriptor = descriptor!(
    AlterConfigsRequest, Controller, Controller,
    [AlterConfigs on Topic, AlterConfigs on Group, AlterConfigs on Cluster],
    alter_configs_error
);

fn alter_configs_error(request: AlterConfigsRequest, error: &RequestError) -> AlterConfigsResponse {
    let responses = request.resources.iter().map(|resource| AlterResult {
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        error_code: error.code,
        error_message: error.message.clone(),
        ..AlterResult::default()
    });
    AlterConfigsResponse { responses: responses.collect(), ..AlterConfigsResponse::default() }
}

pub static INCREMENTAL_ALTER_CONFIGS: ApiDescriptor = descriptor!(
    IncrementalAlterConfigsRequest, Controller, Controller,
    [AlterConfigs on Topic, AlterConfigs on Group, AlterConfigs on Cluster],
    incremental_alter_configs_error
);

fn incremental_alter_configs_error(
    request: IncrementalAlterConfigsRequest,
    error: &RequestError,
) -> IncrementalAlterConfigsResponse {
    let responses = request.resources.iter().map(|resource| IncrementalResult {
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        error_code: error.code,
        error_message: error.message.clone(),
        ..IncrementalResult::default()
    });
    let responses = responses.collect();
    IncrementalAlterConfigsResponse { responses, ..Default::default() }
}

pub static ALTER_CLIENT_QUOTAS: ApiDescriptor = descriptor!(
    AlterClientQuotasRequest, Controller, Controller,
    [AlterConfigs on Cluster],
    alter_client_quotas_error
);

fn alter_client_quotas_error(
    request: AlterClientQuotasRequest,
    error: &RequestError,
) -> AlterClientQuotasResponse {
    let entries = request.entries.iter().map(|entry| {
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

pub static UPDATE_FEATURES: ApiDescriptor = descriptor!(
    UpdateFeaturesRequest, Controller, Controller,
    [Alter on Cluster],
    with_message
);

pub static DESCRIBE_QUORUM: ApiDescriptor =
    descriptor!(DescribeQuorumRequest, Controller, Controller, [Describe on Cluster]);
pub static UNREGISTER_BROKER: ApiDescriptor =
    descriptor!(UnregisterBrokerRequest, Controller, Controller, [Alter on Cluster]);
pub static UNREGISTER_CONTROLLER: ApiDescriptor =
    descriptor!(UnregisterControllerRequest, Controller, Controller, [Alter on Cluster]);
pub static ADD_RAFT_VOTER: ApiDescriptor =
    descriptor!(AddRaftVoterRequest, Controller, Controller, [Alter on Cluster]);
pub static REMOVE_RAFT_VOTER: ApiDescriptor =
    descriptor!(RemoveRaftVoterRequest, Controller, Controller, [Alter on Cluster]);
