//! Turns metadata images into changes to this shard's replicas (`BrokerMetadataPublisher`).
//!
//! The changes of a large image take several turns. The next image is compared only after them, so
//! the replicas pass through the same states as on a shard that receives its images late.
//!
//! A planned change of leader is postponed while the old leader drains, and so is the next image.
//!
//! Nothing is postponed until the replicas reflect this process's registration. Before it, they may
//! lead in the previous process's epochs, and clients and coordinators start when it is published.

mod postponed;

use std::collections::VecDeque;
use std::sync::Arc;

use base::{
    Instant, Map, NodeId, Offset, PartitionIndex, ShardId, SortedMap, SortedSet, TopicId,
    TopicPartition,
};
use broker_replicas::logs::{PartitionConfig, Syncs};
use broker_replicas::setup::Setup;
use broker_replicas::topics::is_internal;
use io_api::Tunable;
use metadata::{Change, Configs, Image, Partition, Resource, ResourceType, Topic, TopicChange};
use replication_rules::{drain_role, drain_timeout};
use shard_messages::{PartitionKey, Published};

use super::dynamic_config::DynamicConfig;
pub use postponed::PlannedChange;
use postponed::Postponed;

/// The cost of the changes that one turn applies: a few milliseconds.
const COST_PER_TURN: Tunable = Tunable::new("metadata changes", 1, 2048);

/// A replica that the shard must start hosting.
#[derive(Debug)]
pub struct AssignedReplica {
    pub key: PartitionKey,
    pub name: TopicPartition,
    pub state: Arc<Partition>,
    pub config: Arc<PartitionConfig>,
}

/// A change to one replica. Changes must be applied in order.
#[derive(Debug)]
pub enum ReplicaChange {
    Add(AssignedReplica),
    /// The leader, ISR, replica set or directory changed.
    Update(PartitionKey, Arc<Partition>),
    Reconfigure(PartitionKey, Arc<PartitionConfig>),
    /// A record at or after this offset deleted the topic or reassigned the replica.
    Delete(PartitionKey, Offset),
    /// The drain must begin, and [`MetadataPublisher::postpone`] must get the change.
    Drain(Box<PlannedChange>),
}

impl ReplicaChange {
    /// The cost of the change, roughly in microseconds. An addition allocates a log, an update may
    /// write a file, and a deletion renames a directory.
    fn cost(&self) -> usize {
        match self {
            Self::Reconfigure(..) | Self::Drain(_) => 1,
            Self::Add(_) | Self::Update(..) | Self::Delete(..) => 32,
        }
    }
}

/// Returns whether the shard currently hosts a partition.
type IsHosted<'a> = &'a dyn Fn(PartitionKey) -> bool;

/// Compares images, and remembers the replicas that cannot be added yet.
#[derive(Debug)]
pub struct MetadataPublisher {
    node: NodeId,
    shard: ShardId,
    is_primary: bool,
    /// The image that the replicas reflect once `queued` is applied.
    image: Arc<Image>,
    queued: VecDeque<ReplicaChange>,
    postponed: Postponed,
    /// The offset of the last image whose changes are all applied.
    applied_offset: Offset,
    /// The unspent part of [`COST_PER_TURN`].
    budget: usize,
    budget_per_turn: usize,
    /// Whether the replicas reflect the registration of this process.
    has_registered: bool,
    has_work: bool,
    retries_deferred: bool,
    /// Topics that may have a replica to add.
    deferred: SortedSet<TopicId>,
    /// Replicas that were reassigned away, with the offset of the deletion. One that is assigned
    /// back is created only when the checkpoints no longer list its old log.
    removed: Map<PartitionKey, Offset>,
}

impl MetadataPublisher {
    pub fn new(setup: &Setup) -> Self {
        Self {
            node: setup.node,
            shard: setup.shard,
            is_primary: setup.is_primary(),
            image: Arc::default(),
            queued: VecDeque::new(),
            postponed: Postponed::default(),
            applied_offset: Offset(-1),
            budget: COST_PER_TURN.count(setup.tuning),
            budget_per_turn: COST_PER_TURN.count(setup.tuning),
            has_registered: false,
            has_work: false,
            retries_deferred: false,
            deferred: SortedSet::new(),
            removed: Map::default(),
        }
    }

