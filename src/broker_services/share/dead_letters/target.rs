//! Which topic a group's dead letters go to, according to the configs.

use std::sync::Arc;

use base::PartitionIndex;
use config::BrokerConfig;
use metadata::{Image, Resource, ResourceType};
use protocol::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use share_state::ShareKey;

const TOPIC_NAME: &str = "errors.deadletterqueue.topic.name";
const COPY_RECORDS: &str = "errors.deadletterqueue.copy.record.enable";
const TOPIC_ENABLED: &str = "errors.deadletterqueue.group.enable";

/// The destination of one share partition's dead letters.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) topic: Arc<str>,
    /// `None` if the topic has to be created first.
    pub(super) partition: Option<PartitionIndex>,
    pub(super) batch_bytes_max: usize,
    /// Whether letters carry the key and value of the original record.
    pub(super) copies_records: bool,
}

impl Target {
    /// The broker writes without the group's ACLs, so the prefix and the topic's own consent are
    /// what keeps a group config from directing records into any topic.
    pub(super) fn of(
        image: Option<&Image>,
        config: &BrokerConfig,
        key: &ShareKey,
    ) -> Result<Self, &'static str> {
        let image = image.ok_or("the metadata is not loaded")?;
        let topic = topic_name(image, &key.group).ok_or("the group has no dead-letter topic")?;
        let (resource, existing) = (Resource::topic(topic), image.topic_by_name(topic));
        let prefix = config.simple.dead_letter_topic_prefix.as_deref().unwrap_or_default();
        if topic.starts_with("__") || !broker_replicas::topics::is_valid_name(topic) {
            return Err("the name of the dead-letter topic is invalid or reserved");
        } else if !topic.starts_with(prefix) {
            return Err("the topic's name lacks errors.deadletterqueue.topic.name.prefix");
        } else if existing.is_some() && !is_true(image, &resource, TOPIC_ENABLED) {
            return Err("the topic does not have errors.deadletterqueue.group.enable=true");
        } else if existing.is_none() && !config.simple.dead_letter_auto_create_topics {
            return Err("the topic does not exist, and its automatic creation is disabled");
        }
        let partitions = existing.and_then(|it| i32::try_from(it.partitions.len()).ok());
        let own_limit = image.config(&resource, "max.message.bytes");
        let limit = own_limit.and_then(|text| text.trim().parse().ok());
        Ok(Self {
            topic: topic.into(),
            partition: partitions.map(|count| PartitionIndex(key.partition.0 % count.max(1))),
            batch_bytes_max: usize::try_from(limit.unwrap_or(config.simple.message_max_bytes))
                .unwrap_or(0),
            copies_records: is_true(image, &group_resource(&key.group), COPY_RECORDS),
        })
    }

    /// The topic to create, with the controller's default partition count and replication factor.
    pub(super) fn definition(&self) -> CreatableTopic {
        let config = |(name, value): (&str, &str)| CreatableTopicConfig {
            name: name.into(),
            value: Some(value.into()),
            ..Default::default()
        };
        let configs = [(TOPIC_ENABLED, "true"), ("message.timestamp.type", "CreateTime")];
        CreatableTopic {
            name: (*self.topic).into(),
            num_partitions: -1,
            replication_factor: -1,
            configs: configs.map(config).into(),
            ..Default::default()
        }
    }
}

fn group_resource(group: &str) -> Resource {
    Resource::new(ResourceType::Group, group)
}

pub(super) fn topic_name<'a>(image: &'a Image, group: &str) -> Option<&'a str> {
    let name = image.config(&group_resource(group), TOPIC_NAME)?.trim();
    (!name.is_empty()).then_some(name)
}

fn is_true(image: &Image, resource: &Resource, key: &str) -> bool {
    image.config(resource, key).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}
