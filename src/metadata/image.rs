//! The cluster at one offset of the metadata log.

mod damaged;
mod demoted;
mod weak_writes;

use std::sync::Arc;

use base::{NodeId, Offset, PartitionIndex, ProducerId, SortedMap, SortedSet, TopicId, Uuid};
use protocol::DelegationTokenRecord;
use smart_default::SmartDefault;

pub use self::damaged::{DAMAGE_RESOURCE_PREFIX, ReplicaCondition, StoredDamage};
use self::demoted::Demotions;
pub use self::weak_writes::{
    WEAK_WRITES_MEMORY, WEAK_WRITES_RESOURCE_PREFIX, WeakAcks, WeakWrites,
};
use crate::configs::ResourceType;
use crate::features::METADATA_VERSION;
use crate::removed_topics::RemovedTopics;
use crate::security::{
    Acl, AclBinding, ByBinding, QuotaEntity, Quotas, ScramCredential, ScramUser,
};
use crate::{
    Broker, Change, Configs, Controller, MetadataVersion, Partition, Resource, SharedMap, Topic,
};

/// The last record that an image includes (`MetadataProvenance`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, SmartDefault)]
pub struct Provenance {
    /// The record's offset; -1 for the empty image.
    #[default(Offset(-1))]
    pub last_offset: Offset,
    /// The record's leader epoch.
    #[default(-1)]
    pub last_epoch: i32,
    /// The Unix timestamp of the record's batch.
    #[default(-1)]
    pub last_timestamp_ms: i64,
}

/// The cluster metadata at one offset (`MetadataImage`). Clones are cheap and copy-on-write. Only
/// [`Image::replay`] changes the contents.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Image {
    pub(crate) provenance: Provenance,
    pub(crate) features: Arc<SortedMap<Arc<str>, i16>>,
    /// The state of a migration from ZooKeeper (KIP-866); 0 if there never was one.
    pub(crate) zk_migration_state: i8,
    pub(crate) brokers: SharedMap<NodeId, Arc<Broker>>,
    pub(crate) controllers: SharedMap<NodeId, Arc<Controller>>,
    pub(crate) topics: SharedMap<TopicId, Arc<Topic>>,
    pub(crate) topic_ids: SharedMap<Arc<str>, TopicId>,
    pub(crate) removed_topics: RemovedTopics,
    /// Topic names with `.` or `_`, keyed by [`unified_name`], to detect collisions.
    pub(crate) unified_names: SharedMap<Arc<str>, Arc<SortedSet<Arc<str>>>>,
    pub(crate) configs: SharedMap<Resource, Arc<Configs>>,
    /// The number of applications' topics whose own `flush.messages` is 1.
    pub(crate) synced_topics: usize,
    /// Derived from `configs`.
    pub(crate) demotions: Arc<Demotions>,
    /// Derived from `configs`.
    pub(crate) damage: Arc<SortedMap<NodeId, StoredDamage>>,
    /// Derived from `configs`.
    pub(crate) weak_writes: Arc<SortedMap<NodeId, Arc<WeakWrites>>>,
    pub(crate) next_producer_id: ProducerId,
    pub(crate) quotas: SharedMap<QuotaEntity, Arc<Quotas>>,
    pub(crate) credentials: SharedMap<ScramUser, Arc<ScramCredential>>,
    pub(crate) acls: SharedMap<Uuid, Arc<Acl>>,
    /// Derived from `acls`.
    pub(crate) acl_bindings: SharedMap<ByBinding, ()>,
    pub(crate) tokens: SharedMap<Arc<str>, Arc<DelegationTokenRecord>>,
}

impl Image {
    /// The last included record.
    pub fn provenance(&self) -> Provenance {
        self.provenance
    }

    /// A topic by its id.
    pub fn topic(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.topics.get(&id)
    }

