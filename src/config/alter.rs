//! What AlterConfigs and IncrementalAlterConfigs may change (`ConfigAdminManager` on the broker,
//! `ConfigurationControlManager` on the controller).

use base::{SortedMap, SortedSet};

use crate::broker::BrokerConfig;
use crate::key::{self, Default, Key, Type};
use crate::layers::{self, Layers};
use crate::listener::Listener;
use crate::properties::Pairs;
use crate::sasl_keys::SASL_KEYS;
use crate::settings;
use crate::topic;
use crate::value;

/// What is done to a key (`AlterConfigOp.OpType`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// It gets the value.
    Set,
    /// It gets its default again.
    Delete,
    /// The value's elements are added to its list.
    Append,
    /// The value's elements are taken from its list.
    Subtract,
}

impl Operation {
    /// The operation of a number in a request.
    pub fn from_protocol_number(number: i8) -> Option<Self> {
        match number {
            0 => Some(Self::Set),
            1 => Some(Self::Delete),
            2 => Some(Self::Append),
            3 => Some(Self::Subtract),
            _ => None,
        }
    }
}

/// One change of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change<'a> {
    /// The key.
    pub name: &'a str,
    /// What is done.
    pub operation: Operation,
    /// The value; nothing is needed for [`Operation::Delete`] only.
    pub value: Option<&'a str>,
}

/// What the metadata get: a key with its new value, or with none where it is to be removed.
pub type Altered = Vec<(String, Option<String>)>;

/// A change that is refused: the error of the protocol and its message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AlterError {
    /// INVALID_CONFIG (40).
    #[error("{0}")]
    InvalidConfig(String),
    /// INVALID_REQUEST (42).
    #[error("{0}")]
    InvalidRequest(String),
}

/// Whether a topic can be created with `overrides`. The error is INVALID_CONFIG with this message.
pub fn check_new_topic(config: &BrokerConfig, overrides: &Pairs) -> Result<(), AlterError> {
    check_topic(config, &Pairs::new(), overrides)
}

/// The overrides that a topic has after the changes of IncrementalAlterConfigs, not checked yet.
pub fn apply_to_topic(old: &Pairs, changes: &[Change<'_>]) -> Result<Pairs, AlterError> {
    apply(old, changes, |name| key::TOPIC.get(name))
}

/// Gives a topic that has the overrides `old` those of `new` only. What stays as it was is left
/// out of the answer.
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
    topic::check(config.topic_defaults(), old, new, remote).map_err(AlterError::InvalidConfig)
}

/// Whose configuration is altered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Of this broker.
    ThisBroker,
    /// Of all brokers: the resource with the empty name.
    AllBrokers,
}

