//! The broker's configuration with the dynamic overrides in the metadata (`DynamicBrokerConfig`).

use std::sync::Arc;

use base::NodeId;
use base::{Duration, SortedMap, SortedSet};
use broker_replicas::logs::{PartitionConfig, Syncs};
use broker_replicas::setup::Setup;
use config::{BrokerConfig, Layers, Pairs};
use metadata::{Image, Resource, ResourceType};

const MOVE_RATE_KEY: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// The configuration in effect on one shard.
#[derive(Debug)]
pub struct DynamicConfig {
    layers: Layers,
    move_rate: Option<u64>,
    /// Whether `log.flush.interval.messages` is 1.
    is_default_synced: bool,
    /// Why overrides are ignored. Each reason is logged once.
    warnings: SortedSet<String>,
}

impl DynamicConfig {
    pub fn new(setup: &Setup) -> Self {
        let layers = Layers::new(BrokerConfig::clone(&setup.config));
        let is_default_synced = is_default_synced(layers.current());
        Self { layers, move_rate: None, is_default_synced, warnings: SortedSet::new() }
    }

    pub fn layers(&self) -> &Layers {
        &self.layers
    }

    pub fn current(&self) -> &BrokerConfig {
        self.layers.current()
    }

    /// The bytes per second that the node may copy between log directories.
    pub fn move_rate(&self) -> Option<u64> {
        self.move_rate
    }

    /// Whether the overrides for `node` differ between two images.
    pub fn differs(node: NodeId, old: &Image, new: &Image) -> bool {
        [Resource::all_brokers(), resource_of(node)]
            .iter()
            .any(|it| old.configs(it) != new.configs(it))
    }

    /// Reloads the cluster-wide and per-broker overrides.
    pub fn reload(&mut self, setup: &Setup, image: &Image) {
        let cluster = overrides(image, &Resource::all_brokers());
        let own = overrides(image, &resource_of(setup.node));
        let rate = own.get(MOVE_RATE_KEY).or_else(|| cluster.get(MOVE_RATE_KEY));
        let rate = rate.and_then(|it| it.trim().parse::<u64>().ok());
        let rate = rate.filter(|it| *it < i64::MAX as u64);
        self.move_rate = rate.map(|rate| rate.max(1));

        let invalid = self.layers.alter(cluster, own);
        self.is_default_synced = is_default_synced(self.current());
        let unsupported = self.layers.ignored_dynamic_keys().into_iter();
        let unsupported = unsupported.map(|name| match name.starts_with("listener.name.") {
            true => format!("{name} has no effect on an open listener"),
            false => format!("{name} has no effect"),
        });
        let warnings: SortedSet<String> = invalid.into_iter().chain(unsupported).collect();
        if setup.is_primary() {
            for reason in warnings.difference(&self.warnings) {
                tracing::warn!(?reason, "ignoring dynamic broker config");
            }
        }
        self.warnings = warnings;
    }

    /// A topic's overrides on top of the broker's defaults. An invalid one is ignored.
    pub(crate) fn topic(&self, image: &Image, topic: &str) -> Arc<PartitionConfig> {
        let broker = self.current();
        let (config, errors) =
            broker.stored_topic_config(&overrides(image, &Resource::topic(topic)));
        for error in errors {
            tracing::error!(topic, ?error, "ignoring invalid topic config");
        }
        Arc::new(PartitionConfig::new(&config, broker).with_syncs(self.syncs(image, topic)))
    }

    /// A topic's `file.delete.delay.ms`.
    pub(crate) fn delete_delay(&self, image: &Image, topic: &str) -> Duration {
        delete_delay(self.current(), &overrides(image, &Resource::topic(topic)))
    }

    /// `log.segment.delete.delay.ms`.
    pub(crate) fn default_delete_delay(&self) -> Duration {
        delete_delay(self.current(), &Pairs::new())
    }

    pub(crate) fn syncs(&self, image: &Image, topic: &str) -> Syncs {
        if image.is_topic_synced(topic, self.is_default_synced) {
            Syncs::EveryRecord
        } else if self.has_synced_topics(image) {
            Syncs::Transactions
        } else {
            Syncs::AsConfigured
        }
    }

    pub(crate) fn has_synced_topics(&self, image: &Image) -> bool {
        image.has_synced_topics(self.is_default_synced)
    }
}

fn is_default_synced(broker: &BrokerConfig) -> bool {
    broker.stored_topic_config(&Pairs::new()).0.flush_messages == 1
}

fn delete_delay(broker: &BrokerConfig, overrides: &Pairs) -> Duration {
    let (config, _) = broker.stored_topic_config(overrides);
    Duration::from_millis(u64::try_from(config.file_delete_delay_ms).unwrap_or(0))
}

fn resource_of(node: NodeId) -> Resource {
    Resource::new(ResourceType::Broker, node.to_string())
}

fn overrides(image: &Image, resource: &Resource) -> Pairs {
    let configs = image.configs(resource).into_iter().flat_map(|configs| configs.iter());
    configs.map(|(name, value)| (name.to_string(), value.to_string())).collect::<SortedMap<_, _>>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_replicas::fixture::Fixture;

    #[test]
    fn the_move_rate_prefers_this_brokers_override() {
        let mut fixture = Fixture::new("");
        let mut config = DynamicConfig::new(&fixture.setup);
        for (broker, value, expected) in [
            ("2", "10", None),
            ("", "1000", Some(1000)),
            ("1", "1", Some(1)),
            ("1", "9223372036854775807", None),
        ] {
            fixture.set_broker_config(broker, MOVE_RATE_KEY, value);
            config.reload(&fixture.setup, &fixture.view.image);
            assert_eq!(config.move_rate(), expected);
        }
    }
}
