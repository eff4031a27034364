//! What a controller knows without the log.

use std::sync::Arc;

use base::{NodeId, SortedMap};
use config::{BrokerConfig, Layers, Pairs};
use metadata::{Image, Resource, ResourceType};

/// The most records that one request may lead to (`QuorumController.MAX_RECORDS_PER_USER_OP`).
pub const RECORDS_PER_REQUEST_MAX: usize = 10_000;
/// The most partitions that one request may ask for
/// (`ReplicationControlManager.MAX_PARTITIONS_PER_BATCH`).
pub const PARTITIONS_PER_REQUEST_MAX: usize = 10_000;

/// Who the controller is, and the configuration that it was started with.
#[derive(Clone, Debug)]
pub struct Params {
    /// The id of the cluster.
    pub cluster_id: String,
    /// The node that the controller is part of.
    pub node: NodeId,
    /// The configuration of the node's file.
    pub config: Arc<BrokerConfig>,
}

impl Params {
    /// The configuration of the node, with what was altered for all brokers and for this one.
    pub fn layers(&self, image: &Image) -> Layers {
        let mut layers = Layers::new(BrokerConfig::clone(&self.config));
        let this = Resource::new(ResourceType::Broker, self.node.to_string());
        let (cluster, broker) = (pairs_of(image, &Resource::all_brokers()), pairs_of(image, &this));
        if !(cluster.is_empty() && broker.is_empty()) {
            // What is left out is said by brokers, which hear of each change once.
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
        let places = [
            Resource::topic(Arc::clone(&topic.name)),
            Resource::new(ResourceType::Broker, self.node.to_string()),
            Resource::all_brokers(),
        ];
        TopicSettings { topic, dynamic: places.map(|it| image.configs(&it)), file: &self.config }
    }
}

/// What counts for a topic: its own value, this node's, that of all brokers, the file's or the
/// default (`KafkaConfigSchema.resolveEffectiveTopicConfig`).
pub(crate) struct TopicSettings<'a> {
    topic: &'a metadata::Topic,
    dynamic: [Option<&'a Arc<metadata::Configs>>; 3],
    file: &'a BrokerConfig,
}

impl TopicSettings<'_> {
    /// How many in-sync replicas the topic needs at least, its replication factor at most
    /// (`ReplicationControlManager.getTopicEffectiveMinIsr`).
    pub(crate) fn min_isr(&self) -> usize {
        let wanted = self.get("min.insync.replicas").and_then(|value| value.parse().ok());
        wanted.unwrap_or(1).min(self.topic.replication_factor())
    }

    /// Whether a replica from outside of the ISR may lead.
    pub(crate) fn has_unclean_election(&self) -> bool {
        self.get("unclean.leader.election.enable").is_some_and(|it| it.eq_ignore_ascii_case("true"))
    }

    /// For keys that a broker has under the same name.
    fn get(&self, key: &str) -> Option<String> {
        match self.dynamic.iter().flatten().find_map(|configs| configs.get(key)) {
            Some(value) => Some(value.to_string()),
            None => self.file.settings().get(key).and_then(config::Value::to_text),
        }
    }
}

/// What is set for a resource, as crate `config` takes it.
pub(crate) fn pairs_of(image: &Image, resource: &Resource) -> Pairs {
    let set = image.configs(resource).into_iter().flat_map(|configs| configs.iter());
    set.map(|(key, value)| (key.to_string(), value.to_string())).collect::<SortedMap<_, _>>()
}
