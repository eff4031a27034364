//! Descriptors of the APIs that controllers serve. Brokers share them, and forward those that the
//! active controller handles. An API that only brokers serve is declared beside its handler.
#![allow(missing_docs, reason = "a descriptor is named after its API")]

mod admin;
mod cluster;
mod login;
mod security;
mod topics;

pub use admin::*;
pub use cluster::*;
pub use login::*;
pub use security::*;
pub use topics::*;

use crate::descriptor::ApiDescriptor;

/// Every API of a controller listener.
pub static CONTROLLER: &[&ApiDescriptor] = &[
    &CREATE_TOPICS,
    &DELETE_TOPICS,
    &CREATE_PARTITIONS,
    &ELECT_LEADERS,
    &ALTER_PARTITION_REASSIGNMENTS,
    &LIST_PARTITION_REASSIGNMENTS,
    &API_VERSIONS,
    &DESCRIBE_CONTROLLERS,
    &SASL_HANDSHAKE,
    &SASL_AUTHENTICATE,
    &DESCRIBE_CONFIGS,
    &ALTER_CONFIGS,
    &INCREMENTAL_ALTER_CONFIGS,
    &ALTER_CLIENT_QUOTAS,
    &UPDATE_FEATURES,
    &DESCRIBE_QUORUM,
    &UNREGISTER_BROKER,
    &UNREGISTER_CONTROLLER,
    &ADD_RAFT_VOTER,
    &REMOVE_RAFT_VOTER,
    &DESCRIBE_ACLS,
    &CREATE_ACLS,
    &DELETE_ACLS,
    &ALTER_USER_SCRAM_CREDENTIALS,
    &CREATE_DELEGATION_TOKEN,
    &RENEW_DELEGATION_TOKEN,
    &EXPIRE_DELEGATION_TOKEN,
    &RAFT_FETCH,
    &FETCH_SNAPSHOT,
    &VOTE,
    &BEGIN_QUORUM_EPOCH,
    &END_QUORUM_EPOCH,
    &UPDATE_RAFT_VOTER,
    &BROKER_REGISTRATION,
    &BROKER_HEARTBEAT,
    &CONTROLLER_REGISTRATION,
    &ALTER_PARTITION,
    &ASSIGN_REPLICAS_TO_DIRS,
    &ALLOCATE_PRODUCER_IDS,
    &ENVELOPE,
];
