//! Applies metadata records to an image, identically on controllers and brokers.

use std::sync::Arc;

use base::{CompactSort, NodeId, PartitionIndex, ProducerId, TopicId, Uuid};
use protocol::{
    AccessControlEntryRecord, BrokerRegistrationChangeRecord, ClearElrRecord, ClientQuotaRecord,
    ConfigRecord, DelegationTokenRecord, FeatureLevelRecord, PartitionChangeRecord,
    PartitionRecord, ProducerIdsRecord, RegisterBrokerRecord, RemoveTopicRecord, Str, TopicRecord,
    UnregisterBrokerRecord, UserScramCredentialRecord,
};

use crate::image::unified_name;
use crate::security::{Acl, ByBinding, QuotaEntity, ScramCredential, ScramUser};
use crate::synced_topics;
use crate::{Broker, Controller, Image, METADATA_VERSION, MetadataVersion, Partition, Record};
use crate::{Resource, ResourceType, Topic};

/// The type that Kafka 3.9 gives the configs of groups in its snapshots. Nothing can read those.
const UNKNOWN_RESOURCE_TYPE: i8 = 0;

/// A record that conflicts with the image: the log is corrupt or from an incompatible release.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    /// The topic's name or id exists already.
    #[error("a TopicRecord reuses the topic name {name} or the id {topic}")]
    DuplicateTopic {
        /// The name.
        name: Arc<str>,
        /// The id.
        topic: TopicId,
    },
    /// The topic does not exist.
    #[error("a {record} refers to the unknown topic {topic}")]
    UnknownTopic {
        /// The record's name.
        record: &'static str,
        /// The topic.
        topic: TopicId,
    },
    /// The partition does not exist.
    #[error("a PartitionChangeRecord names partition {topic}-{partition}, which does not exist")]
    UnknownPartition {
        /// The topic.
        topic: TopicId,
        /// The partition.
        partition: PartitionIndex,
    },
    /// The broker is not registered.
    #[error("a {record} names the broker {broker}, which is not registered")]
    UnknownBroker {
        /// The record's name.
        record: &'static str,
        /// The broker.
        broker: NodeId,
    },
    /// The broker epoch differs from the registration's.
    #[error(
        "a {record} names epoch {epoch} of broker {broker}, which is registered at {registered}"
    )]
    BrokerEpoch {
        /// The record's name.
        record: &'static str,
        /// The broker.
        broker: NodeId,
        /// The record's epoch.
        epoch: i64,
        /// The registered epoch.
        registered: i64,
    },
    /// A metadata.version that this software does not know.
    #[error(
        "metadata.version {level} is outside the supported range {min} to {max}: {advice}",
        min = MetadataVersion::MINIMUM.level(), max = MetadataVersion::LATEST.level(),
        advice = if *level < MetadataVersion::MINIMUM.level() {
            "raise it under Kafka, and wait for the next metadata snapshot"
        } else {
            "the log was written by newer software"
        }
    )]
    MetadataVersion {
        /// The level.
        level: i16,
    },
    /// A configuration of an unknown kind of resource.
    #[error("a ConfigRecord names the resource type {code}, which is unknown")]
    ResourceType {
        /// The resource type code.
        code: i8,
    },
    /// The next producer id would decrease.
    #[error("a ProducerIdsRecord goes back from {from} to {to}")]
    ProducerIds {
        /// The image's next id.
        from: ProducerId,
        /// The record's next id.
        to: ProducerId,
    },
}

