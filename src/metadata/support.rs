//! Cluster state that a node of this software must not serve.

use std::sync::Arc;

use crate::{Image, METADATA_VERSION, MetadataVersion, ResourceType, supported_features};

/// Enables tiered storage for a topic (KIP-405).
const REMOTE_STORAGE: &str = "remote.storage.enable";
/// The states in which ZooKeeper still holds metadata (KIP-866): MIGRATION and PRE_MIGRATION.
const ZK_MIGRATION_UNFINISHED: [i8; 2] = [1, 2];

/// Why a node cannot start in a cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsupported {
    /// A finalized feature is unknown, or its level is.
    #[error(
        "The cluster uses {name} {level}, and this release supports levels up to {max}. Lower the \
         feature, or keep this node on the software that enabled it"
    )]
    Feature {
        /// The feature.
        name: Arc<str>,
        /// Its finalized level.
        level: i16,
        /// The highest supported level; 0 for an unknown feature.
        max: i16,
    },
    /// The cluster is older than feature levels.
    #[error(
        "The cluster has no metadata.version. Raise it to {} or later under Kafka",
        MetadataVersion::MINIMUM
    )]
    NoMetadataVersion,
    /// The controller must write to ZooKeeper too.
    #[error("The migration from ZooKeeper is not finished. Finalize it under Kafka 3.9")]
    ZkMigration,
    /// A topic must not be served without its remote segments.
    #[error(
        "The topic {0} has remote.storage.enable=true. Set remote.log.storage.system.enable=true \
         and configure the remote storage on this broker"
    )]
    TieredTopic(Arc<str>),
}

impl Image {
    /// Checks that this software can take part in the cluster. It visits every topic.
    /// `allows_tiering` is false for a broker without remote storage.
    ///
    /// # Errors
    /// The first reason why it cannot.
    pub fn check_supported(&self, allows_tiering: bool) -> Result<(), Unsupported> {
        let supported = supported_features();
        for (name, &level) in self.features() {
            let range = supported.iter().find(|(known, _)| *known == &**name);
            let max = range.map_or(0, |(_, range)| range.max);
            if level > max {
                return Err(Unsupported::Feature { name: Arc::clone(name), level, max });
            }
        }
        if self.feature_level(METADATA_VERSION) == 0 && !self.brokers.is_empty() {
            return Err(Unsupported::NoMetadataVersion);
        }
        if ZK_MIGRATION_UNFINISHED.contains(&self.zk_migration_state)
            && self.metadata_version() < MetadataVersion::KAFKA_4_0
        {
            return Err(Unsupported::ZkMigration);
        }
        let tiered = self.topic_ids.keys().find(|name| !allows_tiering && self.is_tiered(name));
        tiered.map_or(Ok(()), |name| Err(Unsupported::TieredTopic(Arc::clone(name))))
    }

    /// Whether a topic has `remote.storage.enable=true`.
    pub fn is_tiered(&self, topic: &str) -> bool {
        self.is_topic_config_true(topic, REMOTE_STORAGE)
    }

    /// Whether a topic overrides a boolean config with `true`.
    pub fn is_topic_config_true(&self, topic: &str, key: &str) -> bool {
        let value = self.configs_of(ResourceType::Topic, topic).and_then(|it| it.get(key));
        value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    }
}

#[cfg(test)]
mod tests {
    use protocol::{
        ConfigRecord, FeatureLevelRecord, RegisterBrokerRecord, TopicRecord, ZkMigrationStateRecord,
    };

    use super::*;
    use crate::{ImageRecords, Record};

    fn level(name: &str, feature_level: i16) -> Record {
        FeatureLevelRecord { name: name.into(), feature_level, ..Default::default() }.into()
    }

    fn migration(zk_migration_state: i8) -> Record {
        ZkMigrationStateRecord { zk_migration_state, ..Default::default() }.into()
    }

    fn tiered(resource_type: i8) -> Record {
        let (name, value) = (REMOTE_STORAGE.into(), Some("true".into()));
        ConfigRecord { resource_type, resource_name: "t".into(), name, value, ..Default::default() }
            .into()
    }

    /// A cluster of Kafka 3.9 with a broker and a topic, after `records`.
    fn image(records: &[Record]) -> Image {
        let topic = TopicRecord { name: "t".into(), ..Default::default() };
        let first =
            [level(METADATA_VERSION, 21), RegisterBrokerRecord::default().into(), topic.into()];
        let mut image = Image::default();
        first.iter().chain(records).for_each(|record| image.replay(record).unwrap());
        image
    }

    #[test]
    fn only_the_current_state_decides() {
        let feature =
            |name: &str, level, max| Err(Unsupported::Feature { name: name.into(), level, max });
        for (records, expected) in [
            (vec![migration(0), level("share.version", 2)], Ok(())),
            (vec![level("share.version", 3)], feature("share.version", 3, 2)),
            (vec![level("other.version", 1)], feature("other.version", 1, 0)),
            (vec![level("other.version", 1), level("other.version", 0)], Ok(())),
            (vec![migration(2)], Err(Unsupported::ZkMigration)),
            (vec![migration(2), migration(1)], Err(Unsupported::ZkMigration)),
            (vec![migration(2), migration(1), migration(3)], Ok(())),
            (vec![migration(1), level(METADATA_VERSION, 25)], Ok(())),
            (vec![tiered(2)], Err(Unsupported::TieredTopic("t".into()))),
            // Kafka 3.9 writes the configs of groups to its snapshots with this type.
            (vec![tiered(0)], Ok(())),
        ] {
            assert_eq!(image(&records).check_supported(false), expected, "{records:?}");
        }
        assert_eq!(image(&[tiered(2)]).check_supported(true), Ok(()));
        let mut unversioned = Image::default();
        assert_eq!(unversioned.check_supported(false), Ok(()));
        unversioned.replay(&RegisterBrokerRecord::default().into()).unwrap();
        assert_eq!(unversioned.check_supported(false), Err(Unsupported::NoMetadataVersion));
    }

    #[test]
    fn a_snapshot_keeps_the_end_of_a_migration_for_kafka_3_9() {
        for (state, expected) in [(0, false), (3, true)] {
            let mut records = ImageRecords::new(Arc::new(image(&[migration(state)]))).flatten();
            assert_eq!(records.any(|it| it.record == migration(state)), expected);
        }
    }
}
