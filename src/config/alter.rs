//! Validates and applies AlterConfigs and IncrementalAlterConfigs (`ConfigAdminManager` on the
//! broker, `ConfigurationControlManager` on the controller).

use base::{SortedMap, SortedSet};

use crate::broker::BrokerConfig;
use crate::error::ConfigError;
use crate::key::{self, Default, Key, Type};
use crate::layers::{self, Layers};
use crate::listener::Listener;
use crate::policy;
use crate::properties::Pairs;
use crate::sasl_keys::SASL_KEYS;
use crate::settings;
use crate::topic;
use crate::value;

/// An operation of IncrementalAlterConfigs (`AlterConfigOp.OpType`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::FromRepr)]
#[repr(i8)]
pub enum Operation {
    /// Sets the value.
    Set = 0,
    /// Removes the override.
    Delete = 1,
    /// Adds elements to a list.
    Append = 2,
    /// Removes elements from a list.
    Subtract = 3,
}

impl Operation {
    /// Parses the request's `ConfigOperation` field.
    pub fn from_protocol_number(number: i8) -> Option<Self> {
        Self::from_repr(number)
    }
}

/// One change of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change<'a> {
    /// The key.
    pub name: &'a str,
    /// The operation.
    pub operation: Operation,
    /// The value. Only [`Operation::Delete`] needs none.
    pub value: Option<&'a str>,
}

/// The config records to write: each key with its new value, or `None` to delete it.
pub type Altered = Vec<(String, Option<String>)>;

/// A rejected change, by its Kafka error code.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AlterError {
    /// INVALID_CONFIG (40).
    #[error("{0}")]
    InvalidConfig(String),
    /// INVALID_REQUEST (42).
    #[error("{0}")]
    InvalidRequest(String),
}

impl AlterError {
    pub(crate) fn invalid_config(error: ConfigError) -> Self {
        Self::InvalidConfig(error.to_string())
    }

    pub(crate) fn invalid_request(error: ConfigError) -> Self {
        Self::InvalidRequest(error.to_string())
    }
}

/// Validates the overrides of a new topic.
pub fn check_new_topic(config: &BrokerConfig, overrides: &Pairs) -> Result<(), AlterError> {
    check_topic(config, &Pairs::new(), overrides)
}

/// A topic's overrides after `changes`, not yet validated.
pub fn apply_to_topic(old: &Pairs, changes: &[Change<'_>]) -> Result<Pairs, AlterError> {
    apply(old, changes, |name| key::TOPIC.get(name))
}

/// Validates a topic's `new` overrides, and returns their difference from `old`.
pub fn replace_topic(
    config: &BrokerConfig,
    old: &Pairs,
    new: &Pairs,
) -> Result<Altered, AlterError> {
    check_topic(config, old, new)?;
    Ok(difference(old, new))
}

fn check_topic(config: &BrokerConfig, old: &Pairs, new: &Pairs) -> Result<(), AlterError> {
    let remote = config.settings().boolean("remote.log.storage.system.enable");
    topic::check(config.topic_defaults(), old, new, remote).map_err(AlterError::invalid_config)
}

/// The scope of a dynamic broker config.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Per-broker.
    ThisBroker,
    /// The cluster-wide default, whose resource name is empty.
    AllBrokers,
}

