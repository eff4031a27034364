//! Logs committed metadata changes for operators.
//!
//! Changes are found by comparing consecutive published images, so only the net effect of records
//! that a node commits together is logged. Names and values come from users and are escaped.

use base::{CompactSort, PartitionIndex};
use config::key::{self, Type};
use controller::balancing::PLAN_RESOURCE;
use controller::safe_stop::PERMISSIONS_RESOURCE;
use metadata::{Change, Image, Partition, Resource, ResourceType, Topic, TopicChange, ids_of};

/// A change that operators look for in the log.
#[derive(Debug)]
pub(super) enum Event<'a> {
    TopicCreated(&'a Topic),
    TopicDeleted(&'a Topic),
    PartitionsAdded(&'a Topic),
    Reassignment {
        topic: &'a str,
        index: PartitionIndex,
        new: &'a Partition,
        stage: &'static str,
    },
    /// `value` is safe to log, and `None` for a deletion.
    Config {
        resource: Resource,
        key: &'a str,
        value: Option<&'a str>,
    },
}

impl Event<'_> {
    pub(super) fn log(&self) {
        match self {
            Self::TopicCreated(topic) => tracing::info!(
                topic = ?topic.name,
                topic_id = %topic.id,
                partitions = topic.partitions.len(),
                replication_factor = topic.replication_factor(),
                "topic created"
            ),
            Self::TopicDeleted(topic) => {
                tracing::info!(topic = ?topic.name, topic_id = %topic.id, "topic deleted");
            }
            Self::PartitionsAdded(Topic { name, partitions, .. }) => {
                tracing::info!(topic = ?name, total = partitions.len(), "partitions added");
            }
            Self::Reassignment { topic, index, new, stage } => tracing::info!(
                ?topic,
                partition = %index,
                replicas = ?ids_of(&new.replicas),
                adding = ?ids_of(&new.adding_replicas),
                removing = ?ids_of(&new.removing_replicas),
                "reassignment {stage}"
            ),
            Self::Config { resource, key, value } => {
                let Resource { resource_type: resource, name } = resource;
                match value {
                    Some(value) => tracing::info!(?resource, ?name, ?key, ?value, "config changed"),
                    None => tracing::info!(?resource, ?name, ?key, "config deleted"),
                }
            }
        }
    }
}

/// The events between two images, whose difference in topics is `topics`. The first image has none,
/// because it is the history that was replayed at startup.
pub(super) fn between<'a>(
    old: Option<&'a Image>,
    new: &'a Image,
    topics: &'a [TopicChange],
) -> Vec<Event<'a>> {
    let mut events = Vec::new();
    let Some(old) = old else { return events };
    for change in topics {
        match change {
            TopicChange::Added(topic) => events.push(Event::TopicCreated(topic)),
            TopicChange::Removed(topic) => events.push(Event::TopicDeleted(topic)),
            TopicChange::Changed { old, new } => compare_partitions(old, new, &mut events),
        }
    }
    // Deletions go first, because a name can be reused.
    events.compact_sort_by_key(|event| !matches!(event, Event::TopicDeleted(_)));
    for resource in new.configs_changed_since(old) {
        let is_logged = match resource.resource_type {
            ResourceType::Topic => new.topic_id(&resource.name).is_some(),
            // A command updates its progress every few seconds, and the others have own messages.
            ResourceType::ClientMetrics => {
                ![PLAN_RESOURCE, PERMISSIONS_RESOURCE, metadata::DEMOTIONS_RESOURCE]
                    .contains(&&*resource.name)
                    && !resource.name.starts_with(metadata::DAMAGE_RESOURCE_PREFIX)
                    && !resource.name.starts_with(metadata::WEAK_WRITES_RESOURCE_PREFIX)
            }
            _ => true,
        };
        if is_logged {
            compare_configs(old, new, &resource, &mut events);
        }
    }
    events
}

fn compare_partitions<'a>(previous: &'a Topic, topic: &'a Topic, events: &mut Vec<Event<'a>>) {
    if topic.partitions.len() > previous.partitions.len() {
        events.push(Event::PartitionsAdded(topic));
    }
    for change in topic.partitions.changes_since(&previous.partitions) {
        if let Change::Changed { key, old, new } = change
            && let Some(stage) = reassignment_stage(old, new)
        {
            events.push(Event::Reassignment { topic: &topic.name, index: *key, new, stage });
        }
    }
}

fn reassignment_stage(old: &Partition, new: &Partition) -> Option<&'static str> {
    if old.replicas == new.replicas
        && old.adding_replicas == new.adding_replicas
        && old.removing_replicas == new.removing_replicas
    {
        None
    } else if new.is_reassigning() {
        Some("started")
    } else if old.is_reassigning() && has_original_replicas(old, new) {
        Some("cancelled")
    } else {
        Some("completed")
    }
}

