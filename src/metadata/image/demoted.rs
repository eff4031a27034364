//! The image's brokers that are unhealthy or in maintenance (decision 0088).
//!
//! Both are stored as client metrics subscriptions, which the image parses once.

use std::sync::Arc;

use base::{NodeId, SortedMap, SortedSet};

use super::Image;
use crate::demotions::{DEMOTIONS_MAX, DEMOTIONS_RESOURCE, Demotion, Rank, Retest};
use crate::{Configs, Partition, Resource, ResourceType};

const MAINTENANCE_PREFIX: &str = "__corelane_maintenance_";
pub(super) const VALUE_KEY: &str = "metrics";

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Demotions {
    /// The quorum epoch of the controller that wrote `unhealthy`.
    controller_epoch: i32,
    unhealthy: SortedMap<NodeId, Demotion>,
    maintenance: SortedSet<NodeId>,
}

impl Image {
    /// The unhealthy brokers according to the active controller. The list of an earlier one does
    /// not count, because Kafka's controller would never update it.
    pub fn demotions(&self) -> impl Iterator<Item = &Demotion> {
        self.stored_demotions().filter(|it| self.is_current(it))
    }

    /// The list as it is stored, for a new controller to take over.
    pub fn stored_demotions(&self) -> impl Iterator<Item = &Demotion> {
        self.demotions.unhealthy.values()
    }

    /// The enforced demotion of a broker, or of some of its directories.
    pub fn demotion(&self, broker: NodeId) -> Option<&Demotion> {
        self.demotions.unhealthy.get(&broker).filter(|it| it.is_enforced() && self.is_current(it))
    }

    /// The enforced demotion that covers a broker's replica of `partition`.
    pub fn replica_demotion(&self, broker: NodeId, partition: &Partition) -> Option<&Demotion> {
        self.demotion(broker).filter(|Demotion { directories, .. }| {
            directories.is_empty()
                || partition.directory_of(broker).is_some_and(|it| directories.contains(&it))
        })
    }

    /// Whether an operator has demoted the broker. It gives up its leaders, but stays in its ISRs.
    pub fn is_in_maintenance(&self, broker: NodeId) -> bool {
        self.demotions.maintenance.contains(&broker)
    }

    /// How fit a broker's replica is.
    pub fn rank(&self, broker: NodeId, partition: &Partition) -> Rank {
        match self.replica_demotion(broker, partition) {
            Some(it) => it.cause.rank(),
            None if self.is_in_maintenance(broker) => Rank::InMaintenance,
            None => Rank::Healthy,
        }
    }

    fn is_current(&self, demotion: &Demotion) -> bool {
        self.demotions.controller_epoch == self.provenance.last_epoch
            && self.broker(demotion.broker).is_some_and(|it| it.epoch == demotion.epoch)
    }

    /// Takes the new configs of any resource.
    pub(crate) fn update_demotions(&mut self, resource: &Resource, configs: &Configs) {
        if resource.resource_type != ResourceType::ClientMetrics {
            return;
        }
        let value = configs.get(VALUE_KEY);
        if &*resource.name == DEMOTIONS_RESOURCE {
            let mut entries = value.map_or("", |it| it).split(',');
            let all = Arc::make_mut(&mut self.demotions);
            all.controller_epoch = entries.next().and_then(|it| it.parse().ok()).unwrap_or(0);
            let demotions = entries.clone().filter_map(Demotion::parse).take(DEMOTIONS_MAX);
            all.unhealthy = demotions.map(|it| (it.broker, it)).collect();
            for (broker, retest) in entries.filter_map(Retest::parse) {
                if let Some(demotion) = all.unhealthy.get_mut(&broker) {
                    demotion.retest = Some(retest);
                }
            }
        } else if let Some(page) = resource.name.strip_prefix(MAINTENANCE_PREFIX)
            && let Some(id) = page.strip_suffix("_0")
            && let Some(broker) = id.parse().ok().map(NodeId).filter(|it| it.to_string() == id)
        {
            let brokers = &mut Arc::make_mut(&mut self.demotions).maintenance;
            if value.is_some() {
                brokers.insert(broker);
            } else {
                brokers.remove(&broker);
            }
        }
    }
}
