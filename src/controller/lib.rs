//! The active controller's request handlers, with Kafka's rules and error codes.
//!
//! A handler reads the latest image, including uncommitted changes, and returns a [`Proposal`]:
//! metadata records, and the response to send once they commit. Only [`metadata::Image::replay`]
//! changes the image.
//!
//! Depends on `base`, `acl`, `balancer`, `config`, `metadata`, `protocol`, `quota` and `sasl`.
//! Replication is in `raft`, and waiting for commits in `quorum`.

mod acls;
mod activation;
mod alter_partition;
mod assignment;
mod authorization;
pub mod balancing;
mod brokers;
mod configs;
mod controllers;
mod damage;
mod deposition;
mod describe_configs;
mod directories;
mod elections;
mod features;
mod health;
mod leaders;
mod loggers;
mod mutation_quota;
mod offline_partitions;
mod older_nodes;
mod outcome;
mod params;
mod partition_change;
mod partitions;
mod placement;
mod policies;
mod producer_ids;
mod quotas;
mod reassignments;
mod repair_source;
pub mod safe_stop;
mod scram;
mod sessions;
mod static_defaults;
mod stored_lists;
mod tokens;
mod topics;
mod weak_writes;

#[cfg(test)]
mod tests;

pub use acls::{AclCreations, AclRequest, NO_AUTHORIZER, delete_acls, describe_acls, find_acls};
pub use activation::{Activation, activation_records};
pub use alter_partition::alter_partition;
pub use authorization::{Denied, PerResource, may_create_topic};
pub use brokers::{
    fence_exited_broker, fence_stale_broker, heartbeat, register_broker, unregister_broker,
};
pub use configs::{
    ConfigChanges, Route, alter_broker, check_config_keys, incremental_alter_configs,
    replace_broker,
};
pub use controllers::{register_controller, unregister_controller};
pub use damage::HeldReassignments;
pub use deposition::add_deposition;
pub use describe_configs::{DescribeBudget, OwnConfig, describe_configs};
pub use directories::assign_replicas;
pub use elections::{UncleanChoices, balance_leaders, elect_leaders, elect_unclean_leaders};
pub use features::{QuorumVersion, update_features};
pub use health::BrokerHealth;
pub use metadata::METADATA_TOPIC;
pub use mutation_quota::{MutationQuota, MutationQuotas};
pub use offline_partitions::OfflinePartitions;
pub use outcome::{ApiError, Proposal};
pub use params::{PARTITIONS_PER_REQUEST_MAX, Params, RECORDS_PER_REQUEST_MAX};
pub use partitions::create_partitions;
pub use producer_ids::allocate_producer_ids;
pub use quotas::QuotaChanges;
pub use reassignments::{alter_partition_reassignments, list_partition_reassignments};
pub use scram::alter_scram_credentials;
pub use sessions::Sessions;
pub use static_defaults::report_static_defaults;
pub use tokens::{Tokens, may_manage_tokens, remove_expired_tokens};
pub use topics::{create_topics, delete_topics, describe_created, repeated};