/// Applies the changes of IncrementalAlterConfigs to this broker or to all, which had `old` altered
/// before. Values that stay as they were are part of the answer: writing them again makes brokers
/// read files anew (KAFKA-14136).
///
/// Only the broker that is asked knows its file, and whether a value goes with the rest. Who has no
/// `layers` looks at each value alone.
pub fn alter_broker(
    layers: Option<&Layers>,
    scope: Scope,
    old: &Pairs,
    changes: &[Change<'_>],
) -> Result<Altered, AlterError> {
    for change in changes {
        let verb = match change.operation {
            Operation::Set | Operation::Delete => continue,
            Operation::Append => "append",
            Operation::Subtract => "subtract",
        };
        let name = change.name;
        let refuse = match key::BROKER.get(name) {
            None => format!("'{name}' is not a broker config"),
            Some(key) if key.kind != Type::List => {
                format!("cannot {verb}: {name} is not a list")
            }
            Some(_) => continue,
        };
        return Err(AlterError::InvalidConfig(refuse));
    }
    let new = apply(old, changes, |name| key::BROKER.get(name))?;
    check_broker(layers, scope, &new).map_err(AlterError::InvalidRequest)?;
    let value_of = |change: &Change<'_>| (change.name.to_owned(), new.get(change.name).cloned());
    Ok(changes.iter().map(value_of).collect())
}

/// Applies AlterConfigs to this broker or to all: what is in `old` and not in `new` is removed.
/// `layers` are those of [`alter_broker`].
pub fn replace_broker(
    layers: Option<&Layers>,
    scope: Scope,
    old: &Pairs,
    new: &Pairs,
) -> Result<Altered, AlterError> {
    check_broker(layers, scope, new).map_err(AlterError::InvalidRequest)?;
    let removed = old.keys().filter(|name| !new.contains_key(*name));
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

/// `String.split(",")`: empty elements at the end go, unless there is nothing else.
fn java_split(text: &str) -> impl Iterator<Item = &str> {
    let without_end = text.trim_end_matches(',');
    let nothing = without_end.is_empty() && !text.is_empty();
    without_end.split(',').filter(move |_| !nothing)
}

/// What is set anew or removed.
pub(crate) fn difference(old: &Pairs, new: &Pairs) -> Altered {
    let changed = new.iter().filter(|(name, value)| old.get(*name) != Some(value));
    let removed = old.keys().filter(|name| !new.contains_key(*name));
    let set = changed.map(|(name, value)| (name.clone(), Some(value.clone())));
    set.chain(removed.map(|name| (name.clone(), None))).collect()
}

fn check_broker(layers: Option<&Layers>, scope: Scope, new: &Pairs) -> Result<(), String> {
    match layers {
        Some(layers) => {
            let config = with_altered(layers, scope, new)?;
            check_transition(layers.current(), &config)?;
            check_sasl_unchanged(layers, &config)
        }
        None => check_values(scope, new),
    }
}

/// Whether each value can be altered in a scope, and is valid.
fn check_values(scope: Scope, new: &Pairs) -> Result<(), String> {
    refuse(new, layers::is_static, "changing these configs requires a restart")?;
    refuse(
        new,
        layers::needs_listener,
        "these configs need a listener.name.NAME. prefix to change at runtime",
    )?;
    for (name, text) in new {
        layers::check_value(name, text)?;
    }
    if scope == Scope::ThisBroker {
        return Ok(());
    }
    refuse(
        new,
        layers::is_per_broker,
        "these configs are per broker and have no cluster-wide default",
    )
}

/// What the broker would have if `new` were all that is altered in a scope
/// (`DynamicBrokerConfig.validate`).
pub(crate) fn with_altered(
    layers: &Layers,
    scope: Scope,
    new: &Pairs,
) -> Result<BrokerConfig, String> {
    check_values(scope, new)?;
    let merged = match scope {
        Scope::ThisBroker => layers.merged(layers.cluster(), new),
        Scope::AllBrokers => layers.merged(new, layers.broker()),
    };
    BrokerConfig::validated(merged).map_err(|error| error.0)
}

fn refuse(pairs: &Pairs, is_refused: fn(&str) -> bool, why: &str) -> Result<(), String> {
    let refused: Vec<&str> =
        pairs.keys().map(String::as_str).filter(|name| is_refused(name)).collect();
    match refused[..] {
        [] => Ok(()),
        _ => Err(format!("{why}: [{}]", refused.join(", "))),
    }
}

/// What may not change so far in one step on a running broker.
fn check_transition(old: &BrokerConfig, new: &BrokerConfig) -> Result<(), String> {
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
        let was = old.settings().integer(name);
        let becomes = new.settings().integer(name);
        if !(was / 2..=was * 2).contains(&becomes) {
            return Err(format!(
                "{name} can at most double or halve in one step, not go from {was} to {becomes}"
            ));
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
            return Err(format!("listeners cannot drop {name} at runtime: it is advertised"));
        }
    }
    for listener in &new.listeners {
        let before = old.listeners.iter().find(|one| one.name == listener.name);
        if before.is_some_and(|before| before.protocol != listener.protocol) {
            return Err(format!(
                "listener {} cannot change its security protocol at runtime",
                listener.name
            ));
        }
    }
    Ok(())
}

/// An open listener keeps its SASL settings. Accepting a change would leave a removed user able to
/// log in. A stored override may be deleted, because the properties file's value is in effect.
fn check_sasl_unchanged(layers: &Layers, new: &BrokerConfig) -> Result<(), String> {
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
            ));
        }
    }
    Ok(())
}