/// Applies IncrementalAlterConfigs to the dynamic configs `old`. The result includes unchanged
/// values, because rewriting one makes brokers reload its file (KAFKA-14136).
///
/// Only the target broker knows its static config. Without `layers`, each value is validated alone.
pub fn alter_broker(
    layers: Option<&Layers>,
    scope: Scope,
    old: &Pairs,
    changes: &[Change<'_>],
) -> Result<Altered, AlterError> {
    let key_of = |name: &str| key::BROKER.get(name).or_else(|| key::CORELANE.get(name));
    for change in changes {
        let verb = match change.operation {
            Operation::Set | Operation::Delete => continue,
            Operation::Append => "append",
            Operation::Subtract => "subtract",
        };
        let name = change.name;
        let message = match key_of(name) {
            None => format!("'{name}' is not a broker config"),
            Some(key) if key.kind != Type::List => {
                format!("cannot {verb}: {name} is not a list")
            }
            Some(_) => continue,
        };
        return Err(AlterError::InvalidConfig(message));
    }
    let new = apply(old, changes, key_of)?;
    check_broker(layers, scope, &new).map_err(AlterError::invalid_request)?;
    policy::check_changed(old, &new).map_err(AlterError::invalid_request)?;
    let value_of = |change: &Change<'_>| (change.name.to_owned(), new.get(change.name).cloned());
    Ok(changes.iter().map(value_of).collect())
}

/// Applies AlterConfigs, which deletes the keys that `new` omits. See [`alter_broker`].
pub fn replace_broker(
    layers: Option<&Layers>,
    scope: Scope,
    old: &Pairs,
    new: &Pairs,
) -> Result<Altered, AlterError> {
    check_broker(layers, scope, new).map_err(AlterError::invalid_request)?;
    // A client that sets one cluster-wide config must not lift every protection by accident.
    let mut kept = old.clone();
    kept.retain(|name, _| matches!(scope, Scope::AllBrokers) && policy::is_key(name));
    kept.extend(new.clone());
    policy::check_changed(old, &kept).map_err(AlterError::invalid_request)?;
    let removed = old.keys().filter(|name| !kept.contains_key(*name));
    let set = new.iter().map(|(name, value)| (name.clone(), Some(value.clone())));
    Ok(set.chain(removed.map(|name| (name.clone(), None))).collect())
}

/// The overrides after the changes. A list that is not overridden starts from the key's default,
/// even where the broker has another.
pub(crate) fn apply(
    old: &Pairs,
    changes: &[Change<'_>],
    key_of: impl Fn(&str) -> Option<&'static Key>,
) -> Result<Pairs, AlterError> {
    let mut new = old.clone();
    for change in changes {
        let value = change.value.unwrap_or_default();
        let verb = match change.operation {
            Operation::Set => {
                new.insert(change.name.to_owned(), value.to_owned());
                continue;
            }
            Operation::Delete => {
                new.remove(change.name);
                continue;
            }
            Operation::Append => "append",
            Operation::Subtract => "subtract",
        };
        let key = key_of(change.name).filter(|key| key.kind == Type::List).ok_or_else(|| {
            AlterError::InvalidConfig(format!("cannot {verb}: {} is not a list", change.name))
        })?;
        let current = match (old.get(change.name), key.default) {
            (Some(current), _) => current.as_str(),
            (None, Default::Text(default)) => default,
            (None, _) => "",
        };
        let mut elements: Vec<&str> =
            current.split(',').filter(|element| !element.is_empty()).collect();
        if change.operation == Operation::Append {
            let mut present: SortedSet<&str> = elements.iter().copied().collect();
            elements.extend(java_split(value).filter(|element| present.insert(element)));
        } else {
            subtract(&mut elements, value);
        }
        new.insert(change.name.to_owned(), elements.join(","));
    }
    Ok(new)
}

/// Each entry of `list` removes the first remaining element that equals it.
fn subtract(elements: &mut Vec<&str>, list: &str) {
    let mut removals: SortedMap<&str, usize> = SortedMap::default();
    java_split(list).for_each(|entry| *removals.entry(entry).or_default() += 1);
    elements.retain(|element| match removals.get_mut(element) {
        Some(left @ 1..) => {
            *left -= 1;
            false
        }
        _ => true,
    });
}

/// Java's `String.split(",")`: drops trailing empty elements, unless the text is empty.
fn java_split(text: &str) -> impl Iterator<Item = &str> {
    let trimmed = text.trim_end_matches(',');
    let only_commas = trimmed.is_empty() && !text.is_empty();
    trimmed.split(',').filter(move |_| !only_commas)
}

pub(crate) fn difference(old: &Pairs, new: &Pairs) -> Altered {
    let changed = new.iter().filter(|(name, value)| old.get(*name) != Some(value));
    let removed = old.keys().filter(|name| !new.contains_key(*name));
    let set = changed.map(|(name, value)| (name.clone(), Some(value.clone())));
    set.chain(removed.map(|name| (name.clone(), None))).collect()
}

fn check_broker(layers: Option<&Layers>, scope: Scope, new: &Pairs) -> Result<(), ConfigError> {
    match layers {
        Some(layers) => {
            let config = with_altered(layers, scope, new)?;
            check_transition(layers.current(), &config)?;
            check_sasl_unchanged(layers, &config)
        }
        None => check_values(scope, new),
    }
}

/// Checks that each value is valid and can be updated in `scope`.
fn check_values(scope: Scope, new: &Pairs) -> Result<(), ConfigError> {
    reject_keys(new, layers::is_static, "changing these configs requires a restart")?;
    reject_keys(
        new,
        layers::needs_listener,
        "these configs need a listener.name.NAME. prefix to change at runtime",
    )?;
    for (name, text) in new {
        layers::check_value(name, text)?;
    }
    if scope == Scope::ThisBroker {
        return reject_keys(
            new,
            layers::is_cluster_only,
            "set these configs for the whole cluster",
        );
    }
    reject_keys(
        new,
        layers::is_per_broker,
        "these configs are per broker and have no cluster-wide default",
    )
}

/// The broker's config with `new` as the dynamic configs of `scope`
/// (`DynamicBrokerConfig.validate`).
pub(crate) fn with_altered(
    layers: &Layers,
    scope: Scope,
    new: &Pairs,
) -> Result<BrokerConfig, ConfigError> {
    check_values(scope, new)?;
    let merged = match scope {
        Scope::ThisBroker => layers.merged(layers.cluster(), new),
        Scope::AllBrokers => layers.merged(new, layers.broker()),
    };
    BrokerConfig::validated(merged)
}

fn reject_keys(
    pairs: &Pairs,
    is_rejected: fn(&str) -> bool,
    reason: &str,
) -> Result<(), ConfigError> {
    let rejected: Vec<&str> =
        pairs.keys().map(String::as_str).filter(|name| is_rejected(name)).collect();
    match rejected[..] {
        [] => Ok(()),
        _ => Err(format!("{reason}: [{}]", rejected.join(", ")).into()),
    }
}

/// Rejects updates that a running broker cannot apply in one step.
fn check_transition(old: &BrokerConfig, new: &BrokerConfig) -> Result<(), ConfigError> {
    /// Kafka lets these at most double or halve.
    const POOLS: [&str; 10] = [
        "num.io.threads",
        "num.network.threads",
        "num.replica.fetchers",
        "num.recovery.threads.per.data.dir",
        "background.threads",
        "remote.log.reader.threads",
        "remote.log.manager.copier.thread.pool.size",
        "remote.log.manager.expiration.thread.pool.size",
        "remote.log.manager.follower.thread.pool.size",
        "log.cleaner.threads",
    ];
    for name in POOLS {
        let from = old.settings().integer(name);
        let to = new.settings().integer(name);
        if !(from / 2..=from * 2).contains(&to) {
            return Err(format!(
                "{name} can at most double or halve in one step, not go from {from} to {to}"
            )
            .into());
        }
    }
    // The key's own rule allows 0, but Kafka rejects it as an update.
    let rate = "max.connection.creation.rate";
    if new.settings().integer(rate) == 0 && old.settings().integer(rate) != 0 {
        return Err(value::invalid(rate, 0, "the minimum is 1"));
    }
    check_reporters(old, new)?;
    for advertised in &old.advertised_listeners {
        let name = &advertised.name;
        if !new.listeners.iter().any(|listener| listener.name == *name) {
            return Err(format!("listeners cannot drop {name} at runtime: it is advertised").into());
        }
    }
    for listener in &new.listeners {
        let before = old.listeners.iter().find(|one| one.name == listener.name);
        if before.is_some_and(|before| before.protocol != listener.protocol) {
            return Err(format!(
                "listener {} cannot change its security protocol at runtime",
                listener.name
            )
            .into());
        }
    }
    Ok(())
}

/// An open listener keeps its SASL settings. Accepting a change would leave a removed user able to
/// log in. A stored override may be deleted, because the properties file's value is in effect.
fn check_sasl_unchanged(layers: &Layers, new: &BrokerConfig) -> Result<(), ConfigError> {
    let old = layers.current();
    let (before, after) = (old.settings().originals(), new.settings().originals());
    let stays_open = |it: &&Listener| new.listeners.iter().any(|kept| kept.name == it.name);
    for listener in old.listeners.iter().filter(|it| it.protocol.uses_sasl()).filter(stays_open) {
        let prefix = format!("listener.name.{}.", listener.name.to_lowercase());
        let applies = |key: &str| match key.strip_prefix(&prefix) {
            Some(base) => SASL_KEYS.contains(&base) || settings::mechanism_base(key).is_some(),
            None => SASL_KEYS.contains(&key),
        };
        let changes =
            |key: &str| ![before, layers.file()].iter().any(|it| it.get(key) == after.get(key));
        if let Some(key) = before.keys().chain(after.keys()).find(|it| applies(it) && changes(it)) {
            return Err(format!(
                "{key} cannot change while {} is in listeners; edit the properties file and \
                 restart the node, or remove the listener and add it again",
                listener.name
            )
            .into());
        }
    }
    Ok(())
}

/// Reporters are Java classes, so only Kafka's built-in one is accepted.
fn check_reporters(old: &BrokerConfig, new: &BrokerConfig) -> Result<(), ConfigError> {
    const REPORTERS: &str = "metric.reporters";
    const KNOWN: &str = "org.apache.kafka.common.metrics.JmxReporter";
    let values = |config: &BrokerConfig| config.settings().list(REPORTERS).map(<[String]>::to_vec);
    let before = values(old).unwrap_or_default();
    let mut names = values(new).unwrap_or_default().into_iter();
    match names.find(|name| name != KNOWN && !before.contains(name)) {
        Some(class) => Err(value::invalid(REPORTERS, class, value::NO_PLUGINS)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layers() -> Layers {
        let file = b"process.roles=broker,controller\nnode.id=1\n\
            listeners=PLAINTEXT://:9092,CONTROLLER://:9093\ncontroller.listener.names=CONTROLLER\n\
            controller.quorum.voters=1@localhost:9093\nlog.roll.ms=100000\n";
        Layers::new(BrokerConfig::parse(file).expect("a valid config"))
    }

    fn pairs(values: &[(&str, &str)]) -> Pairs {
        values.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn alter_configs_deletes_omitted_keys() {
        let old = pairs(&[("retention.ms", "5"), ("segment.ms", "6")]);
        let new = pairs(&[("retention.ms", "5"), ("flush.ms", "7")]);
        let altered = replace_topic(layers().current(), &old, &new);
        let flush = ("flush.ms".to_owned(), Some("7".to_owned()));
        assert_eq!(altered, Ok(vec![flush, ("segment.ms".to_owned(), None)]));
    }

    #[test]
    fn the_sasl_settings_of_an_open_listener_cannot_change() {
        const JAAS: &str = "listener.name.in.plain.sasl.jaas.config";
        let mut file = layers().file().clone();
        file.extend(pairs(&[
            ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093,IN://:9094"),
            (
                "listener.security.protocol.map",
                "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,IN:SASL_PLAINTEXT",
            ),
            (JAAS, "file"),
        ]));
        let mut layers = Layers::new(BrokerConfig::from_pairs(file).unwrap());
        let stored = pairs(&[(JAAS, "stored")]);
        assert!(layers.alter(Pairs::new(), stored.clone()).is_empty());
        for (key, value, is_accepted) in [
            (JAAS, "s3cret", false),
            ("listener.name.in.sasl.enabled.mechanisms", "PLAIN", false),
            ("sasl.enabled.mechanisms", "PLAIN", false),
            (JAAS, "stored", true),
            ("listener.name.other.plain.sasl.jaas.config", "s3cret", true),
            ("listener.name.in.max.connections", "5", true),
        ] {
            let new = pairs(&[(key, value)]);
            match replace_broker(Some(&layers), Scope::ThisBroker, &stored, &new) {
                Ok(_) => assert!(is_accepted, "{key}={value}"),
                Err(error) => {
                    let message = error.to_string();
                    assert!(!is_accepted && message.starts_with(key), "{message}");
                    assert!(!message.contains("s3cret"), "{message}");
                }
            }
        }
    }

    #[test]
    fn an_unknown_reporter_is_rejected() {
        let mut layers = layers();
        let [cluster, old] = ["9", "10"].map(|threads| pairs(&[("num.io.threads", threads)]));
        assert!(layers.alter(cluster, old.clone()).is_empty());
        let new = pairs(&[("metric.reporters", "a")]);
        let error = replace_broker(Some(&layers), Scope::ThisBroker, &old, &new);
        let error = error.unwrap_err().to_string();
        assert_eq!(error, "invalid metric.reporters 'a': Java plugins cannot be loaded");
    }

    /// A directory was removed from `log.dirs`, but the metadata still lists it as cordoned.
    #[test]
    fn a_removed_cordoned_directory_is_ignored() {
        let mut layers = layers();
        let dir = layers.current().log_dirs[0].clone();
        for (altered, is_cordoned) in
            [(format!("/gone,{dir}"), true), ("/gone".to_owned(), false), ("/a,*".to_owned(), true)]
        {
            let per_broker = pairs(&[("cordoned.log.dirs", &altered), ("num.io.threads", "9")]);
            let ignored = layers.alter(Pairs::new(), per_broker);
            assert_eq!(ignored.len(), 1, "{ignored:?}");
            assert_eq!(layers.current().is_cordoned(&dir), is_cordoned, "{altered}");
            assert_eq!(layers.current().settings().integer("num.io.threads"), 9);
        }
    }

    #[test]
    fn invalid_dynamic_configs_are_ignored() {
        let mut layers = layers();
        let cluster = pairs(&[
            ("listeners", "PLAINTEXT://:1"),
            ("log.retention.ms", "x"),
            ("message.max.bytes", "77"),
            ("node.id", "5"),
        ]);
        let ignored = layers.alter(cluster, Pairs::new());
        assert_eq!(ignored.len(), 3, "{ignored:?}");
        assert_eq!(layers.current().simple.message_max_bytes, 77);
        assert_eq!(layers.cluster(), &pairs(&[("message.max.bytes", "77")]));
    }

    /// The properties file has changed since the dynamic configs were accepted.
    #[test]
    fn only_conflicting_dynamic_configs_are_ignored() {
        let mut layers = layers();
        let cluster = pairs(&[("log.retention.ms", "-1"), ("log.cleaner.threads", "4")]);
        let per_broker = pairs(&[
            ("log.cleaner.dedupe.buffer.size", "2097152"),
            ("log.flush.interval.ms", "-5"),
            ("message.max.bytes", "88"),
        ]);
        let ignored = layers.alter(cluster, per_broker);
        assert_eq!(ignored.len(), 2, "{ignored:?}");
        assert!(ignored[0].starts_with("log.cleaner.dedupe.buffer.size=2097152 conflicts"));
        assert!(ignored[1].starts_with("log.flush.interval.ms=-5 conflicts"));
        let topic = layers.current().topic_config(&Pairs::new()).expect("defaults are valid");
        assert_eq!((topic.retention_ms, layers.current().simple.message_max_bytes), (-1, 88));
        assert_eq!(layers.current().settings().integer("log.cleaner.threads"), 4);
    }

    #[test]
    fn a_key_of_a_higher_layer_hides_its_synonyms() {
        let mut layers = layers();
        let roll_ms = |layers: &Layers| {
            let topic = layers.current().topic_config(&Pairs::new()).expect("defaults are valid");
            topic.segment_ms
        };
        assert_eq!(roll_ms(&layers), 100_000);
        layers.alter(pairs(&[("log.roll.ms", "200000")]), Pairs::new());
        assert_eq!(roll_ms(&layers), 200_000);
        layers.alter(Pairs::new(), pairs(&[("log.roll.ms", "300000")]));
        assert_eq!(roll_ms(&layers), 300_000);
    }

    #[test]
    fn texts_are_split_as_java_splits_them() {
        for (text, parts) in
            [("", vec![""]), (",", vec![]), ("a,,b,,", vec!["a", "", "b"]), ("a", vec!["a"])]
        {
            assert_eq!(java_split(text).collect::<Vec<_>>(), parts);
        }
    }

    #[test]
    fn stored_listeners_do_not_undo_tls_that_the_file_has_gained() {
        let file = b"process.roles=broker\nnode.id=1\ncontroller.quorum.voters=9@h:9\n\
            controller.listener.names=C\nlisteners=P://:1,S://:2\ninter.broker.listener.name=P\n\
            listener.security.protocol.map=P:PLAINTEXT,S:SSL,C:SSL\n";
        let mut layers = Layers::new(BrokerConfig::parse(file).unwrap());
        for stored in [
            ("listeners", "P://:1"),
            ("listener.security.protocol.map", "P:PLAINTEXT,S:PLAINTEXT,C:SSL"),
            ("listener.security.protocol.map", "P:PLAINTEXT,S:SSL,C:PLAINTEXT"),
        ] {
            let ignored = layers.alter(Pairs::new(), pairs(&[stored]));
            assert!(ignored.concat().contains("needs listener"), "{stored:?}: {ignored:?}");
            assert_eq!(crate::tls_listeners(layers.current()).len(), 2);
        }
    }

    #[test]
    fn a_dynamic_setting_of_a_mechanism_is_reported_as_ignored() {
        let (mut layers, key) = (layers(), "listener.name.plaintext.plain.sasl.jaas.config");
        layers.alter(Pairs::new(), pairs(&[(key, "x")]));
        assert!(layers.ignored_dynamic_keys().contains(key));
    }
}