    /// Whether this process has replayed the topic's deletion. It has not if that precedes the
    /// snapshot that it loaded, and it forgets deletions after tens of thousands more.
    pub fn was_topic_deleted(&self, id: TopicId) -> bool {
        self.removed_topics.contains(id)
    }

    /// A topic by its name.
    pub fn topic_by_name(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.get(self.topic_ids.get(name)?)
    }

    /// A topic's id by its name.
    pub fn topic_id(&self, name: &str) -> Option<TopicId> {
        self.topic_ids.get(name).copied()
    }

    /// A topic's name by its id.
    pub fn topic_name(&self, id: TopicId) -> Option<&Arc<str>> {
        self.topics.get(&id).map(|topic| &topic.name)
    }

    /// A partition by its topic's id.
    pub fn partition(&self, topic: TopicId, index: PartitionIndex) -> Option<&Arc<Partition>> {
        self.topics.get(&topic)?.partition(index)
    }

    /// Every topic, by its id, in order of the ids.
    pub fn topics(&self) -> &SharedMap<TopicId, Arc<Topic>> {
        &self.topics
    }

    /// The id of every topic by its name, in order of the names.
    pub fn topic_ids(&self) -> &SharedMap<Arc<str>, TopicId> {
        &self.topic_ids
    }

    /// A topic whose metric names would collide with those of `name`, because they treat `.` as
    /// `_`. This can be `name` itself.
    pub fn colliding_topic(&self, name: &str) -> Option<&Arc<str>> {
        self.unified_names.get(&*unified_name(name)?)?.first()
    }

    /// The topic changes since any older image. Unchanged chunks are skipped.
    pub fn topics_changed_since(&self, old: &Image) -> Vec<TopicChange> {
        let changes = self.topics.changes_since(&old.topics).into_iter();
        let owned = changes.map(|change| match change {
            Change::Added(_, new) => TopicChange::Added(Arc::clone(new)),
            Change::Removed(_, old) => TopicChange::Removed(Arc::clone(old)),
            Change::Changed { old, new, .. } => {
                TopicChange::Changed { old: Arc::clone(old), new: Arc::clone(new) }
            }
        });
        owned.collect()
    }

