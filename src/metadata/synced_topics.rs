//! Which topics sync every record before its acknowledgement (decision 0086).

use crate::topic_name::REMOTE_METADATA_TOPIC;
use crate::{Configs, Image, Resource, ResourceType, is_internal_topic};

const FLUSH_MESSAGES: &str = "flush.messages";
const TAKES_DEAD_LETTERS: &str = "errors.deadletterqueue.group.enable";

impl Image {
    /// Whether the replicas of a topic sync every record: its `flush.messages` is 1, or it holds
    /// the transactions, offsets, share state, remote metadata or dead letters of such a topic.
    /// `is_default_synced` says whether the brokers' `log.flush.interval.messages` is 1.
    pub fn is_topic_synced(&self, name: &str, is_default_synced: bool) -> bool {
        let configs = self.configs_of(ResourceType::Topic, name);
        let is_dependency =
            || holds_state(name) || configs.is_some_and(|it| takes_dead_letters(it));
        configs.and_then(|it| own_choice(it)).unwrap_or(is_default_synced)
            || (self.has_synced_topics(is_default_synced) && is_dependency())
    }

    /// Whether applications have asked for `flush.messages=1`. Every topic then syncs the batches
    /// and markers of transactions, because any transaction may also write to a synced topic.
    pub fn has_synced_topics(&self, is_default_synced: bool) -> bool {
        is_default_synced || self.synced_topics > 0
    }
}

/// What a resource adds to the image's count of synced topics.
pub(crate) fn count(resource: &Resource, configs: &Configs) -> usize {
    let is_application =
        resource.resource_type == ResourceType::Topic && !holds_state(&resource.name);
    usize::from(is_application && own_choice(configs) == Some(true))
}

/// Whether the topic's own `flush.messages` is 1. Brokers ignore an invalid value.
fn own_choice(configs: &Configs) -> Option<bool> {
    let messages: i64 = configs.get(FLUSH_MESSAGES)?.trim().parse().ok()?;
    (messages >= 1).then_some(messages == 1)
}

fn holds_state(name: &str) -> bool {
    is_internal_topic(name) || name == REMOTE_METADATA_TOPIC
}

fn takes_dead_letters(configs: &Configs) -> bool {
    configs.get(TAKES_DEAD_LETTERS).is_some_and(|it| it.trim().eq_ignore_ascii_case("true"))
}

#[cfg(test)]
mod tests {
    use base::Uuid;
    use protocol::{ConfigRecord, RemoveTopicRecord, TopicRecord};

    use super::*;
    use crate::Record;

    const DEPENDENCIES: [&str; 5] = [
        "__consumer_offsets",
        "__transaction_state",
        "__share_group_state",
        REMOTE_METADATA_TOPIC,
        "dlq.orders",
    ];

    fn set(image: &mut Image, topic: &str, name: &str, value: Option<&str>) {
        let record = ConfigRecord {
            resource_type: ResourceType::Topic.code(),
            resource_name: topic.into(),
            name: name.into(),
            value: value.map(Into::into),
            ..Default::default()
        };
        image.replay(&Record::from(record)).unwrap();
    }

    #[test]
    fn dependencies_are_synced_while_any_topic_of_an_application_is() {
        let mut image = Image::default();
        set(&mut image, "dlq.orders", TAKES_DEAD_LETTERS, Some("TRUE"));
        for (topic, value, expected) in [
            ("a", Some("2"), false),
            ("a", Some(" 1 "), true),
            ("a", Some("1"), true),
            ("__consumer_offsets", Some("1000"), true),
            ("b", Some("1"), true),
            ("a", None, true),
            ("b", Some("0"), false),
        ] {
            set(&mut image, topic, FLUSH_MESSAGES, value);
            let synced = DEPENDENCIES.map(|name| image.is_topic_synced(name, false));
            assert_eq!(synced, [expected; 5], "{topic}: {value:?}");
            assert!(!image.is_topic_synced("other", false));
        }
    }

    #[test]
    fn the_default_applies_to_topics_without_a_valid_value() {
        let mut image = Image::default();
        for (value, expected) in [(None, true), (Some("5"), false), (Some("0"), true)] {
            set(&mut image, "a", FLUSH_MESSAGES, value);
            assert_eq!(image.is_topic_synced("a", true), expected, "{value:?}");
        }
    }

    #[test]
    fn neither_tiered_storage_nor_a_deleted_topic_makes_others_sync() {
        let (mut image, topic_id) = (Image::default(), Uuid::random(&mut base::Random::new(1)));
        set(&mut image, REMOTE_METADATA_TOPIC, FLUSH_MESSAGES, Some("1"));
        let topic = TopicRecord { name: "a".into(), topic_id, ..Default::default() };
        image.replay(&Record::from(topic)).unwrap();
        set(&mut image, "a", FLUSH_MESSAGES, Some("1"));
        assert!(image.has_synced_topics(false));
        image.replay(&Record::from(RemoveTopicRecord { topic_id, ..Default::default() })).unwrap();
        assert!(!image.has_synced_topics(false));
        assert!(image.is_topic_synced(REMOTE_METADATA_TOPIC, false));
    }
}
