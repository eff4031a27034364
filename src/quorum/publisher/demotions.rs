//! Logs on every node which brokers the controller finds unhealthy, and remembers which replicas
//! their demotions have taken out of an ISR.

use std::sync::Arc;

use base::{NodeId, SortedSet};
use metadata::{Change, Demotion, Image, Rank, Remedy, TopicChange};
use shard_messages::PartitionKey;

/// The replicas of this node's partitions that have left the ISR under their broker's current
/// demotion. An image cannot tell them from those that were already behind. A node that starts
/// later knows of none, and treats them all as Kafka does.
#[derive(Debug)]
pub(super) struct Displaced {
    node: NodeId,
    replicas: Arc<SortedSet<(PartitionKey, NodeId)>>,
}

impl Displaced {
    pub(super) fn new(node: NodeId) -> Self {
        Self { node, replicas: Arc::default() }
    }

    pub(super) fn replicas(&self) -> Arc<SortedSet<(PartitionKey, NodeId)>> {
        Arc::clone(&self.replicas)
    }

    /// `topics` is the difference between the previous image and this one.
    pub(super) fn update(&mut self, image: &Image, topics: &[TopicChange]) {
        // The stored list also covers the moment in which a new controller has not renewed it.
        let demoted = SortedSet::from_iter(image.stored_demotions().filter_map(|it| {
            let broker = image.broker(it.broker)?;
            let is_running = broker.is_active() && broker.epoch == it.epoch;
            (is_running && it.remedy == Remedy::Demote).then_some(it.broker)
        }));
        let stays = |(key, id): &(PartitionKey, NodeId)| {
            let partition = image.partition(key.topic, key.partition);
            demoted.contains(id)
                && partition.is_some_and(|it| it.replicas.contains(id) && !it.isr.contains(id))
        };
        if !self.replicas.iter().all(stays) {
            Arc::make_mut(&mut self.replicas).retain(stays);
        }
        if demoted.is_empty() {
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
