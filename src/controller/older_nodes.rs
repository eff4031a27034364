//! Rejects metadata that a registered node of Kafka 3.9 or 4.0 cannot handle.
//!
//! No feature level covers config names or ACL operations. An older controller rejects every later
//! change to a resource with a config that it does not know, and an older node cannot describe an
//! ACL with an unknown operation. A node's release shows in the metadata.version that it supports.

use base::NodeId;
use metadata::{Image, METADATA_VERSION, MetadataVersion, ResourceType};
use protocol::ErrorCode;

use crate::ApiError;

/// The topic configs that Kafka 4.0 lacks. These lists are one literal each, because the
/// configuration reference counts a literal with one name as a use of that config.
const NEWER_TOPIC_CONFIGS: &str = "errors.deadletterqueue.group.enable internal.segment.bytes \
    max.decompressed.message.bytes remote.copy.lag.bytes remote.copy.lag.ms";
/// The group configs that Kafka 4.0 has. Kafka 3.9 has none.
const GROUP_CONFIGS_OF_4_0: &str = "consumer.heartbeat.interval.ms consumer.session.timeout.ms \
    share.auto.offset.reset share.heartbeat.interval.ms share.record.lock.duration.ms \
    share.session.timeout.ms";

/// Checks a config that is being set.
pub(crate) fn check_config(image: &Image, of: ResourceType, name: &str) -> Result<(), ApiError> {
    let is_in = |list: &str| list.split(' ').any(|listed| listed == name);
    let needed = match of {
        ResourceType::Group if is_in(GROUP_CONFIGS_OF_4_0) => MetadataVersion::KAFKA_4_0,
        ResourceType::Group => MetadataVersion::KAFKA_4_1,
        ResourceType::Topic if is_in(NEWER_TOPIC_CONFIGS) => MetadataVersion::KAFKA_4_1,
        _ => return Ok(()),
    };
    check(image, needed, name, ErrorCode::INVALID_CONFIG)
}

/// Checks the operation of a new ACL.
pub(crate) fn check_acl_operation(image: &Image, operation: i8) -> Result<(), ApiError> {
    if operation != acl::Operation::TwoPhaseCommit as i8 {
        return Ok(());
    }
    check(image, MetadataVersion::KAFKA_4_1, "TwoPhaseCommit", ErrorCode::UNSUPPORTED_VERSION)
}

fn check(
    image: &Image,
    needed: MetadataVersion,
    what: &str,
    code: ErrorCode,
) -> Result<(), ApiError> {
    node_below(image, needed).map_or(Ok(()), |node| {
        let message = format!("Node {node} runs an older Kafka, which does not know {what}.");
        Err(ApiError::new(code, message))
    })
}

fn node_below(image: &Image, version: MetadataVersion) -> Option<NodeId> {
    // Registrations outlive their nodes, but no running node is below the finalized level.
    if image.metadata_version() >= version {
        return None;
    }
    let brokers = image.brokers().values().map(|it| (it.id, &it.features));
    let controllers = image.controllers().values().map(|it| (it.id, &it.features));
    brokers.chain(controllers).find_map(|(id, features)| {
        (features.get(METADATA_VERSION)?.max < version.level()).then_some(id)
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use protocol::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    use protocol::register_broker_record::BrokerFeature;
    use protocol::{
        FeatureLevelRecord, IncrementalAlterConfigsRequest, RegisterBrokerRecord, TopicRecord,
    };

    use super::*;
    use crate::tests::harness::params;
    use crate::{Route, incremental_alter_configs};

    /// A cluster at metadata.version 3.9-IV0 with a broker that supports levels up to `max`.
    fn cluster(max: i16) -> Image {
        let name = METADATA_VERSION;
        let level =
            FeatureLevelRecord { name: name.into(), feature_level: 21, ..Default::default() };
        let feature =
            BrokerFeature { name: name.into(), max_supported_version: max, ..Default::default() };
        let broker = RegisterBrokerRecord { features: vec![feature], ..Default::default() };
        let topic = TopicRecord { name: "t".into(), ..Default::default() };
        let mut image = Image::default();
        for record in [level.into(), broker.into(), topic.into()] {
            image.replay(&record).unwrap();
        }
        image
    }

    #[test]
    fn a_config_can_be_set_once_every_node_knows_it() {
        // Whether it is accepted beside Kafka 3.9, 4.0 and 4.4.
        for (of, name, expected) in [
            (ResourceType::Topic, "retention.ms", [true, true, true]),
            (ResourceType::Topic, "max.decompressed.message.bytes", [false, false, true]),
            (ResourceType::Group, "consumer.session.timeout.ms", [false, true, true]),
            (ResourceType::Group, "streams.session.timeout.ms", [false, false, true]),
        ] {
            let value = Some("50000".into());
            let resources = vec![AlterConfigsResource {
                resource_type: of.code(),
                resource_name: "t".into(),
                configs: vec![AlterableConfig { name: name.into(), value, ..Default::default() }],
                ..Default::default()
            }];
            let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
            let accepted = [21, 25, 33].map(|max| {
                let (image, levels) = (cluster(max), &mut Arc::default());
                let proposal =
                    incremental_alter_configs(&params(), &image, levels, Route::Direct, &request);
                !proposal.records.is_empty()
            });
            assert_eq!(accepted, expected, "{name}");
        }
    }

    #[test]
    fn two_phase_commit_acls_wait_for_the_last_node_of_kafka_4_0() {
        for (max, operation, expected) in [(25, 3, true), (25, 15, false), (33, 15, true)] {
            assert_eq!(check_acl_operation(&cluster(max), operation).is_ok(), expected);
        }
    }
}
