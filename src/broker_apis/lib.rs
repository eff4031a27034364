//! The API table of broker listeners, and the handlers of all APIs except Produce and Fetch.
//!
//! A handler reads metadata and sends messages through its `Exchange`.
//!
//! Depends on: `broker_shard`, which runs the handlers and has those of Produce and Fetch.
//! Deliberately absent: I/O, and the state of partitions and groups, which their owners keep.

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
mod find_coordinator;
mod forwarded;
mod group_descriptions;
mod group_lists;
mod group_routing;
mod groups;
mod image_queries;
mod init_producer_id;
mod list_offsets;
mod list_transactions;
mod listing;
mod metadata;
mod offset_access;
mod offset_for_leader_epoch;
mod share_coordinator;
mod share_fetch;
mod share_groups;
mod slices;
mod streams_groups;
#[cfg(test)]
mod tests;
mod transactions;
mod txn_offset_commit;
mod write_txn_markers;

use broker_shard::handlers::apis::{Api, ApiTable, fetch, produce};

/// Every API that a broker serves.
pub static APIS: ApiTable = ApiTable { handled: HANDLED, forward: forwarded::handle };

static HANDLED: &[Api] = &[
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
