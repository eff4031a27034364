//! Logs on every node which brokers the controller finds unhealthy, and remembers which replicas
//! their demotions have taken out of an ISR.

use std::sync::Arc;

use base::{NodeId, SortedMap, SortedSet};
use metadata::{Change, Demotion, Image, Rank, Remedy, TopicChange};
use shard_messages::PartitionKey;

/// The replicas of this node's partitions that have left the ISR under their broker's demotion, and
/// have not returned. An image cannot tell them from those that were already behind. A node that
/// starts later learns of those since its metadata snapshot, and treats the others as Kafka does.
#[derive(Debug)]
pub(super) struct Displaced {
    node: NodeId,
    replicas: Arc<SortedSet<(PartitionKey, NodeId)>>,
    /// The epoch of each running broker that has been demoted. A replica stays displaced after the
    /// demotion, because another fault may have kept it from catching up.
    epochs: SortedMap<NodeId, i64>,
}

impl Displaced {
    pub(super) fn new(node: NodeId) -> Self {
        Self { node, replicas: Arc::default(), epochs: SortedMap::new() }
    }

    pub(super) fn replicas(&self) -> Arc<SortedSet<(PartitionKey, NodeId)>> {
        Arc::clone(&self.replicas)
    }

    /// Whether [`Self::update`] has anything to do for this image.
    pub(super) fn follows(&self, image: &Image) -> bool {
        !self.epochs.is_empty() || image.stored_demotions().next().is_some()
    }

    /// `topics` is the difference between the previous image and this one.
    pub(super) fn update(&mut self, image: &Image, topics: &[TopicChange]) {
        let demoted = || image.stored_demotions().filter(|it| it.remedy == Remedy::Demote);
        self.epochs.extend(demoted().map(|it| (it.broker, it.epoch)));
        self.epochs.retain(|id, epoch| {
            image.broker(*id).is_some_and(|it| it.is_active() && it.epoch == *epoch)
        });
        let stays = |(key, id): &(PartitionKey, NodeId)| {
            let partition = image.partition(key.topic, key.partition);
            self.epochs.contains_key(id)
                && partition.is_some_and(|it| it.replicas.contains(id) && !it.isr.contains(id))
        };
        if !self.replicas.iter().all(stays) {
            Arc::make_mut(&mut self.replicas).retain(stays);
        }
        if demoted().next().is_none() {
            return;
        }
        for change in topics {
            let TopicChange::Changed { old, new: topic } = change else { continue };
            for change in topic.partitions.changes_since(&old.partitions) {
                let Change::Changed { key, old, new } = change else { continue };
                let key = PartitionKey { topic: topic.id, partition: *key };
                for &id in old.isr.iter().filter(|_| new.replicas.contains(&self.node)) {
                    if stays(&(key, id)) && image.rank(id, new) >= Rank::Impaired {
                        Arc::make_mut(&mut self.replicas).insert((key, id));
                    }
                }
            }
        }
    }
}

pub(super) fn log_changes(old: &Image, new: &Image) {
    for it in new.demotions().filter(|it| old.stored_demotions().all(|known| known != *it)) {
        let Demotion { broker, evidence, .. } = it;
        let (cause, is_demoted) = (it.cause.name(), it.is_enforced());
        tracing::warn!(%broker, cause, is_demoted, evidence, "a broker is unhealthy");
    }
    for Demotion { broker, .. } in old.stored_demotions() {
        if new.stored_demotions().all(|it| it.broker != *broker)
            && new.broker(*broker).is_some_and(|it| !it.fenced)
        {
            tracing::info!(%broker, "a broker is no longer listed as unhealthy");
        }
    }
}
