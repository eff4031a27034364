//! The definitions of all config keys: Apache Kafka 4.4.0's and Corelane's own.

/// The type of a value (`ConfigDef.Type`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "SCREAMING_SNAKE_CASE")]
pub enum Type {
    /// `true` or `false`, in any case.
    Boolean = 1,
    /// A trimmed string.
    String = 2,
    /// 32 bits.
    Int = 3,
    /// 16 bits.
    Short = 4,
    /// 64 bits.
    Long = 5,
    /// A floating-point number.
    Double = 6,
    /// Comma-separated strings.
    List = 7,
    /// The name of a Java class.
    Class = 8,
    /// A sensitive string.
    Password = 9,
}

impl Type {
    /// The `ConfigType` in a DescribeConfigs response, where 0 means unknown.
    pub fn protocol_number(self) -> i8 {
        self as i8
    }

    /// The name in Kafka's tools.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// The default of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Default {
    /// The key must be set.
    Required,
    /// Null.
    Null,
    /// An unparsed value.
    Text(&'static str),
}

/// One end of a range, inclusive, with the text that a message shows.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Bound {
    /// The bound as Kafka prints it.
    pub text: &'static str,
    /// The numeric bound.
    pub value: f64,
}

/// A constraint on a value (`ConfigDef.Validator`).
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Rule {
    /// No constraint.
    Any,
    /// A non-null number within inclusive bounds.
    Range {
        /// The minimum.
        min: Option<Bound>,
        /// The maximum.
        max: Option<Bound>,
    },
    /// A list. Duplicates are removed before validation.
    List {
        /// Whether the list may be empty.
        may_be_empty: bool,
        /// Whether the list may be unset.
        may_be_null: bool,
        /// The valid elements. If there are none, any non-empty string is valid.
        values: &'static [&'static str],
    },
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// One of these words, in any case.
    OneOfAnyCase(&'static [&'static str]),
    /// A non-empty string.
    NonEmpty,
    /// Any value but null.
    NonNull,
    /// 1 to 9, or −1.
    GzipLevel,
    /// `*`, or a list of `partition:broker`.
    ThrottledReplicas,
    /// A list of `id@host:port`.
    QuorumVoters,
    /// A list of `host:port`.
    QuorumBootstrapServers,
    /// `earliest`, `latest` or `by_duration:` and an ISO-8601 duration.
    ShareAutoOffsetReset,
    /// A positive number or `auto`.
    CountOrAuto,
}

/// The update mode of a broker config (`DynamicBrokerConfig`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Update {
    /// Requires a restart.
    ReadOnly,
    /// Dynamic per broker.
    PerBroker,
    /// Dynamic per broker or as a cluster-wide default.
    ClusterWide,
}

/// The definition of a config (`ConfigDef.ConfigKey`).
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Key {
    /// The config name.
    pub name: &'static str,
    /// The value's type.
    pub kind: Type,
    /// The default.
    pub default: Default,
    /// The validator.
    pub rule: Rule,
    /// Whether DescribeConfigs omits the key unless it is set.
    pub internal: bool,
    /// The update mode. Only broker configs use it.
    pub update: Update,
    /// The broker keys to fall back to, by precedence, each with the factor that converts to this
    /// key's unit. A broker key lists its alternative names, including its own, with factor 1.
    pub synonyms: &'static [(&'static str, i64)],
}

/// The keys of one kind of resource.
#[derive(Debug)]
pub struct Table {
    pub(crate) keys: &'static [Key],
    /// Indexes into `keys`, sorted by name.
    pub(crate) by_name: &'static [u16],
}

impl Table {
    /// The keys in the order in which Kafka checks them.
    pub fn keys(&self) -> &'static [Key] {
        self.keys
    }

    /// Looks up a key.
    pub fn get(&self, name: &str) -> Option<&'static Key> {
        self.position(name).and_then(|index| self.keys.get(index))
    }

    /// The key's index in [`Table::keys`].
    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        let found = self
            .by_name
            .binary_search_by(|&index| self.keys[usize::from(index)].name.cmp(name))
            .ok()?;
        Some(usize::from(self.by_name[found]))
    }
}

include!(concat!(env!("OUT_DIR"), "/tables.rs"));

/// Whether topics inherit this broker config.
pub fn is_topic_default(name: &str) -> bool {
    TOPIC.keys().iter().any(|key| key.synonyms.iter().any(|one| one.0 == name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_found_by_its_name() {
        for table in [&BROKER, &BROKER_DYNAMIC, &CORELANE, &TOPIC, &GROUP, &CLIENT_METRICS] {
            for key in table.keys() {
                assert_eq!(table.get(key.name), Some(key));
            }
            assert_eq!(table.get("no.such.key"), None);
        }
        assert_eq!(BROKER.keys().len(), 379);
        assert_eq!(TOPIC.keys().len(), 38);
    }

    #[test]
    fn a_synonym_is_a_key_of_the_broker() {
        for table in [&BROKER, &TOPIC, &GROUP] {
            for (name, _) in table.keys().iter().flat_map(|key| key.synonyms) {
                assert!(BROKER.get(name).is_some(), "{name}");
            }
        }
    }
}
