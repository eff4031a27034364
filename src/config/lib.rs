//! Parses, validates, alters and describes the configs of brokers, topics, groups and client
//! metrics. Every key of Apache Kafka 4.4.0 is known, with its type, default and validation.
//!
//! Depends on `base` and `io_api`. Deliberately absent: file I/O, wire types, cluster metadata,
//! Kafka's documentation strings, and Java plugins, whose class names are rejected.
//!
//! `cargo xtask config-keys` extracts the key tables (`keys/*.txt`) from Kafka's classes.

mod alter;
mod broker;
mod checks;
mod describe;
pub mod disclosure;
mod documentation;
mod error;
mod group_checks;
pub mod key;
mod layers;
mod listener;
mod offset_reset;
pub mod policy;
pub mod properties;
mod quorum;
mod remote_metadata;
mod resources;
mod sasl_keys;
mod settings;
pub mod strimzi;
pub mod text;
mod tls;
mod topic;
mod value;
mod warnings;

pub use alter::{
    AlterError, Altered, Change, Operation, Scope, alter_broker, apply_to_topic, check_new_topic,
    replace_broker, replace_topic,
};
pub use broker::{BrokerConfig, CountOrAuto, SimpleSettings, is_used};
pub use checks::{CORDONED_LOG_DIRS, ConnectionLimit, ProcessRoles};
pub use describe::{
    Entry, Source, Synonym, describe_all_brokers, describe_broker, describe_client_metrics,
    describe_group, describe_new_topic, describe_topic,
};
pub use documentation::documentation;
pub use error::ConfigError;
pub use group_checks::assignor_name;
pub use layers::Layers;
pub use listener::{Listener, ProtocolMap, SecurityProtocol};
pub use offset_reset::OffsetReset;
pub use properties::{Pairs, PropertiesError, parse as parse_properties};
pub use quorum::Voter;
pub use remote_metadata::RemoteMetadataTopic;
pub use resources::{apply_to_values, replace_client_metrics, replace_group};
pub use settings::{Settings, unprefixed};
pub use tls::{
    admin_tls_properties, altered_tls_listeners, changed_tls_listeners, check_security_settings,
    has_placeholder, is_secured, outbound_tls, tls_listeners,
};
pub use topic::{Compression, TimestampType, TopicConfig, TopicValues};
pub use value::Value;
pub use warnings::{
    encoding_warning, is_ignored_for_brokers, is_ignored_for_groups, is_ignored_for_topics,
    near_misses, repeated_keys, warnings,
};

#[cfg(test)]
mod tests {
    mod against_kafka;
    mod reference;
}
