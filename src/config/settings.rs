//! The parsed value of every broker key, before the validation across keys.

use crate::error::ConfigError;
use crate::key::{self, Default, Key, Type};
use crate::properties::Pairs;
use crate::value::{self, Value};

/// Every key of a broker with its value.
#[derive(Clone, derive_more::Debug)]
// Omits the values, which may be passwords.
#[debug("Settings {{ keys: {:?}, .. }}", self.originals.keys())]
pub struct Settings {
    originals: Pairs,
    /// In the order of [`key::BROKER`].
    values: Vec<Value>,
    /// In the order of [`key::CORELANE`].
    corelane: Vec<Value>,
}

impl Settings {
    /// Checks the value of every key. The error names the first invalid one.
    pub fn read(pairs: Pairs) -> Result<Settings, ConfigError> {
        // The copy under its other name would be blamed for an invalid id.
        if let (Some(key), Some(text)) = (key::BROKER.get("node.id"), pairs.get("node.id")) {
            value::parse(key.name, key.kind, text)?;
        }
        let originals = with_both_ids(pairs);
        let read =
            |key: &'static Key| value::read(key, originals.get(key.name).map(String::as_str));
        let values = key::BROKER.keys().iter().map(read).collect::<Result<_, _>>()?;
        let corelane = key::CORELANE.keys().iter().map(read).collect::<Result<_, _>>()?;
        Ok(Settings { originals, values, corelane })
    }

    /// The raw properties.
    pub fn originals(&self) -> &Pairs {
        &self.originals
    }

    /// The value of a key of [`key::BROKER`] or [`key::CORELANE`].
    pub fn get(&self, name: &str) -> Option<&Value> {
        match key::BROKER.position(name) {
            Some(index) => self.values.get(index),
            None => key::CORELANE.position(name).and_then(|index| self.corelane.get(index)),
        }
    }

    /// The value of a key that is known to exist.
    pub(crate) fn value(&self, name: &str) -> &Value {
        self.get(name).unwrap_or_else(|| panic!("{name} is not a broker config"))
    }

    pub(crate) fn integer(&self, name: &str) -> i64 {
        self.value(name).typed(name)
    }

    pub(crate) fn boolean(&self, name: &str) -> bool {
        self.value(name).typed(name)
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.value(name).typed(name)
    }

    /// `None` if the key is unset.
    pub(crate) fn list(&self, name: &str) -> Option<&[String]> {
        self.value(name).typed(name)
    }

    /// The first of `key`'s synonyms that has a value, in `key`'s unit.
    pub(crate) fn by_synonyms(&self, key: &Key) -> Option<Value> {
        key.synonyms.iter().find_map(|&(name, factor)| match self.value(name) {
            Value::Null => None,
            Value::Integer(value) => Some(Value::Integer(value.saturating_mul(factor))),
            other => Some(other.clone()),
        })
    }
}

/// `broker.id` is an alias of `node.id`, so either sets both.
pub(crate) fn with_both_ids(mut pairs: Pairs) -> Pairs {
    for (one, other) in [("node.id", "broker.id"), ("broker.id", "node.id")] {
        if let (Some(id), None) = (pairs.get(one), pairs.get(other)) {
            pairs.insert(other.to_owned(), id.clone());
        }
    }
    pairs
}

pub(crate) fn default_text(name: &str) -> Option<&'static str> {
    match key::BROKER.get(name)?.default {
        Default::Text(text) => Some(text),
        Default::Null | Default::Required => None,
    }
}

/// A broker key and its synonyms by precedence (`DynamicBrokerConfig.brokerConfigSynonyms`). With
/// `match_listener`, a listener-prefixed key falls back to the unprefixed one.
pub(crate) fn synonyms(name: &str, match_listener: bool) -> Vec<&str> {
    /// The keys with the prefix `listener.name.NAME.MECHANISM.`.
    const MECHANISM_KEYS: [&str; 5] = [
        "sasl.jaas.config",
        "sasl.login.callback.handler.class",
        "sasl.login.class",
        "sasl.server.callback.handler.class",
        "connections.max.reauth.ms",
    ];
    if let Some(key) = key::BROKER.get(name).filter(|key| !key.synonyms.is_empty()) {
        return key.synonyms.iter().map(|&(name, _)| name).collect();
    }
    match listener_base(name).filter(|_| match_listener) {
        Some(base) => {
            let mechanism_key = MECHANISM_KEYS.into_iter().find(|key| base.ends_with(key));
            vec![name, mechanism_key.unwrap_or(base)]
        }
        None => vec![name],
    }
}

/// The key without its `listener.name.NAME.` prefix, if it has one.
pub(crate) fn listener_base(name: &str) -> Option<&str> {
    let (_, base) = name.strip_prefix("listener.name.")?.split_once('.')?;
    Some(base)
}

/// The SASL key in `listener.name.LISTENER.MECHANISM.KEY`.
pub(crate) fn mechanism_base(name: &str) -> Option<&str> {
    let (_, key) = listener_base(name)?.split_once('.')?;
    crate::sasl_keys::SASL_KEYS.contains(&key).then_some(key)
}

/// A broker's key without its listener and mechanism prefixes.
pub fn unprefixed(name: &str) -> &str {
    mechanism_base(name).or_else(|| listener_base(name)).unwrap_or(name)
}

/// The type of a broker key, including listener-prefixed and dynamic-only ones.
pub(crate) fn type_of(name: &str) -> Option<Type> {
    if crate::policy::is_key(name) {
        return Some(Type::String);
    }
    let exact = |name: &str| {
        let tables = [&key::BROKER, &key::BROKER_DYNAMIC, &key::CORELANE];
        tables.into_iter().find_map(|table| table.get(name)).map(|key| key.kind)
    };
    exact(name).or_else(|| synonyms(name, true).into_iter().find_map(exact))
}
