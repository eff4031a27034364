//! The entries of DescribeConfigs responses (`ConfigHelper`).

use base::{CompactSort, SortedSet};

use crate::key::{self, Default, Key, Table, Type};
use crate::layers::{Layers, dynamic_key};
use crate::properties::Pairs;
use crate::settings;
use crate::value;

/// Where a value comes from (`DescribeConfigsResponse.ConfigSource`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// A topic override.
    Topic = 1,
    /// A dynamic per-broker config.
    DynamicBroker = 2,
    /// A dynamic cluster-wide default.
    DynamicDefaultBroker = 3,
    /// The properties file.
    StaticBroker = 4,
    /// Kafka's default.
    Default = 5,
    /// A client metrics subscription's config.
    ClientMetrics = 7,
    /// A group override.
    Group = 8,
}

impl Source {
    /// The number in the response.
    pub fn protocol_number(self) -> i8 {
        self as i8
    }
}

/// One source of an entry's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synonym {
    /// The key.
    pub name: String,
    /// The raw value, unless it is sensitive.
    pub value: Option<String>,
    /// The value's source.
    pub source: Source,
}

/// One key of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The key.
    pub name: String,
    /// The effective value, unless it is unset or sensitive.
    pub value: Option<String>,
    /// The value's source.
    pub source: Source,
    /// Whether the key cannot be updated dynamically.
    pub is_read_only: bool,
    /// Whether the value is hidden. Keys of unknown type count as sensitive.
    pub is_sensitive: bool,
    /// The type, if the key is known.
    pub kind: Option<Type>,
    /// The sources in order of precedence, for `include_synonyms`. Omits defaults in another unit.
    pub synonyms: Vec<Synonym>,
}

/// Describes a topic, sorted by key. It shows the values in effect.
pub fn describe_topic(layers: &Layers, overrides: &Pairs) -> Vec<Entry> {
    let (values, _) = layers.current().topic_defaults().with_stored(overrides);
    let text = |key: &Key| values.get(key.name).and_then(|value| value.to_text());
    describe(&key::TOPIC, Source::Topic, layers, overrides, text)
}

/// Describes a group, sorted by key. Unset keys have the broker's value.
pub fn describe_group(layers: &Layers, overrides: &Pairs) -> Vec<Entry> {
    let broker_value = |key: &Key| {
        let (name, _) = key.synonyms.first()?;
        layers.current().settings().get(name).and_then(|value| value.to_text())
    };
    describe(&key::GROUP, Source::Group, layers, overrides, |key| {
        override_or_default(key, overrides, broker_value)
    })
}

/// Describes a client metrics subscription, sorted by key.
pub fn describe_client_metrics(layers: &Layers, overrides: &Pairs) -> Vec<Entry> {
    describe(&key::CLIENT_METRICS, Source::ClientMetrics, layers, overrides, |key| {
        override_or_default(key, overrides, |_| None)
    })
}

fn override_or_default(
    key: &Key,
    overrides: &Pairs,
    broker_value: impl FnOnce(&Key) -> Option<String>,
) -> Option<String> {
    if let Some(text) = overrides.get(key.name) {
        return value::read(key, Some(text)).ok().and_then(|value| value.to_text());
    }
    broker_value(key).or_else(|| match key.default {
        Default::Text(text) => Some(text.to_owned()),
        Default::Null | Default::Required => None,
    })
}

fn default_of(key: &Key) -> Vec<Synonym> {
    let Default::Text(text) = key.default else { return Vec::new() };
    let (name, value) = (key.name.to_owned(), Some(text.to_owned()));
    vec![Synonym { name, value, source: Source::Default }]
}