impl Image {
    /// Applies one record. Transaction markers are no-ops here; [`crate::Timeline`] handles them.
    ///
    /// # Errors
    /// If the record conflicts with the image, which is then unchanged.
    pub fn replay(&mut self, record: &Record) -> Result<(), ReplayError> {
        match record {
            Record::RegisterBroker(record) => self.replay_register_broker(record),
            Record::UnregisterBroker(record) => self.replay_unregister_broker(record),
            Record::BrokerRegistrationChange(record) => self.replay_broker_change(record),
            Record::FenceBroker(record) => {
                self.change_broker("FenceBrokerRecord", record.id, record.epoch, |broker| {
                    broker.fenced = true;
                })
            }
            Record::UnfenceBroker(record) => {
                self.change_broker("UnfenceBrokerRecord", record.id, record.epoch, |broker| {
                    broker.fenced = false;
                })
            }
            Record::RegisterController(record) => {
                let controller = Controller::of_record(record);
                self.controllers.insert(controller.id, Arc::new(controller));
                Ok(())
            }
            Record::UnregisterController(record) => {
                self.controllers.remove(&NodeId(record.controller_id));
                Ok(())
            }
            Record::Topic(record) => self.replay_topic(record),
            Record::RemoveTopic(record) => self.replay_remove_topic(record),
            Record::Partition(record) => self.replay_partition(record),
            Record::PartitionChange(record) => self.replay_partition_change(record),
            Record::ClearElr(record) => self.replay_clear_elr(record),
            Record::Config(record) => self.replay_config(record),
            Record::FeatureLevel(record) => self.replay_feature_level(record),
            Record::ProducerIds(record) => self.replay_producer_ids(record),
            Record::ClientQuota(record) => self.replay_client_quota(record),
            Record::UserScramCredential(record) => self.replay_scram_credential(record),
            Record::RemoveUserScramCredential(record) => {
                let name = Arc::from(&*record.name);
                self.credentials.remove(&ScramUser { mechanism: record.mechanism, name });
                Ok(())
            }
            Record::AccessControlEntry(record) => self.replay_acl(record),
            Record::RemoveAccessControlEntry(record) => {
                self.remove_acl(record.id);
                Ok(())
            }
            Record::DelegationToken(record) => self.replay_delegation_token(record),
            Record::RemoveDelegationToken(record) => {
                self.tokens.remove(&*record.token_id);
                Ok(())
            }
            Record::ZkMigrationState(record) => {
                self.zk_migration_state = record.zk_migration_state;
                Ok(())
            }
            Record::NoOp(_)
            | Record::BeginTransaction(_)
            | Record::EndTransaction(_)
            | Record::AbortTransaction(_) => Ok(()),
        }
    }

    fn replay_register_broker(&mut self, record: &RegisterBrokerRecord) -> Result<(), ReplayError> {
        let broker = Broker::of_record(record);
        self.brokers.insert(broker.id, Arc::new(broker));
        Ok(())
    }

    fn replay_unregister_broker(
        &mut self,
        record: &UnregisterBrokerRecord,
    ) -> Result<(), ReplayError> {
        let broker = NodeId(record.broker_id);
        self.registered("UnregisterBrokerRecord", broker, record.broker_epoch)?;
        self.brokers.remove(&broker);
        Ok(())
    }

    fn replay_broker_change(
        &mut self,
        record: &BrokerRegistrationChangeRecord,
    ) -> Result<(), ReplayError> {
        let (id, epoch) = (record.broker_id, record.broker_epoch);
        self.change_broker("BrokerRegistrationChangeRecord", id, epoch, |broker| {
            match record.fenced {
                1 => broker.fenced = true,
                -1 => broker.fenced = false,
                _ => {}
            }
            if record.in_controlled_shutdown == 1 {
                broker.in_controlled_shutdown = true;
            }
            if !record.log_dirs.is_empty() {
                broker.directories.clone_from(&record.log_dirs);
                broker.directories.compact_sort();
            }
            if let Some(cordoned) = &record.cordoned_log_dirs {
                broker.cordoned_directories = Some(cordoned.clone());
            }
        })
    }

    fn registered(
        &self,
        record: &'static str,
        broker: NodeId,
        epoch: i64,
    ) -> Result<&Arc<Broker>, ReplayError> {
        let found =
            self.brokers.get(&broker).ok_or(ReplayError::UnknownBroker { record, broker })?;
        if found.epoch == epoch {
            Ok(found)
        } else {
            Err(ReplayError::BrokerEpoch { record, broker, epoch, registered: found.epoch })
        }
    }

    fn change_broker(
        &mut self,
        record: &'static str,
        id: i32,
        epoch: i64,
        change: impl FnOnce(&mut Broker),
    ) -> Result<(), ReplayError> {
        let id = NodeId(id);
        self.registered(record, id, epoch)?;
        let broker = self.brokers.get_mut(&id).expect("the broker is registered");
        change(Arc::make_mut(broker));
        Ok(())
    }

    fn replay_topic(&mut self, record: &TopicRecord) -> Result<(), ReplayError> {
        let name: Arc<str> = Arc::from(&*record.name);
        if self.topic_ids.contains_key(&name) || self.topics.contains_key(&record.topic_id) {
            return Err(ReplayError::DuplicateTopic { name, topic: record.topic_id });
        }
        if let Some(unified) = unified_name(&name) {
            let mut names = self.unified_names.get(&*unified).cloned().unwrap_or_default();
            Arc::make_mut(&mut names).insert(Arc::clone(&name));
            self.unified_names.insert(unified.into(), names);
        }
        self.topic_ids.insert(Arc::clone(&name), record.topic_id);
        self.topics.insert(record.topic_id, Arc::new(Topic::new(record.topic_id, name)));
        Ok(())
    }