    /// The new and changed partitions since any older image, by topic.
    pub fn partitions_changed_since<'a>(
        &'a self,
        old: &'a Image,
    ) -> impl Iterator<Item = (&'a Topic, Vec<ChangedPartition<'a>>)> {
        let partition = |change: Change<'a, PartitionIndex, Arc<Partition>>| match change {
            Change::Added(index, new) => Some((*index, None, &**new)),
            Change::Changed { key, old, new } => Some((*key, Some(&**old), &**new)),
            Change::Removed(..) => None,
        };
        self.topics.changes_since(&old.topics).into_iter().filter_map(move |change| {
            let (topic, changes) = match change {
                Change::Added(_, new) => {
                    (new, new.partitions.iter().map(|it| Change::Added(it.0, it.1)).collect())
                }
                Change::Changed { old, new, .. } => {
                    (new, new.partitions.changes_since(&old.partitions))
                }
                Change::Removed(..) => return None,
            };
            Some((&**topic, changes.into_iter().filter_map(partition).collect()))
        })
    }

    /// A registered broker.
    pub fn broker(&self, id: NodeId) -> Option<&Arc<Broker>> {
        self.brokers.get(&id)
    }

    /// The registered brokers, by node id.
    pub fn brokers(&self) -> &SharedMap<NodeId, Arc<Broker>> {
        &self.brokers
    }

    /// The registered controllers, by node id.
    pub fn controllers(&self) -> &SharedMap<NodeId, Arc<Controller>> {
        &self.controllers
    }

    /// The unfenced brokers.
    pub fn alive_brokers(&self) -> impl Iterator<Item = &Arc<Broker>> {
        self.brokers.values().filter(|broker| !broker.fenced)
    }

    /// The controller id for clients: an unfenced broker, which forwards, or [`NodeId::NONE`].
    pub fn controller_for_clients(&self) -> NodeId {
        self.alive_brokers().next().map_or(NodeId::NONE, |broker| broker.id)
    }

    /// A resource's dynamic configs.
    pub fn configs(&self, resource: &Resource) -> Option<&Arc<Configs>> {
        self.configs_of(resource.resource_type, &resource.name)
    }

    /// [`Self::configs`] without allocating a [`Resource`].
    pub fn configs_of(&self, kind: ResourceType, name: &str) -> Option<&Arc<Configs>> {
        self.configs.get_by(|it| (it.resource_type, &*it.name).cmp(&(kind, name)))
    }

    /// One dynamic config of a resource.
    pub fn config(&self, resource: &Resource, key: &str) -> Option<&Arc<str>> {
        self.configs.get(resource)?.get(key)
    }

    /// The dynamic configs of all resources.
    pub fn all_configs(&self) -> &SharedMap<Resource, Arc<Configs>> {
        &self.configs
    }

    /// The resources whose configuration differs between `old` and this image.
    pub fn configs_changed_since(&self, old: &Image) -> Vec<Resource> {
        let changes = self.configs.changes_since(&old.configs).into_iter();
        changes.map(|change| change.key().clone()).collect()
    }

    /// A feature's finalized level; 0 if unset.
    pub fn feature_level(&self, name: &str) -> i16 {
        self.features.get(name).copied().unwrap_or(0)
    }

    /// The finalized features, including `metadata.version`.
    pub fn features(&self) -> &SortedMap<Arc<str>, i16> {
        &self.features
    }

    /// The finalized metadata.version; the minimum if unset.
    pub fn metadata_version(&self) -> MetadataVersion {
        let level = self.features.get(METADATA_VERSION).copied();
        level.and_then(MetadataVersion::of_level).unwrap_or(MetadataVersion::MINIMUM)
    }

    /// Whether eligible leader replicas are kept (KIP-966).
    pub fn has_elr(&self) -> bool {
        self.feature_level("eligible.leader.replicas.version") >= 1
    }

    /// The first producer id of the next block.
    pub fn next_producer_id(&self) -> ProducerId {
        self.next_producer_id
    }

    /// The quotas of every entity that has some.
    pub fn quotas(&self) -> &SharedMap<QuotaEntity, Arc<Quotas>> {
        &self.quotas
    }

    /// The SCRAM credentials.
    pub fn credentials(&self) -> &SharedMap<ScramUser, Arc<ScramCredential>> {
        &self.credentials
    }

    /// The ACLs by id.
    pub fn acls(&self) -> &SharedMap<Uuid, Arc<Acl>> {
        &self.acls
    }

    /// Whether some ACL has these fields.
    pub fn has_acl(&self, binding: AclBinding<'_>) -> bool {
        self.acl_bindings.get_by(|it| it.0.binding().cmp(&binding)).is_some()
    }

    /// The delegation tokens by their ids.
    pub fn tokens(&self) -> &SharedMap<Arc<str>, Arc<DelegationTokenRecord>> {
        &self.tokens
    }

    /// Records the last replayed record, at the end of a batch.
    pub fn set_provenance(&mut self, provenance: Provenance) {
        self.provenance = provenance;
    }
}

/// Replaces each `.` with `_`. `None` if the name has neither character.
pub(crate) fn unified_name(name: &str) -> Option<String> {
    name.contains(['.', '_']).then(|| name.replace('.', "_"))
}

/// A partition's index, its previous state unless it is new, and its current state.
type ChangedPartition<'a> = (PartitionIndex, Option<&'a Partition>, &'a Partition);

/// A topic's difference between two images.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopicChange {
    /// The topic was created.
    Added(Arc<Topic>),
    /// The topic was deleted. A recreated topic has a new id and also appears as `Added`.
    Removed(Arc<Topic>),
    /// Partitions were added or changed.
    Changed {
        /// The topic in the older image.
        old: Arc<Topic>,
        /// The topic in the newer image.
        new: Arc<Topic>,
    },
}