/// The keys of a table, sorted, with the values that `text` gives.
fn describe(
    table: &Table,
    source: Source,
    layers: &Layers,
    overrides: &Pairs,
    text: impl Fn(&Key) -> Option<String>,
) -> Vec<Entry> {
    let mut entries = Vec::with_capacity(table.keys().len());
    for key in table.keys() {
        if key.internal && !overrides.contains_key(key.name) {
            continue;
        }
        let is_sensitive = key.kind == Type::Password;
        let value = text(key).filter(|_| !is_sensitive);
        let mut synonyms = match (key.synonyms.first(), source) {
            (Some((name, _)), _) => sources(layers, name, is_sensitive),
            // A group config without a broker synonym falls back to its own default.
            (None, Source::Group) => default_of(key),
            (None, _) => Vec::new(),
        };
        if overrides.contains_key(key.name) {
            let set = Synonym { name: key.name.into(), value: value.clone(), source };
            synonyms.insert(0, set);
        }
        entries.push(Entry {
            name: key.name.to_owned(),
            value,
            source: synonyms.first().map_or(Source::Default, |first| first.source),
            is_read_only: false,
            is_sensitive,
            kind: Some(key.kind),
            synonyms,
        });
    }
    entries.compact_sort_by(|one, other| one.name.cmp(&other.name));
    entries
}

/// The configs in a CreateTopics v5+ response, sorted by key (`KafkaConfigSchema`). Unlike in
/// [`describe_topic`], values are raw, and a broker config in another unit keeps its source.
pub fn describe_new_topic(layers: &Layers, overrides: &Pairs) -> Vec<Entry> {
    let entry = |key: &Key| {
        let (value, source) = effective(layers, overrides, key);
        let is_sensitive = key.kind == Type::Password;
        Entry {
            name: key.name.to_owned(),
            value: value.filter(|_| !is_sensitive),
            source,
            is_read_only: false,
            is_sensitive,
            kind: Some(key.kind),
            synonyms: Vec::new(),
        }
    };
    let is_shown = |key: &&Key| !key.internal || overrides.contains_key(key.name);
    let shown = key::TOPIC.keys().iter().filter(is_shown);
    let mut entries: Vec<Entry> = shown.map(entry).collect();
    entries.compact_sort_by(|one, other| one.name.cmp(&other.name));
    entries
}

fn effective(layers: &Layers, overrides: &Pairs, key: &Key) -> (Option<String>, Source) {
    if let Some(value) = overrides.get(key.name) {
        return (Some(value.clone()), Source::Topic);
    }
    for (pairs, source) in [
        (layers.broker(), Source::DynamicBroker),
        (layers.cluster(), Source::DynamicDefaultBroker),
        (layers.file(), Source::StaticBroker),
    ] {
        let set = key.synonyms.iter().find_map(|(name, factor)| Some((pairs.get(*name)?, factor)));
        match set {
            None => {}
            Some((value, 1)) => return (Some(value.clone()), source),
            Some((value, factor)) => {
                let number: i64 = value::java_trim(value).parse().unwrap_or_default();
                return (Some(number.saturating_mul(*factor).to_string()), source);
            }
        }
    }
    match key.default {
        Default::Text(default) => (Some(default.to_owned()), Source::Default),
        Default::Null | Default::Required => (None, Source::Default),
    }
}

/// Describes this broker, sorted by key: every key that is set, and every one that has a default
/// and is not internal.
pub fn describe_broker(layers: &Layers) -> Vec<Entry> {
    let settings = layers.current().settings();
    let known = key::BROKER.keys().iter().filter(|key| !key.internal).map(|key| key.name);
    let set = settings.originals().keys().map(String::as_str);
    let names: SortedSet<&str> = known.chain(set).collect();
    let entry = |name: &str| {
        let value = match settings.get(name) {
            Some(value) => value.to_text(),
            None => settings.originals().get(name).cloned(),
        };
        broker_entry(name, value, |is_sensitive| sources(layers, name, is_sensitive))
    };
    names.into_iter().map(entry).collect()
}

/// Describes the dynamic cluster-wide defaults, sorted by key.
pub fn describe_all_brokers(layers: &Layers) -> Vec<Entry> {
    let entry = |(name, value): (&String, &String)| {
        broker_entry(name, Some(value.clone()), |is_sensitive| {
            let mut sources = sources(layers, name, is_sensitive);
            sources.retain(|it| it.source == Source::DynamicDefaultBroker);
            sources
        })
    };
    layers.cluster().iter().map(entry).collect()
}