    /// Queues every replica of this shard.
    pub fn start(&mut self, view: &Published) {
        if self.is_primary {
            let configs = view.image.configs_changed_since(&self.image);
            crate::ignored_configs::warn(&self.image, &view.image, &configs);
        }
        self.image = Arc::clone(&view.image);
        self.deferred.extend(view.image.topics().keys());
        self.wake();
    }

    /// There is a new image or placement, or a deferred replica may be ready.
    pub fn wake(&mut self) {
        (self.has_work, self.retries_deferred) = (true, true);
    }

    /// Lets this turn apply all changes.
    pub fn lift_limit(&mut self) {
        self.budget = usize::MAX;
    }

    pub fn has_work(&self) -> bool {
        self.has_work
    }

    /// When a drain times out. `None` if no change is postponed.
    #[inline]
    pub fn drain_deadline(&self) -> Option<Instant> {
        self.postponed.next_deadline()
    }

    /// Keeps a change until [`Self::end_drains`] finds it due.
    pub fn postpone(&mut self, now: Instant, planned: PlannedChange) {
        self.postponed.add(now, planned);
    }

    /// Queues the changes whose drains have finished or timed out. Producers wait for them, so they
    /// go before the other changes of their image.
    pub fn end_drains(&mut self, now: Instant, is_drained: impl Fn(&PlannedChange) -> bool) {
        for change in self.postponed.take_due(now, is_drained) {
            let drains = self.queued.partition_point(|it| matches!(it, ReplicaChange::Drain(_)));
            self.queued.insert(drains, change);
            self.has_work = true;
        }
    }

    /// Whether the replicas reflect all metadata that an earlier process can have seen.
    pub fn has_registered(&self) -> bool {
        self.has_registered
    }

    pub fn applied_offset(&self) -> Offset {
        self.applied_offset
    }

    /// The next change of this turn. The previous one must be applied, and `config` must reflect
    /// `view`.
    pub fn next_change(
        &mut self,
        view: &Published,
        config: &DynamicConfig,
        is_hosted: IsHosted<'_>,
    ) -> Option<ReplicaChange> {
        while self.has_work && (self.budget > 0 || !self.has_registered) {
            if let Some(change) = self.queued.pop_front() {
                self.budget = self.budget.saturating_sub(change.cost());
                return Some(change);
            }
            if self.drain_deadline().is_some() {
                self.has_work = false;
                break;
            }
            let old = std::mem::replace(&mut self.image, Arc::clone(&view.image));
            self.applied_offset = old.provenance().last_offset;
            let mut configs = TopicConfigs::new(&view.image, config);
            self.queued = if !Arc::ptr_eq(&old, &view.image) {
                self.changes_since(&old, view, &mut configs, is_hosted).into()
            } else if std::mem::take(&mut self.retries_deferred) {
                self.deferred_changes(view, &mut configs, is_hosted).into()
            } else {
                self.has_registered |= view.is_registered(self.node);
                self.has_work = false;
                VecDeque::new()
            };
        }
        None
    }

    /// Allows as many changes as a turn does.
    pub fn renew_budget(&mut self) {
        self.budget = self.budget_per_turn;
    }

    /// Offers a replica again after the next [`Self::wake`].
    pub fn defer(&mut self, key: PartitionKey) {
        self.deferred.insert(key.topic);
    }

    /// Brings a replica up to date that has arrived from another shard, where it reflected the
    /// metadata up to `offset`. Returns false, and does nothing, while this shard is behind that.
    pub fn adopt(&mut self, key: PartitionKey, offset: Offset, config: &DynamicConfig) -> bool {
        if self.has_work || self.drain_deadline().is_some() || self.applied_offset < offset {
            return false;
        }
        let (image, at) = (Arc::clone(&self.image), offset.plus(1));
        match image.topic(key.topic).zip(image.partition(key.topic, key.partition)) {
            Some((topic, state)) => {
                let config = config.topic(&image, &topic.name);
                self.queued.push_back(ReplicaChange::Reconfigure(key, config));
                let update = self.update(key, state, at);
                self.queued.push_back(update);
            }
            None => self.queued.push_back(ReplicaChange::Delete(key, at)),
        }
        self.wake();
        true
    }

    /// The checkpoints omit every log that was deleted up to `offset`.
    pub fn on_checkpointed(&mut self, offset: Offset) {
        self.removed.retain(|_, removed_at| *removed_at > offset);
        self.wake();
    }

