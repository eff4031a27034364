//! The API table of broker listeners. Admission, dispatch and ApiVersions all derive from it.

mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod alter_configs;
mod alter_replica_log_dirs;
mod api_versions;
mod authenticated;
mod consumer_groups;
mod delete_records;
mod describe_acls;
mod describe_cluster;
mod describe_configs;
mod describe_delegation_token;
mod describe_log_dirs;
mod describe_producers;
mod describe_share_group_offsets;
mod describe_topic_partitions;
mod describe_transactions;
mod end_txn;
mod fetch;
mod find_coordinator;
mod forwarded;
mod group_descriptions;
mod group_lists;
mod groups;
mod image_queries;
mod init_producer_id;
mod list_offsets;
mod list_transactions;
mod metadata;
mod offset_access;
mod offset_for_leader_epoch;
mod produce;
mod share_coordinator;
mod share_fetch;
mod share_groups;
mod streams_groups;
mod transactions;
mod txn_offset_commit;
mod write_txn_markers;

use base::CompactSort;
use network::ApiDescriptor;
use protocol::{ApiKey, DecodeError, RequestFrame};

use super::exchange::Exchange;

/// Starts a request. A decoding error closes the connection.
type Handler = fn(&mut Exchange<'_>, &RequestFrame) -> Result<(), DecodeError>;

struct Api {
    descriptor: ApiDescriptor,
    handle: Handler,
}

/// The APIs with a handler, the most frequent first. Controller APIs without one are forwarded.
static APIS: &[Api] = &[
    produce::API,
    fetch::API,
    share_fetch::FETCH,
    share_fetch::ACKNOWLEDGE,
    add_offsets_to_txn::API,
    add_partitions_to_txn::API,
    alter_configs::API,
    alter_configs::INCREMENTAL,
    alter_replica_log_dirs::API,
    api_versions::API,
    authenticated::AUTHENTICATE,
    authenticated::HANDSHAKE,
    consumer_groups::DESCRIBE,
    consumer_groups::HEARTBEAT,
    delete_records::API,
    describe_acls::API,
    describe_cluster::API,
    describe_configs::API,
    describe_delegation_token::API,
    describe_log_dirs::API,
    describe_producers::API,
    describe_share_group_offsets::API,
    describe_topic_partitions::API,
    describe_transactions::API,
    end_txn::API,
    find_coordinator::API,
    groups::COMMIT,
    groups::DELETE,
    groups::DELETE_OFFSETS,
    groups::DESCRIBE,
    groups::FETCH_OFFSETS,
    groups::HEARTBEAT,
    groups::JOIN,
    groups::LEAVE,
    groups::LIST,
    groups::SYNC,
    image_queries::CLIENT_QUOTAS,
    image_queries::CONFIG_RESOURCES,
    image_queries::SCRAM_CREDENTIALS,
    init_producer_id::API,
    list_offsets::API,
    list_transactions::API,
    metadata::API,
    offset_for_leader_epoch::API,
    share_coordinator::DELETE,
    share_coordinator::INITIALIZE,
    share_coordinator::READ,
    share_coordinator::SUMMARY,
    share_coordinator::WRITE,
    share_groups::ALTER_OFFSETS,
    share_groups::DELETE_OFFSETS,
    share_groups::DESCRIBE,
    share_groups::HEARTBEAT,
    streams_groups::DESCRIBE,
    streams_groups::HEARTBEAT,
    txn_offset_commit::API,
    write_txn_markers::API,
];

/// The handler of an API that [`descriptors`] lists.
pub(super) fn handler(key: ApiKey) -> Handler {
    APIS.iter().find(|api| api.descriptor.key == key).map_or(forwarded::handle, |api| api.handle)
}

/// Every API that a broker serves, ordered by key.
pub fn descriptors() -> Vec<&'static ApiDescriptor> {
    let forwarded = network::apis::CONTROLLER.iter().copied().filter(|api| api.is_forwarded());
    let mut all: Vec<_> = APIS.iter().map(|api| &api.descriptor).chain(forwarded).collect();
    all.compact_sort_by_key(|api| api.key);
    all.dedup_by_key(|api| api.key);
    all
}