    fn replay_remove_topic(&mut self, record: &RemoveTopicRecord) -> Result<(), ReplayError> {
        let (name, topic) = ("RemoveTopicRecord", record.topic_id);
        let removed =
            self.topics.remove(&topic).ok_or(ReplayError::UnknownTopic { record: name, topic })?;
        self.topic_ids.remove(&*removed.name);
        self.removed_topics.insert(topic);
        let resource = Resource::topic(Arc::clone(&removed.name));
        if let Some(configs) = self.configs.remove(&resource) {
            self.synced_topics -= synced_topics::count(&resource, &configs);
        }
        if let Some(unified) = unified_name(&removed.name) {
            let mut names = self.unified_names.remove(&*unified).unwrap_or_default();
            Arc::make_mut(&mut names).remove(&removed.name);
            if !names.is_empty() {
                self.unified_names.insert(unified.into(), names);
            }
        }
        Ok(())
    }

    fn replay_partition(&mut self, record: &PartitionRecord) -> Result<(), ReplayError> {
        let (name, topic) = ("PartitionRecord", record.topic_id);
        let unknown = ReplayError::UnknownTopic { record: name, topic };
        let topic = Arc::make_mut(self.topics.get_mut(&topic).ok_or(unknown)?);
        let index = PartitionIndex(record.partition_id);
        topic.partitions.insert(index, Arc::new(Partition::of_record(record)));
        Ok(())
    }

    fn replay_partition_change(
        &mut self,
        record: &PartitionChangeRecord,
    ) -> Result<(), ReplayError> {
        let (topic, partition) = (record.topic_id, PartitionIndex(record.partition_id));
        let unknown = ReplayError::UnknownPartition { topic, partition };
        let merged = self.partition(topic, partition).ok_or(unknown)?.merge(record);
        let topic = self.topics.get_mut(&topic).expect("the topic exists");
        Arc::make_mut(topic).partitions.insert(partition, Arc::new(merged));
        Ok(())
    }

    /// Keeps the partition epochs, which Kafka increments (`TopicDelta.maybeClearElr`). Earlier
    /// releases kept them, so an increment would disagree with their nodes and snapshots.
    fn replay_clear_elr(&mut self, record: &ClearElrRecord) -> Result<(), ReplayError> {
        let ids: Vec<TopicId> = if record.topic_name.is_empty() {
            self.topics.keys().copied().collect()
        } else {
            self.topic_id(&record.topic_name).into_iter().collect()
        };
        for id in ids {
            let Some(topic) = self.topics.get(&id) else { continue };
            let with_elr = topic.partitions.iter().filter(|(_, partition)| {
                !partition.elr.is_empty() || !partition.last_known_elr.is_empty()
            });
            let indexes: Vec<PartitionIndex> = with_elr.map(|(index, _)| *index).collect();
            for index in indexes {
                let topic = Arc::make_mut(self.topics.get_mut(&id).expect("the topic exists"));
                let partition = topic.partitions.get_mut(&index).expect("the partition exists");
                let partition = Arc::make_mut(partition);
                partition.elr.clear();
                partition.last_known_elr.clear();
            }
        }
        Ok(())
    }

    fn replay_config(&mut self, record: &ConfigRecord) -> Result<(), ReplayError> {
        let code = record.resource_type;
        if code == UNKNOWN_RESOURCE_TYPE {
            return Ok(());
        }
        let resource_type =
            ResourceType::of_code(code).ok_or(ReplayError::ResourceType { code })?;
        let resource = Resource::new(resource_type, &*record.resource_name);
        let mut configs = self.configs.get(&resource).cloned().unwrap_or_default();
        self.synced_topics -= synced_topics::count(&resource, &configs);
        let changed = Arc::make_mut(&mut configs);
        match &record.value {
            Some(value) => changed.insert(Arc::from(&*record.name), Arc::from(&**value)),
            None => changed.remove(&*record.name),
        };
        self.synced_topics += synced_topics::count(&resource, &configs);
        self.update_demotions(&resource, &configs);
        self.update_damage(&resource, &configs);
        self.update_weak_writes(&resource, &configs);
        if configs.is_empty() {
            self.configs.remove(&resource);
        } else {
            self.configs.insert(resource, configs);
        }
        Ok(())
    }