/// A reporter is a Java class: there is none beside Kafka's own.
fn check_reporters(old: &BrokerConfig, new: &BrokerConfig) -> Result<(), String> {
    const REPORTERS: &str = "metric.reporters";
    const KNOWN: &str = "org.apache.kafka.common.metrics.JmxReporter";
    let of = |config: &BrokerConfig| config.settings().list(REPORTERS).map(<[String]>::to_vec);
    let before = of(old).unwrap_or_default();
    let mut names = of(new).unwrap_or_default().into_iter();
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
        Layers::new(BrokerConfig::parse(file).expect("the file is right"))
    }

    fn pairs(of: &[(&str, &str)]) -> Pairs {
        of.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn what_a_replacement_leaves_out_is_removed() {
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
        let refused = replace_broker(Some(&layers), Scope::ThisBroker, &old, &new);
        let refused = refused.expect_err("there is no such class").to_string();
        assert_eq!(refused, "invalid metric.reporters 'a': Java plugins cannot be loaded");
    }

    /// A directory was emptied and left the file; the metadata still say that it is cordoned.
    #[test]
    fn what_is_cordoned_and_gone_harms_nothing() {
        let mut layers = layers();
        let here = layers.current().log_dirs[0].clone();
        for (altered, is_cordoned) in [
            (format!("/gone,{here}"), true),
            ("/gone".to_owned(), false),
            ("/a,*".to_owned(), true),
        ] {
            let own = pairs(&[("cordoned.log.dirs", &altered), ("num.io.threads", "9")]);
            let left_out = layers.alter(Pairs::new(), own);
            assert_eq!(left_out.len(), 1, "{left_out:?}");
            assert_eq!(layers.current().is_cordoned(&here), is_cordoned, "{altered}");
            assert_eq!(layers.current().settings().integer("num.io.threads"), 9);
        }
    }

    #[test]
    fn what_is_not_valid_in_the_metadata_is_left_out() {
        let mut layers = layers();
        let cluster = pairs(&[
            ("listeners", "PLAINTEXT://:1"),
            ("log.retention.ms", "x"),
            ("message.max.bytes", "77"),
            ("node.id", "5"),
        ]);
        let left_out = layers.alter(cluster, Pairs::new());
        assert_eq!(left_out.len(), 3, "{left_out:?}");
        assert_eq!(layers.current().simple.message_max_bytes, 77);
        assert_eq!(layers.cluster(), &pairs(&[("message.max.bytes", "77")]));
    }

    /// The file has changed since: what does not go with it any more takes nothing else with it.
    #[test]
    fn what_does_not_go_with_the_rest_is_left_out_alone() {
        let mut layers = layers();
        let cluster = pairs(&[("log.retention.ms", "-1"), ("log.cleaner.threads", "4")]);
        let own = pairs(&[
            ("log.cleaner.dedupe.buffer.size", "2097152"),
            ("log.flush.interval.ms", "-5"),
            ("message.max.bytes", "88"),
        ]);
        let left_out = layers.alter(cluster, own);
        assert_eq!(left_out.len(), 2, "{left_out:?}");
        assert!(left_out[0].starts_with("log.cleaner.dedupe.buffer.size=2097152 conflicts"));
        assert!(left_out[1].starts_with("log.flush.interval.ms=-5 conflicts"));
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
            let left_out = layers.alter(Pairs::new(), pairs(&[stored]));
            assert!(left_out.concat().contains("needs listener"), "{stored:?}: {left_out:?}");
            assert_eq!(crate::tls_listeners(layers.current()).len(), 2);
        }
    }

    #[test]
    fn a_dynamic_setting_of_a_mechanism_is_reported_as_ignored() {
        let (mut layers, key) = (layers(), "listener.name.plaintext.plain.sasl.jaas.config");
        layers.alter(Pairs::new(), pairs(&[(key, "x")]));
        assert!(layers.altered_in_vain().contains(key));
    }
}
