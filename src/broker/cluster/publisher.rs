//! Turns metadata images into changes to this shard's replicas (`BrokerMetadataPublisher`).

use std::sync::Arc;

use base::{Map, NodeId, Offset, PartitionIndex, ShardId, SortedSet, TopicId, TopicPartition};
use intercom::{PartitionKey, Published};
use metadata::{Change, Image, Partition, Resource, ResourceType, Topic, TopicChange};

use super::dynamic_config::DynamicConfig;
use crate::logs::PartitionConfig;
use crate::setup::Setup;

/// A replica that the shard must start hosting.
#[derive(Debug)]
pub(crate) struct AssignedReplica {
    pub(crate) key: PartitionKey,
    pub(crate) name: TopicPartition,
    pub(crate) state: Arc<Partition>,
    pub(crate) config: Arc<PartitionConfig>,
}

/// A change to one replica. Changes must be applied in order.
#[derive(Debug)]
pub(crate) enum ReplicaChange {
    Add(AssignedReplica),
    /// The leader, ISR, replica set or directory changed.
    Update(PartitionKey, Arc<Partition>),
    Reconfigure(PartitionKey, Arc<PartitionConfig>),
    /// The image at this offset deleted the topic or reassigned the replica.
    Delete(PartitionKey, Offset),
}

/// Tells whether the shard currently hosts a partition.
type IsHosted<'a> = &'a dyn Fn(PartitionKey) -> bool;

/// Compares images, and remembers the replicas that cannot be added yet.
#[derive(Debug)]
pub(crate) struct MetadataPublisher {
    node: NodeId,
    shard: ShardId,
    /// Topics that may have a replica to add.
    deferred: SortedSet<TopicId>,
    /// Replicas that were reassigned away, with the offset of that image. One that is assigned
    /// back is created only when the checkpoints no longer list its old log.
    removed: Map<PartitionKey, Offset>,
}

impl MetadataPublisher {
    pub(crate) fn new(setup: &Setup) -> Self {
        let (node, shard) = (setup.node, setup.shard);
        Self { node, shard, deferred: SortedSet::new(), removed: Map::default() }
    }

    /// Every replica of this shard, at startup.
    pub(crate) fn initial_changes(
        &mut self,
        view: &Published,
        config: &DynamicConfig,
    ) -> Vec<ReplicaChange> {
        self.deferred.extend(view.image.topics().keys());
        self.deferred_changes(view, config, &|_| false)
    }

    /// The changes since `old`. `config` must already reflect `view`.
    pub(crate) fn changes_since(
        &mut self,
        old: &Image,
        view: &Published,
        config: &DynamicConfig,
        is_hosted: IsHosted<'_>,
    ) -> Vec<ReplicaChange> {
        // Configs come first: a shrunken ISR is judged by the new `min.insync.replicas`, as it was
        // when the controller chose the eligible leader replicas.
        let mut changes = config_changes(old, &view.image, config, is_hosted);
        let offset = view.image.provenance().last_offset;
        for change in view.image.topics_changed_since(old) {
            match change {
                TopicChange::Added(topic) => {
                    let all = topic.partitions.iter();
                    changes.extend(self.additions(view, config, is_hosted, &topic, all));
                }
                TopicChange::Removed(topic) => {
                    let hosted = hosted_keys(&topic, is_hosted);
                    changes.extend(hosted.map(|key| ReplicaChange::Delete(key, offset)));
                }
                TopicChange::Changed { old, new } => {
                    let changed = changed_partitions(&old, &new);
                    for &(&partition, state) in &changed {
                        let key = PartitionKey { topic: new.id, partition };
                        changes.extend(is_hosted(key).then(|| self.update(key, state, offset)));
                    }
                    changes.extend(self.additions(view, config, is_hosted, &new, changed));
                }
            }
        }
        changes
    }

    /// The deferred replicas that can be added now.
    pub(crate) fn deferred_changes(
        &mut self,
        view: &Published,
        config: &DynamicConfig,
        is_hosted: IsHosted<'_>,
    ) -> Vec<ReplicaChange> {
        let mut changes = Vec::new();
        for topic in std::mem::take(&mut self.deferred) {
            let Some(topic) = view.image.topic(topic) else { continue };
            changes.extend(self.additions(view, config, is_hosted, topic, topic.partitions.iter()));
        }
        changes
    }

    /// Offers a replica again in the next [`Self::deferred_changes`].
    pub(crate) fn defer(&mut self, key: PartitionKey) {
        self.deferred.insert(key.topic);
    }

    /// The checkpoints omit every log that was deleted up to `offset`.
    pub(crate) fn on_checkpointed(&mut self, offset: Offset) {
        self.removed.retain(|_, removed_at| *removed_at > offset);
    }

    fn update(&mut self, key: PartitionKey, state: &Arc<Partition>, at: Offset) -> ReplicaChange {
        if state.has_replica(self.node) {
            return ReplicaChange::Update(key, Arc::clone(state));
        }
        self.removed.insert(key, at);
        ReplicaChange::Delete(key, at)
    }

