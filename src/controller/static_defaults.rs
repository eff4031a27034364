//! Stores the topic defaults of each broker's properties file while the cluster has topic policies,
//! which need every topic's effective configs (decision 0098).

use base::NodeId;
use config::{BrokerConfig, Pairs, policy};
use metadata::{Image, ResourceType, VersionedRecord};
use protocol::BrokerHeartbeatRequest;
use protocol::node_facts::TopicDefaults;

use crate::stored_lists;

const RESOURCE_PREFIX: &str = "__corelane_defaults_";
/// The first entry. An empty list could not be stored.
const HEAD: &str = "defaults";
/// All topic defaults together take about 2 KB.
const LIST_BYTES_MAX: usize = 8 << 10;

/// Adds a broker's defaults to each of its heartbeats until the metadata has them.
pub fn report_static_defaults(
    config: &BrokerConfig,
    image: &Image,
    request: &mut BrokerHeartbeatRequest,
) {
    if !has_policies(image) {
        return;
    }
    let entries = config
        .static_topic_defaults()
        .map(|(name, value)| format!(",{name}={}", value.trim().replace(',', "%2C")));
    let list = HEAD.to_owned() + &String::from_iter(entries);
    if list != stored_lists::read(image, &resource(config.node_id)) {
        TopicDefaults(list.into()).write(&mut request.unknown_tags);
    }
}

/// The records that store a heartbeat's defaults, or delete them after the last policy.
pub(crate) fn on_heartbeat(
    image: &Image,
    request: &BrokerHeartbeatRequest,
) -> Vec<VersionedRecord> {
    let broker = NodeId(request.broker_id);
    if !has_policies(image) {
        return deletion(image, broker);
    }
    let list = TopicDefaults::read(&request.unknown_tags).filter(|it| it.0.len() <= LIST_BYTES_MAX);
    list.map_or_else(Vec::new, |it| stored_lists::changes(image, &resource(broker), &it.0))
}

/// The records that delete a broker's defaults, if they are stored.
pub(crate) fn deletion(image: &Image, broker: NodeId) -> Vec<VersionedRecord> {
    stored_lists::changes(image, &resource(broker), "")
}

/// `None` for a broker that has reported none, such as one of Kafka.
pub(crate) fn read(image: &Image, broker: NodeId) -> Option<Pairs> {
    let entries = stored_lists::read(image, &resource(broker)).strip_prefix(HEAD)?.split(',');
    let pairs = entries.filter_map(|it| it.split_once('='));
    Some(pairs.map(|(name, value)| (name.to_owned(), value.replace("%2C", ","))).collect())
}

fn has_policies(image: &Image) -> bool {
    let configs = image.configs_of(ResourceType::Broker, "");
    configs.is_some_and(|it| it.keys().any(|name| policy::is_key(name)))
}

fn resource(broker: NodeId) -> String {
    format!("{RESOURCE_PREFIX}{broker}")
}