fn compare_configs<'a>(
    old: &'a Image,
    new: &'a Image,
    resource: &Resource,
    events: &mut Vec<Event<'a>>,
) {
    for (key, value) in new.configs(resource).into_iter().flat_map(|configs| configs.iter()) {
        if old.config(resource, key) != Some(value) {
            let value = loggable_value(resource.resource_type, key, value);
            events.push(Event::Config { resource: resource.clone(), key, value: Some(value) });
        }
    }
    for key in old.configs(resource).into_iter().flat_map(|configs| configs.keys()) {
        if new.config(resource, key).is_none() {
            events.push(Event::Config { resource: resource.clone(), key, value: None });
        }
    }
}

fn has_original_replicas(reassigning: &Partition, new: &Partition) -> bool {
    let Partition { replicas, adding_replicas, .. } = reassigning;
    let mut original = replicas.iter().filter(|id| !adding_replicas.contains(id));
    original.clone().count() == new.replicas.len() && original.all(|id| new.has_replica(*id))
}

/// Hides a password. An unknown or listener-prefixed key may hold a secret too.
pub(crate) fn loggable_value<'a>(
    resource_type: ResourceType,
    name: &str,
    value: &'a str,
) -> &'a str {
    let key = match resource_type {
        ResourceType::Topic => key::TOPIC.get(name),
        ResourceType::Broker if config::policy::is_key(name) => return value,
        ResourceType::Broker => {
            [&key::BROKER, &key::BROKER_DYNAMIC, &key::CORELANE].iter().find_map(|it| it.get(name))
        }
        ResourceType::Group => key::GROUP.get(name),
        ResourceType::ClientMetrics => key::CLIENT_METRICS.get(name),
        ResourceType::BrokerLogger => None,
    };
    if key.is_none_or(|key| key.kind == Type::Password) { "[hidden]" } else { value }
}

#[cfg(test)]
mod tests {
    use base::Uuid;
    use metadata::Record;
    use protocol::{ConfigRecord, PartitionRecord, TopicRecord};

    use super::*;
    use crate::testing::image_of;

    fn topic(id: u8) -> Record {
        TopicRecord { name: "t".into(), topic_id: Uuid([id; 16]), ..Default::default() }.into()
    }

    fn config(resource_type: ResourceType, key: &str, value: &str) -> Record {
        let record = ConfigRecord {
            resource_type: resource_type.code(),
            resource_name: "t".into(),
            name: key.into(),
            value: Some(value.into()),
            ..Default::default()
        };
        record.into()
    }

    fn events(old: Option<&Image>, new: &Image) -> Vec<String> {
        let topics = new.topics_changed_since(&old.cloned().unwrap_or_default());
        let summary = |event: &Event<'_>| match event {
            Event::TopicCreated(topic) => format!("created {}", topic.id.0[0]),
            Event::TopicDeleted(topic) => format!("deleted {}", topic.id.0[0]),
            Event::PartitionsAdded(_) => "grown".to_owned(),
            Event::Reassignment { stage, .. } => (*stage).to_owned(),
            Event::Config { key, value, .. } => format!("{key}={}", value.unwrap_or("-")),
        };
        between(old, new, &topics).iter().map(summary).collect()
    }

    #[test]
    fn topics_are_logged_except_at_startup() {
        let (empty, image) =
            (image_of([]), image_of([topic(2), config(ResourceType::Topic, "retention.ms", "5")]));
        assert!(events(None, &image).is_empty());
        assert_eq!(events(Some(&empty), &image), ["created 2", "retention.ms=5"]);
        assert_eq!(events(Some(&image), &empty), ["deleted 2"]);
        let recreated = events(Some(&image), &image_of([topic(1)]));
        assert_eq!(recreated, ["deleted 2", "created 1", "retention.ms=-"]);
    }

    #[test]
    fn passwords_and_unknown_keys_are_hidden() {
        for (key, shown) in [
            ("log.retention.ms", "5"),
            ("ssl.key.password", "[hidden]"),
            ("listener.name.a.plain.sasl.jaas.config", "[hidden]"),
            ("plugin.token", "[hidden]"),
        ] {
            let image = image_of([config(ResourceType::Broker, key, "5")]);
            assert_eq!(events(Some(&image_of([])), &image), [format!("{key}={shown}")]);
        }
    }

    #[test]
    fn reassignment_stages_are_distinguished() {
        let image = |replicas: &[i32], adding: &[i32], removing: &[i32]| {
            let partition = PartitionRecord {
                topic_id: Uuid([1; 16]),
                replicas: replicas.into(),
                adding_replicas: adding.into(),
                removing_replicas: removing.into(),
                ..Default::default()
            };
            image_of([topic(1), partition.into()])
        };
        let stable = |replicas| image(replicas, &[], &[]);
        let (before, moving) = (stable(&[1, 2]), image(&[2, 3, 1], &[3], &[1]));
        assert_eq!(events(Some(&image_of([topic(1)])), &before), ["grown"]);
        assert_eq!(events(Some(&before), &moving), ["started"]);
        assert_eq!(events(Some(&moving), &stable(&[2, 3])), ["completed"]);
        assert_eq!(events(Some(&moving), &stable(&[2, 1])), ["cancelled"]);
        assert_eq!(events(Some(&before), &stable(&[2, 1])), ["completed"]);
        assert!(events(Some(&moving), &image(&[2, 3, 1], &[3], &[1])).is_empty());
    }
}