    fn additions<'a>(
        &mut self,
        view: &Published,
        config: &DynamicConfig,
        is_hosted: IsHosted<'_>,
        topic: &Topic,
        partitions: impl IntoIterator<Item = (&'a PartitionIndex, &'a Arc<Partition>)>,
    ) -> Vec<ReplicaChange> {
        let (mut additions, mut shared) = (Vec::new(), None);
        for (&partition, state) in partitions.into_iter().filter(|it| it.1.has_replica(self.node)) {
            let key = PartitionKey { topic: topic.id, partition };
            let owner = view.placement.owner(key);
            if owner.is_none() || self.removed.contains_key(&key) {
                self.deferred.insert(topic.id);
            } else if owner == Some(self.shard) && !is_hosted(key) {
                let config = shared.get_or_insert_with(|| config.topic(&view.image, &topic.name));
                additions.push(ReplicaChange::Add(AssignedReplica {
                    key,
                    name: TopicPartition { topic: Arc::clone(&topic.name), partition },
                    state: Arc::clone(state),
                    config: Arc::clone(config),
                }));
            }
        }
        additions
    }
}

fn config_changes(
    old: &Image,
    image: &Image,
    config: &DynamicConfig,
    is_hosted: IsHosted<'_>,
) -> Vec<ReplicaChange> {
    let changed = image.configs_changed_since(old);
    let topics: Vec<_> = if changed.iter().any(|it| it.resource_type == ResourceType::Broker) {
        image.topics().values().collect()
    } else {
        let topics = changed.iter().filter(|it| it.resource_type == ResourceType::Topic);
        topics.filter_map(|topic| image.topic_by_name(&topic.name)).collect()
    };
    // Most topics have the same overrides as many others.
    let mut by_overrides = Map::default();
    let changes = topics.into_iter().flat_map(|topic| {
        let shared = by_overrides.entry(image.configs(&Resource::topic(Arc::clone(&topic.name))));
        let config = Arc::clone(shared.or_insert_with(|| config.topic(image, &topic.name)));
        let hosted = hosted_keys(topic, is_hosted);
        hosted.map(move |key| ReplicaChange::Reconfigure(key, Arc::clone(&config)))
    });
    changes.collect()
}

fn hosted_keys(topic: &Topic, is_hosted: IsHosted<'_>) -> impl Iterator<Item = PartitionKey> {
    let keys =
        topic.partitions.keys().map(|&partition| PartitionKey { topic: topic.id, partition });
    keys.filter(move |key| is_hosted(*key))
}

fn changed_partitions<'a>(
    old: &'a Topic,
    new: &'a Topic,
) -> Vec<(&'a PartitionIndex, &'a Arc<Partition>)> {
    let changes = new.partitions.changes_since(&old.partitions).into_iter();
    let changed = changes.filter_map(|change| match change {
        Change::Added(key, new) | Change::Changed { key, new, .. } => Some((key, new)),
        Change::Removed(..) => None,
    });
    changed.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{Fixture, TOPIC, key};

    /// Publishes the image that `edit` makes, while the shard hosts the partitions `hosted`.
    fn publish(
        (fixture, publisher): &mut (Fixture, MetadataPublisher),
        hosted: &[i32],
        edit: impl FnOnce(&mut Fixture),
    ) -> Vec<(&'static str, PartitionKey)> {
        let (old, config) = (Arc::clone(&fixture.view.image), DynamicConfig::new(&fixture.setup));
        edit(fixture);
        let is_hosted = |key: PartitionKey| hosted.contains(&key.partition.0);
        let mut changes = publisher.deferred_changes(&fixture.view, &config, &is_hosted);
        changes.extend(publisher.changes_since(&old, &fixture.view, &config, &is_hosted));
        let changes = changes.into_iter().map(|change| match change {
            ReplicaChange::Add(replica) => ("add", replica.key),
            ReplicaChange::Update(key, _) => ("update", key),
            ReplicaChange::Reconfigure(key, _) => ("reconfigure", key),
            ReplicaChange::Delete(key, _) => ("delete", key),
        });
        changes.collect()
    }

    /// Partition 0 is on this shard, 1 on another shard and 2 on another broker.
    fn with_topic() -> (Fixture, MetadataPublisher) {
        let fixture = Fixture::new("");
        let publisher = MetadataPublisher::new(&fixture.setup);
        let mut both = (fixture, publisher);
        let added = publish(&mut both, &[], |it| it.create_topic("t", TOPIC, &[1, 1, 2]));
        assert_eq!(added, [("add", key(0))]);
        both
    }

    #[test]
    fn config_changes_precede_partition_changes() {
        let changes = publish(&mut with_topic(), &[0], |fixture| {
            fixture.set_replicas(key(0), &[2, 1]);
            fixture.set_broker_config("", "min.insync.replicas", "2");
        });
        assert_eq!(changes, [("reconfigure", key(0)), ("update", key(0))]);
    }

    #[test]
    fn a_replica_that_is_assigned_back_waits_for_a_checkpoint() {
        let both = &mut with_topic();
        assert_eq!(publish(both, &[0], |it| it.set_replicas(key(0), &[2])), [("delete", key(0))]);
        assert_eq!(publish(both, &[], |it| it.set_replicas(key(0), &[2, 1])), []);
        both.1.on_checkpointed(both.0.view.image.provenance().last_offset);
        assert_eq!(publish(both, &[], |_| ()), [("add", key(0))]);
        assert_eq!(publish(both, &[0], |it| it.delete_topic(TOPIC)), [("delete", key(0))]);
    }
}