fn broker_entry(
    name: &str,
    value: Option<String>,
    sources: impl FnOnce(bool) -> Vec<Synonym>,
) -> Entry {
    let kind = settings::type_of(name);
    // An unknown key could hold a secret.
    let is_sensitive = kind.is_none_or(|kind| kind == Type::Password);
    let synonyms = sources(is_sensitive);
    Entry {
        name: name.to_owned(),
        value: value.filter(|_| !is_sensitive),
        source: synonyms.first().map_or(Source::Default, |first| first.source),
        is_read_only: dynamic_key(name).is_none() && !crate::policy::is_key(name),
        is_sensitive,
        kind,
        synonyms,
    }
}

/// The sources of a broker key and its synonyms by precedence, from the first with the key itself.
fn sources(layers: &Layers, name: &str, is_sensitive: bool) -> Vec<Synonym> {
    let names = settings::synonyms(name, true);
    let mut sources = Vec::new();
    let mut add = |source: Source, get: &dyn Fn(&str) -> Option<String>| {
        for name in &names {
            if let Some(value) = get(name) {
                let value = (!is_sensitive).then_some(value);
                sources.push(Synonym { name: (*name).to_owned(), value, source });
            }
        }
    };
    add(Source::DynamicBroker, &|name| layers.broker().get(name).cloned());
    add(Source::DynamicDefaultBroker, &|name| layers.cluster().get(name).cloned());
    add(Source::StaticBroker, &|name| layers.file().get(name).cloned());
    add(Source::Default, &|name| settings::default_text(name).map(str::to_owned));
    let first = sources.iter().position(|it| it.name == name).unwrap_or(sources.len());
    sources.split_off(first)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::BrokerConfig;
    use crate::properties;

    /// The expected entries are the output of Kafka 4.4.0's `KafkaConfigSchema`.
    #[test]
    fn a_new_topic_is_described_as_kafka_does() {
        let pairs = |text: &str| properties::parse(text.as_bytes()).expect("no escapes");
        let file = pairs(
            "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://:1,C://:2\n\
             controller.listener.names=C\ncontroller.quorum.voters=1@localhost:2\n\
             log.retention.hours=24\nlog.roll.hours=\\ 12\nlog.cleanup.policy=delete , compact\n\
             log.cleaner.min.cleanable.ratio=.25\nlog.flush.scheduler.interval.ms=5000\n",
        );
        let mut layers = Layers::new(BrokerConfig::from_pairs(file).expect("a valid config"));
        let cluster = pairs("message.max.bytes=77\nlog.retention.ms=5\n");
        layers.alter(cluster, pairs("message.max.bytes=88\n"));
        let entries = describe_new_topic(&layers, &pairs("compression.type=gzip\n"));
        assert_eq!(entries.len(), 37);
        let set: Vec<(&str, &str, Source)> = entries
            .iter()
            .filter(|entry| entry.source != Source::Default)
            .map(|one| (one.name.as_str(), one.value.as_deref().unwrap_or("null"), one.source))
            .collect();
        let expected = [
            ("cleanup.policy", "delete , compact", Source::StaticBroker),
            ("compression.type", "gzip", Source::Topic),
            ("flush.ms", "5000", Source::StaticBroker),
            ("max.message.bytes", "88", Source::DynamicBroker),
            ("min.cleanable.dirty.ratio", ".25", Source::StaticBroker),
            ("retention.ms", "5", Source::DynamicDefaultBroker),
            ("segment.ms", "43200000", Source::StaticBroker),
        ];
        assert_eq!(set, expected);
        let entries = describe_new_topic(&layers, &pairs("internal.segment.bytes=1000\n"));
        let internal = entries.iter().find(|entry| entry.name == "internal.segment.bytes");
        assert_eq!(internal.and_then(|entry| entry.value.as_deref()), Some("1000"));
    }
}
