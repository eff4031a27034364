//! The controller's static configuration and limits, and the lookup of effective topic configs.

use std::sync::Arc;

use base::{NodeId, SortedMap};
use config::{BrokerConfig, Layers, Pairs};
use io_api::Tuning;
use metadata::{Image, Resource, ResourceType};

/// The most records per request (`QuorumController.MAX_RECORDS_PER_USER_OP`).
pub const RECORDS_PER_REQUEST_MAX: usize = 10_000;
/// The most new partitions per request (`ReplicationControlManager.MAX_PARTITIONS_PER_BATCH`).
pub const PARTITIONS_PER_REQUEST_MAX: usize = 10_000;

/// The controller's identity and static configuration.
#[derive(Clone, Debug)]
pub struct Params {
    /// The id of the cluster.
    pub cluster_id: String,
    /// The node id.
    pub node: NodeId,
    /// The contents of `server.properties`.
    pub config: Arc<BrokerConfig>,
    /// The sizes of its slices of work.
    pub tuning: Tuning,
}

impl Params {
    /// The static configs with the dynamic cluster-wide and per-node overrides.
    pub fn layers(&self, image: &Image) -> Layers {
        let mut layers = Layers::new(BrokerConfig::clone(&self.config));
        let this = Resource::new(ResourceType::Broker, self.node.to_string());
        let (cluster, broker) = (pairs_of(image, &Resource::all_brokers()), pairs_of(image, &this));
        if !(cluster.is_empty() && broker.is_empty()) {
            // Invalid overrides are skipped. Brokers log them, once per change.
            layers.alter(cluster, broker);
        }
        layers
    }

    /// The configs that decide a topic's elections.
    pub(crate) fn topic_settings<'a>(
        &'a self,
        image: &'a Image,
        topic: &'a metadata::Topic,
    ) -> TopicSettings<'a> {
        let sources = [
            Resource::topic(Arc::clone(&topic.name)),
            Resource::new(ResourceType::Broker, self.node.to_string()),
            Resource::all_brokers(),
        ];
        TopicSettings {
            topic,
            dynamic: sources.map(|it| image.configs(&it)),
            static_config: &self.config,
        }
    }
}

/// Resolves a config in this order: topic, this node, cluster default, static value
/// (`KafkaConfigSchema.resolveEffectiveTopicConfig`).
pub(crate) struct TopicSettings<'a> {
    topic: &'a metadata::Topic,
    dynamic: [Option<&'a Arc<metadata::Configs>>; 3],
    static_config: &'a BrokerConfig,
}

impl TopicSettings<'_> {
    /// `min.insync.replicas`, capped at the replication factor (`getTopicEffectiveMinIsr`).
    pub(crate) fn min_isr(&self) -> usize {
        self.configured_min_isr().min(self.topic.replication_factor())
    }

    /// Without the cap, which a leader raises while a reassignment adds replicas.
    pub(crate) fn configured_min_isr(&self) -> usize {
        self.get("min.insync.replicas").and_then(|value| value.parse().ok()).unwrap_or(1)
    }

    pub(crate) fn has_unclean_election(&self) -> bool {
        self.get("unclean.leader.election.enable").is_some_and(|it| it.eq_ignore_ascii_case("true"))
    }

    /// Only for keys whose topic and broker configs have the same name.
    fn get(&self, key: &str) -> Option<String> {
        match self.dynamic.iter().flatten().find_map(|configs| configs.get(key)) {
            // Values are stored as they were sent, and brokers ignore the whitespace around them.
            Some(value) => Some(value.trim().to_owned()),
            None => self.static_config.settings().get(key).and_then(config::Value::to_text),
        }
    }
}

/// A resource's dynamic configs.
pub(crate) fn pairs_of(image: &Image, resource: &Resource) -> Pairs {
    let set = image.configs(resource).into_iter().flat_map(|configs| configs.iter());
    set.map(|(key, value)| (key.to_string(), value.to_string())).collect::<SortedMap<_, _>>()
}
