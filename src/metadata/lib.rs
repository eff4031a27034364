//! The cluster metadata image, built by replaying the metadata log.
//!
//! [`Image`] is a copy-on-write value, so every core can hold one. Controllers and brokers share
//! [`Image::replay`]. [`Timeline`] keeps the committed image and the uncommitted ones. Consumers
//! compare two images, so they can skip versions. [`tree`] serves the metadata shell.
//!
//! Depends on `base` and `protocol`. `controller` generates the records and `raft` replicates them.

mod api_versions;
mod cluster;
mod configs;
mod demotions;
mod describe;
mod features;
mod image;
mod removed_topics;
mod replay;
mod security;
mod shared_map;
mod snapshot;
mod support;
mod synced_topics;
mod timeline;
mod topic;
mod topic_name;
pub mod tree;

#[cfg(test)]
mod tests;

pub use api_versions::{Responder, api_versions};
pub use cluster::{Broker, Controller, Endpoint, FeatureRanges, SecurityProtocol, VersionRange};
pub use configs::{Configs, Resource, ResourceType};
pub use demotions::{
    Cause, DEMOTED_DIRECTORIES_MAX, DEMOTIONS_MAX, DEMOTIONS_RESOURCE, Demotion, Rank, Remedy,
    Retest,
};
pub use features::{
    FEATURES, Feature, KRAFT_VERSION, METADATA_VERSION, MetadataVersion, supported_features,
};
pub use image::{
    DAMAGE_RESOURCE_PREFIX, Image, Provenance, ReplicaCondition, StoredDamage, TopicChange,
    WEAK_WRITES_MEMORY, WEAK_WRITES_RESOURCE_PREFIX, WeakAcks, WeakWrites,
};
pub use protocol::{MetadataRecord as Record, VersionedRecord};
pub use replay::ReplayError;
pub use security::{Acl, AclBinding, QuotaEntity, Quotas, ScramCredential, ScramUser};
pub use shared_map::{Change, SharedMap};
pub use snapshot::ImageRecords;
pub use support::Unsupported;
pub use timeline::{Batch, Draft, ReplayFailure, Timeline};
pub use topic::{
    DIRECTORY_LOST, DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED, LEADER_UNCHANGED, LeaderRecovery,
    Partition, RESERVED_DIRECTORIES, Topic, ids_of, nodes_of,
};
pub use topic_name::{
    METADATA_TOPIC, OFFSETS_TOPIC, TOPIC_NAME_LENGTH_MAX, is_internal_topic, is_system_topic,
    topic_name_error,
};
