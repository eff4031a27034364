//! One file per API: how a request is taken apart, whom it is asked of, and how the answers become
//! a response. The table of handlers is also what ApiVersions advertises.

pub(crate) mod alter_configs;
mod alter_replica_log_dirs;
pub(crate) mod api_versions;
pub(crate) mod creation;
pub(crate) mod delete_records;
pub(crate) mod describe_cluster;
pub(crate) mod describe_configs;
pub(crate) mod describe_log_dirs;
pub(crate) mod describe_producers;
pub(crate) mod describe_topic_partitions;
pub(crate) mod fetch;
pub(crate) mod find_coordinator;
pub(crate) mod forwarded;
pub(crate) mod groups;
pub(crate) mod init_producer_id;
pub(crate) mod list_offsets;
pub(crate) mod listed;
pub(crate) mod metadata;
pub(crate) mod offset_for_leader_epoch;
pub(crate) mod produce;
pub(crate) mod unsecured;

use base::Token;
use protocol::{
    AlterConfigsRequest, ApiKey, CreateAclsRequest, CreateDelegationTokenRequest, DecodeError,
    DeleteAclsRequest, DescribeAclsRequest, DescribeDelegationTokenRequest,
    ExpireDelegationTokenRequest, IncrementalAlterConfigsRequest, RenewDelegationTokenRequest,
    RequestFrame,
};

use crate::shard::{Io, Shard};

/// Begins a call. An error closes the connection: the frame is no such request.
type Start = fn(&mut Shard, &mut Io<'_>, Token, &RequestFrame) -> Result<(), DecodeError>;

/// The APIs that are whole, by number.
static HANDLERS: [(ApiKey, Start); 51] = [
    (ApiKey::Produce, produce::start),
    (ApiKey::Fetch, fetch::start),
    (ApiKey::ListOffsets, list_offsets::start),
    (ApiKey::Metadata, metadata::start),
    (ApiKey::OffsetCommit, groups::commit),
    (ApiKey::OffsetFetch, groups::fetch_offsets),
    (ApiKey::FindCoordinator, find_coordinator::start),
    (ApiKey::JoinGroup, groups::join),
    (ApiKey::Heartbeat, groups::heartbeat),
    (ApiKey::LeaveGroup, groups::leave),
    (ApiKey::SyncGroup, groups::sync),
    (ApiKey::DescribeGroups, groups::describe),
    (ApiKey::ListGroups, groups::list),
    (ApiKey::ApiVersions, api_versions::start),
    (ApiKey::CreateTopics, forwarded::start),
    (ApiKey::DeleteTopics, forwarded::start),
    (ApiKey::DeleteRecords, delete_records::start),
    (ApiKey::InitProducerId, init_producer_id::start),
    (ApiKey::OffsetForLeaderEpoch, offset_for_leader_epoch::start),
    (ApiKey::DescribeAcls, unsecured::start::<DescribeAclsRequest>),
    (ApiKey::CreateAcls, unsecured::start::<CreateAclsRequest>),
    (ApiKey::DeleteAcls, unsecured::start::<DeleteAclsRequest>),
    (ApiKey::DescribeConfigs, describe_configs::start),
    (ApiKey::AlterConfigs, alter_configs::start::<AlterConfigsRequest>),
    (ApiKey::AlterReplicaLogDirs, alter_replica_log_dirs::start),
    (ApiKey::DescribeLogDirs, describe_log_dirs::start),
    (ApiKey::CreatePartitions, forwarded::start),
    (ApiKey::CreateDelegationToken, unsecured::start::<CreateDelegationTokenRequest>),
    (ApiKey::RenewDelegationToken, unsecured::start::<RenewDelegationTokenRequest>),
    (ApiKey::ExpireDelegationToken, unsecured::start::<ExpireDelegationTokenRequest>),
    (ApiKey::DescribeDelegationToken, unsecured::start::<DescribeDelegationTokenRequest>),
    (ApiKey::DeleteGroups, groups::delete),
    (ApiKey::ElectLeaders, forwarded::start),
    (ApiKey::IncrementalAlterConfigs, alter_configs::start::<IncrementalAlterConfigsRequest>),
    (ApiKey::AlterPartitionReassignments, forwarded::start),
    (ApiKey::ListPartitionReassignments, forwarded::start),
    (ApiKey::OffsetDelete, groups::delete_offsets),
    (ApiKey::DescribeClientQuotas, listed::client_quotas),
    (ApiKey::AlterClientQuotas, forwarded::start),
    (ApiKey::DescribeUserScramCredentials, listed::scram_credentials),
    (ApiKey::AlterUserScramCredentials, forwarded::start),
    (ApiKey::DescribeQuorum, forwarded::start),
    (ApiKey::UpdateFeatures, forwarded::start),
    (ApiKey::DescribeCluster, describe_cluster::start),
    (ApiKey::DescribeProducers, describe_producers::start),
    (ApiKey::UnregisterBroker, forwarded::start),
    (ApiKey::ListConfigResources, listed::config_resources),
    (ApiKey::DescribeTopicPartitions, describe_topic_partitions::start),
    (ApiKey::AddRaftVoter, forwarded::start),
    (ApiKey::RemoveRaftVoter, forwarded::start),
    (ApiKey::UnregisterController, forwarded::start),
];

/// The handler of an API that is [`handled`].
pub(crate) fn handler_of(api_key: ApiKey) -> Start {
    let handler = HANDLERS.iter().find(|(key, _)| *key == api_key);
    handler.expect("the server admits only what is handled").1
}

/// The APIs that are whole.
pub(crate) fn handled() -> impl Iterator<Item = ApiKey> {
    HANDLERS.iter().map(|(key, _)| *key)
}