    fn changes_since(
        &mut self,
        old: &Image,
        view: &Published,
        config: &mut TopicConfigs<'_>,
        is_hosted: IsHosted<'_>,
    ) -> Vec<ReplicaChange> {
        let resources = view.image.configs_changed_since(old);
        if self.is_primary {
            crate::ignored_configs::warn(old, &view.image, &resources);
        }
        // Configs come first: a shrunken ISR is judged by the new `min.insync.replicas`, as it was
        // when the controller chose the eligible leader replicas.
        let mut first = self.config_changes(old, &resources, config, is_hosted);
        let mut changes = Vec::new();
        // The quorum shard may have seen a deletion in an image that this shard has skipped.
        let offset = old.provenance().last_offset.plus(1);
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
                        if !is_hosted(key) {
                            continue;
                        }
                        let change = self.update(key, state, offset);
                        // Coordinators retry their writes themselves, and without duplicates.
                        let may_drain = self.has_registered && !is_internal(&new.name);
                        let before = old.partition(partition).filter(|_| may_drain);
                        let role =
                            before.and_then(|it| drain_role(&view.image, it, state, self.node));
                        match role.zip(before) {
                            Some((role, before)) => {
                                let timeout = drain_timeout(&view.image, new.id, before);
                                let planned = PlannedChange { key, role, timeout, change };
                                first.push(ReplicaChange::Drain(Box::new(planned)));
                            }
                            None => changes.push(change),
                        }
                    }
                    changes.extend(self.additions(view, config, is_hosted, &new, changed));
                }
            }
        }
        first.append(&mut changes);
        first
    }

    /// The deferred replicas that can be added now.
    fn deferred_changes(
        &mut self,
        view: &Published,
        config: &mut TopicConfigs<'_>,
        is_hosted: IsHosted<'_>,
    ) -> Vec<ReplicaChange> {
        let mut changes = Vec::new();
        for topic in std::mem::take(&mut self.deferred) {
            let Some(topic) = view.image.topic(topic) else { continue };
            changes.extend(self.additions(view, config, is_hosted, topic, topic.partitions.iter()));
        }
        changes
    }

    fn config_changes(
        &self,
        old: &Image,
        changed: &[Resource],
        config: &mut TopicConfigs<'_>,
        is_hosted: IsHosted<'_>,
    ) -> Vec<ReplicaChange> {
        let image = config.image;
        let affects_all = DynamicConfig::differs(self.node, old, image)
            || config.config.has_synced_topics(old) != config.config.has_synced_topics(image);
        let topics: Vec<_> = if affects_all {
            image.topics().values().collect()
        } else {
            let topics = changed.iter().filter(|it| it.resource_type == ResourceType::Topic);
            topics.filter_map(|topic| image.topic_by_name(&topic.name)).collect()
        };
        let (mut changes, mut hosted) = (Vec::new(), Vec::new());
        for topic in topics {
            hosted.extend(hosted_keys(topic, is_hosted));
            if !hosted.is_empty() {
                let config = config.of(topic);
                let change = |key| ReplicaChange::Reconfigure(key, Arc::clone(&config));
                changes.extend(hosted.drain(..).map(change));
            }
        }
        changes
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
        config: &mut TopicConfigs<'_>,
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
                let config = shared.get_or_insert_with(|| config.of(topic));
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

/// Builds a config once for all topics that have the same overrides, as most do.
struct TopicConfigs<'a> {
    image: &'a Image,
    config: &'a DynamicConfig,
    by_overrides: SortedMap<(Option<&'a Arc<Configs>>, Syncs), Arc<PartitionConfig>>,
}

impl<'a> TopicConfigs<'a> {
    fn new(image: &'a Image, config: &'a DynamicConfig) -> Self {
        Self { image, config, by_overrides: SortedMap::new() }
    }

    fn of(&mut self, topic: &Topic) -> Arc<PartitionConfig> {
        let overrides = self.image.configs(&Resource::topic(Arc::clone(&topic.name)));
        let shared =
            self.by_overrides.entry((overrides, self.config.syncs(self.image, &topic.name)));
        Arc::clone(shared.or_insert_with(|| self.config.topic(self.image, &topic.name)))
    }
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
    use metadata::Provenance;
    use protocol::RegisterBrokerRecord;

    use super::*;
    use broker_replicas::fixture::{Fixture, TOPIC, key};

    /// Publishes the image that `edit` makes, while the shard hosts the partitions `hosted`.
    fn publish(
        (fixture, publisher): &mut (Fixture, MetadataPublisher),
        hosted: &[i32],
        edit: impl FnOnce(&mut Fixture),
    ) -> Vec<(&'static str, PartitionKey)> {
        let config = DynamicConfig::new(&fixture.setup);
        edit(fixture);
        publisher.renew_budget();
        publisher.wake();
        let mut hosted = hosted.to_vec();
        let changes = std::iter::from_fn(|| {
            let is_hosted = |key: PartitionKey| hosted.contains(&key.partition.0);
            let change = publisher.next_change(&fixture.view, &config, &is_hosted)?;
            match &change {
                ReplicaChange::Add(replica) => hosted.push(replica.key.partition.0),
                ReplicaChange::Delete(key, _) => hosted.retain(|it| *it != key.partition.0),
                _ => {}
            }
            Some(change)
        });
        let changes = changes.map(|change| match change {
            ReplicaChange::Add(replica) => ("add", replica.key),
            ReplicaChange::Update(key, _) => ("update", key),
            ReplicaChange::Reconfigure(key, _) => ("reconfigure", key),
            ReplicaChange::Delete(key, _) => ("delete", key),
            ReplicaChange::Drain(planned) => ("drain", planned.key),
        });
        changes.collect()
    }

    fn set_offset(fixture: &mut Fixture, last_offset: i64) {
        let provenance = Provenance { last_offset: Offset(last_offset), ..Default::default() };
        Arc::make_mut(&mut fixture.view.image).set_provenance(provenance);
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
        let before = both.0.view.image.provenance().last_offset;
        set_offset(&mut both.0, 10);
        assert_eq!(publish(both, &[0], |it| it.set_replicas(key(0), &[2])), [("delete", key(0))]);
        both.1.on_checkpointed(before);
        assert_eq!(publish(both, &[], |it| it.set_replicas(key(0), &[2, 1])), []);
        both.1.on_checkpointed(both.0.view.image.provenance().last_offset);
        assert_eq!(publish(both, &[], |_| ()), [("add", key(0))]);
        assert_eq!(publish(both, &[0], |it| it.delete_topic(TOPIC)), [("delete", key(0))]);
    }

    fn register(fixture: &mut Fixture) {
        let (broker_id, broker_epoch) = (1, 1);
        fixture.replay(RegisterBrokerRecord { broker_id, broker_epoch, ..Default::default() });
    }

    #[test]
    fn the_changes_up_to_the_registration_are_applied_at_once() {
        let (both, hosted) = (&mut with_topic(), Vec::from_iter(0..100));
        let assign = |fixture: &mut Fixture, replicas: &[i32]| {
            hosted.iter().for_each(|index| fixture.set_replicas(key(*index), replicas));
        };
        // The previous process.
        publish(both, &hosted, |it| it.register_broker(1));
        assert_eq!(publish(both, &hosted, |it| assign(it, &[1, 2])).len(), 100);
        let changes = publish(both, &hosted, |it| {
            assign(it, &[2, 1]);
            register(it);
        });
        assert_eq!(changes.len(), 100);
        assert_eq!(publish(both, &hosted, |it| assign(it, &[1, 2])).len(), 64);
    }

    #[test]
    fn the_changes_of_an_image_are_all_applied_before_those_of_the_next() {
        let both = &mut with_topic();
        let offset = |both: &(Fixture, MetadataPublisher)| both.1.applied_offset().0;
        let hosted = Vec::from_iter(0..100);
        publish(both, &hosted, |it| {
            hosted.iter().for_each(|index| it.set_replicas(key(*index), &[1]));
            register(it);
            set_offset(it, 10);
        });
        let first = publish(both, &hosted, |it| {
            hosted.iter().for_each(|index| it.set_replicas(key(*index), &[2, 1]));
            set_offset(it, 20);
        });
        assert_eq!((first.len(), offset(both)), (64, 10));
        let second = publish(both, &hosted, |it| {
            it.delete_topic(TOPIC);
            set_offset(it, 30);
        });
        assert_eq!((second[35], second[36]), (("update", key(99)), ("delete", key(0))));
        assert_eq!(offset(both), 20);
        // The quorum shard may have seen the deletion at any offset from 21 on.
        assert!(matches!(both.1.queued.front(), Some(ReplicaChange::Delete(_, Offset(21)))));
        while both.1.has_work() {
            publish(both, &hosted, |_| ());
        }
        assert_eq!(offset(both), 30);
    }
}