    fn replay_feature_level(&mut self, record: &FeatureLevelRecord) -> Result<(), ReplayError> {
        let level = record.feature_level;
        if &*record.name == METADATA_VERSION && MetadataVersion::of_level(level).is_none() {
            return Err(ReplayError::MetadataVersion { level });
        }
        let features = Arc::make_mut(&mut self.features);
        if level == 0 {
            features.remove(&*record.name);
        } else {
            features.insert(Arc::from(&*record.name), level);
        }
        Ok(())
    }

    fn replay_producer_ids(&mut self, record: &ProducerIdsRecord) -> Result<(), ReplayError> {
        let (from, to) = (self.next_producer_id, ProducerId(record.next_producer_id));
        if to < from {
            return Err(ReplayError::ProducerIds { from, to });
        }
        self.next_producer_id = to;
        Ok(())
    }

    fn replay_client_quota(&mut self, record: &ClientQuotaRecord) -> Result<(), ReplayError> {
        // Most entities have the same types and keys. Sharing those keeps them in the CPU's cache.
        let sample = self.quotas.iter().next();
        let shared = |name: &str| {
            let types = sample.iter().flat_map(|(entity, _)| entity.0.iter().map(|it| &it.0));
            let mut known = types.chain(sample.iter().flat_map(|(_, quotas)| quotas.keys()));
            known.find(|it| ***it == *name).map_or_else(|| Arc::from(name), Arc::clone)
        };
        let key = shared(&record.key);
        let parts = record.entity.iter();
        let parts =
            parts.map(|it| (shared(&it.entity_type), it.entity_name.as_deref().map(Arc::from)));
        let mut parts: Vec<_> = parts.collect();
        parts.compact_sort();
        let entity = QuotaEntity(parts);
        let mut quotas = self.quotas.remove(&entity).unwrap_or_default();
        let changed = Arc::make_mut(&mut quotas);
        if record.remove {
            changed.remove(&*record.key);
        } else {
            changed.insert(key, record.value);
        }
        if !quotas.is_empty() {
            self.quotas.insert(entity, quotas);
        }
        Ok(())
    }

    fn replay_scram_credential(
        &mut self,
        record: &UserScramCredentialRecord,
    ) -> Result<(), ReplayError> {
        let user = ScramUser { mechanism: record.mechanism, name: Arc::from(&*record.name) };
        let credential = ScramCredential {
            salt: detach(&record.salt),
            stored_key: detach(&record.stored_key),
            server_key: detach(&record.server_key),
            iterations: record.iterations,
        };
        self.credentials.insert(user, Arc::new(credential));
        Ok(())
    }

    fn replay_acl(&mut self, record: &AccessControlEntryRecord) -> Result<(), ReplayError> {
        let acl = Acl {
            id: record.id,
            resource_type: record.resource_type,
            resource_name: Arc::from(&*record.resource_name),
            pattern_type: record.pattern_type,
            principal: Arc::from(&*record.principal),
            host: Arc::from(&*record.host),
            operation: record.operation,
            permission_type: record.permission_type,
        };
        let acl = Arc::new(acl);
        self.remove_acl(acl.id);
        self.acl_bindings.insert(ByBinding(Arc::clone(&acl)), ());
        self.acls.insert(acl.id, acl);
        Ok(())
    }

    fn remove_acl(&mut self, id: Uuid) {
        if let Some(acl) = self.acls.remove(&id) {
            self.acl_bindings.remove(&ByBinding(acl));
        }
    }

    fn replay_delegation_token(
        &mut self,
        record: &DelegationTokenRecord,
    ) -> Result<(), ReplayError> {
        // The strings of the record share the memory of its whole batch.
        let copy = |text: &Str| Str::from(&**text);
        let token = DelegationTokenRecord {
            token_id: copy(&record.token_id),
            owner: copy(&record.owner),
            requester: copy(&record.requester),
            renewers: record.renewers.iter().map(copy).collect(),
            unknown_tags: Default::default(),
            ..*record
        };
        self.tokens.insert(Arc::from(&*token.token_id), Arc::new(token));
        Ok(())
    }
}

/// Copies `bytes`, so that the image does not keep the whole batch in memory.
fn detach(bytes: &[u8]) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(bytes)
}
