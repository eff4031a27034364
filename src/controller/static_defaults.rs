//! Stores the topic defaults of each broker's properties file while the cluster has topic policies,
//! which need every topic's effective configs (decision 0098).

use base::NodeId;
use config::{BrokerConfig, Pairs, policy};
use metadata::{Image, ResourceType, VersionedRecord};
use protocol::BrokerHeartbeatRequest;
use protocol::node_facts::TopicDefaults;

use crate::stored_lists;

const RESOURCE_PREFIX: &str = "__corelane_defaults_";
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
    let list = request.broker_epoch.to_string() + &String::from_iter(entries);
    if list != stored_lists::read(image, &resource(config.node_id)) {
        TopicDefaults(list.into()).write(&mut request.unknown_tags);
    }
}

/// The records that store a heartbeat's defaults. Stored ones are deleted after the last policy,
/// and if a new process reports none, as one of Kafka does.
pub(crate) fn on_heartbeat(
    image: &Image,
    request: &BrokerHeartbeatRequest,
) -> Vec<VersionedRecord> {
    let broker = NodeId(request.broker_id);
    let list = TopicDefaults::read(&request.unknown_tags).filter(|it| it.0.len() <= LIST_BYTES_MAX);
    let epoch = stored_lists::read(image, &resource(broker)).split(',').next();
    match list {
        _ if !has_policies(image) => deletion(image, broker),
        Some(list) => stored_lists::changes(image, &resource(broker), &list.0),
        None if epoch == Some(&request.broker_epoch.to_string()) => Vec::new(),
        None => deletion(image, broker),
    }
}

/// The records that delete a broker's defaults, if they are stored.
pub(crate) fn deletion(image: &Image, broker: NodeId) -> Vec<VersionedRecord> {
    stored_lists::changes(image, &resource(broker), "")
}

/// `None` for a broker that has reported none, such as one of Kafka.
pub(crate) fn read(image: &Image, broker: NodeId) -> Option<Pairs> {
    let list = Some(stored_lists::read(image, &resource(broker))).filter(|it| !it.is_empty())?;
    let pairs = list.split(',').filter_map(|it| it.split_once('='));
    Some(pairs.map(|(name, value)| (name.to_owned(), value.replace("%2C", ","))).collect())
}

fn has_policies(image: &Image) -> bool {
    let configs = image.configs_of(ResourceType::Broker, "");
    configs.is_some_and(|it| it.keys().any(|name| policy::is_key(name)))
}

fn resource(broker: NodeId) -> String {
    format!("{RESOURCE_PREFIX}{broker}")
}
