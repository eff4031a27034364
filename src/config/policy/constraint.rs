//! A clause that bounds a topic's partitions, its replicas or one of its configs.

use crate::key::{self, Key, Rule, Type};
use crate::value::{self, Value};

/// What is known of a topic. The bounds on anything else are not checked.
#[derive(Clone, Copy, Default, derive_more::Debug)]
#[debug("TopicState")]
pub struct TopicState<'a> {
    /// The number of partitions.
    pub partitions: Option<usize>,
    /// The number of a partition's replicas.
    pub replicas: Option<usize>,
    /// Looks up the effective value of a config, whether it is set or inherited.
    pub configs: Option<Lookup<'a>>,
}

type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

#[derive(Clone, Debug, derive_more::Display)]
#[display("{text}")]
pub(super) struct Constraint {
    text: String,
    property: Property,
    allowed: Allowed,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Property {
    Partitions,
    Replicas,
    Config(&'static Key),
}

#[derive(Clone, Debug)]
enum Allowed {
    /// Both ends are inclusive, and can be infinite.
    Range(f64, f64),
    /// A list must have only these entries, and at least one.
    OneOf(Vec<String>),
}

impl Constraint {
    /// `left` is the text before `=`, so it can end with `>` or `<`.
    pub(super) fn parse(left: &str, values: &[&str]) -> Result<Self, String> {
        let name = left.strip_suffix(['>', '<']).unwrap_or(left);
        let (name, operator) = (name.trim_end(), &left[name.len()..]);
        let property = Property::named(name)?;
        let parsed = values.iter().map(|it| property.parse(it)).collect::<Result<Vec<_>, _>>()?;
        let number = if let [only] = &parsed[..] { property.number(only) } else { None };
        let allowed = match (operator, number) {
            (">", Some(min)) => Allowed::Range(min, f64::INFINITY),
            ("<", Some(max)) => Allowed::Range(f64::NEG_INFINITY, max),
            (_, Some(exact)) => Allowed::Range(exact, exact),
            ("", None) if !property.is_numeric() => {
                Allowed::OneOf(parsed.iter().filter_map(Value::to_text).collect())
            }
            _ if property.is_numeric() => return Err(format!("{name} takes one number")),
            _ => return Err(format!("{name} is not a number, so list its values after =")),
        };
        Ok(Self { text: format!("{name}{operator}={}", values.join(",")), property, allowed })
    }

    /// Brokers cap the minimum ISR at the number of replicas, so fewer replicas would undo it.
    pub(super) fn implied(&self) -> Option<Self> {
        let (Property::Config(key), Allowed::Range(min, _)) = (self.property, &self.allowed) else {
            return None;
        };
        (key.name == "min.insync.replicas" && *min > 1.0).then(|| Self {
            text: format!("replicas>={min} for {self}"),
            property: Property::Replicas,
            allowed: Allowed::Range(*min, f64::INFINITY),
        })
    }

    /// The values that delete no record. A topic that must not be trimmed can only approach them.
    pub(super) fn against_trimming() -> impl Iterator<Item = Self> {
        let unlimited = Allowed::Range(f64::INFINITY, f64::INFINITY);
        let only = |word: &str| Allowed::OneOf(vec![word.to_owned()]);
        let safest = [
            ("cleanup.policy", only("")),
            ("retention.ms", unlimited.clone()),
            ("retention.bytes", unlimited.clone()),
            ("min.compaction.lag.ms", unlimited.clone()),
            ("delete.retention.ms", unlimited),
            ("remote.storage.enable", only("true")),
        ];
        safest.into_iter().map(|(name, allowed)| {
            let property = Property::named(name).expect("it is a topic config");
            Self { text: name.to_owned(), property, allowed }
        })
    }

    /// Lets this guard against trimming allow what a clause of the same policy asks for.
    pub(super) fn relax(&mut self, clause: &Self) {
        match (&mut self.allowed, &clause.allowed) {
            _ if self.property != clause.property => {}
            (Allowed::Range(min, _), Allowed::Range(own @ 0.0.., _)) => *min = min.min(*own),
            (Allowed::OneOf(words), Allowed::OneOf(own)) => words.extend(own.iter().cloned()),
            _ => {}
        }
    }

    /// Like [`Self::offending_value`] for a guard against trimming. A new topic has no records to
    /// lose. A limit counts as infinite while the topic lacks the cleanup policy that applies it.
    pub(super) fn trimming_value(
        &self,
        old: TopicState<'_>,
        new: TopicState<'_>,
    ) -> Option<String> {
        let lookups = [old.configs?, new.configs?].map(|lookup| {
            move |key: &str| match (cleanup_policy_of(key), lookup("cleanup.policy")) {
                (Some(needed), Some(set)) if !set.contains(needed) => Some("-1".to_owned()),
                _ => lookup(key),
            }
        });
        let [old, new] =
            lookups.each_ref().map(|it| TopicState { configs: Some(it), ..TopicState::default() });
        self.offending_value(old, new)
    }

    pub(super) fn contradicts(&self, other: &Self) -> bool {
        self.property == other.property
            && match (&self.allowed, &other.allowed) {
                (Allowed::Range(min, _), Allowed::Range(_, max)) => min > max,
                (Allowed::OneOf(own), Allowed::OneOf(all)) => {
                    !own.iter().any(|it| all.contains(it))
                }
                _ => false,
            }
    }

    /// The new value, if it is not allowed and is worse than the old one.
    pub(super) fn offending_value(
        &self,
        old: TopicState<'_>,
        new: TopicState<'_>,
    ) -> Option<String> {
        let (new, old) = (self.property.of(new)?, self.property.of(old));
        let (text, old_text) = (new.to_text()?, old.as_ref().and_then(Value::to_text));
        let number = self.property.number(&new);
        let is_allowed = match &self.allowed {
            Allowed::Range(min, max) => {
                let old = old.and_then(|it| self.property.number(&it));
                let range = old.map_or(*min..=*max, |old| min.min(old)..=max.max(old));
                number.is_some_and(|it| range.contains(&it))
            }
            Allowed::OneOf(words) => text.split(',').all(|entry| {
                let kept = old_text.iter().flat_map(|it| it.split(','));
                words.iter().map(String::as_str).chain(kept).any(|it| it == entry)
            }),
        };
        if is_allowed || old_text.as_ref() == Some(&text) {
            None
        } else if number == Some(f64::INFINITY) {
            Some("no limit".to_owned())
        } else {
            Some(if text.is_empty() { "none".to_owned() } else { format!("{text:.64}") })
        }
    }
}

impl Property {
    fn named(name: &str) -> Result<Self, String> {
        match (name, key::TOPIC.get(name)) {
            ("partitions", _) => Ok(Self::Partitions),
            ("replicas", _) => Ok(Self::Replicas),
            (_, Some(key)) if key.rule == Rule::ThrottledReplicas => {
                Err(format!("{name} cannot be bounded, because reassignments set it"))
            }
            (_, Some(key)) => Ok(Self::Config(key)),
            (_, None) => Err(format!(
                "'{name}' is not topics, except, deny, replicas, partitions or a topic config"
            )),
        }
    }

    fn is_numeric(self) -> bool {
        let Self::Config(key) = self else { return true };
        matches!(key.kind, Type::Short | Type::Int | Type::Long | Type::Double)
    }

    /// A value in a clause.
    fn parse(self, text: &str) -> Result<Value, String> {
        let Self::Config(key) = self else {
            let count = text.parse().ok().filter(|count| *count > 0).map(Value::Integer);
            return count.ok_or_else(|| format!("'{text}' is not a positive number"));
        };
        let value = value::read(key, Some(text)).map_err(|error| error.to_string())?;
        match referenced_key(key, &value) {
            Some(other) => Err(format!("{text} stands for {}, so bound that", other.name)),
            None if text.is_empty() => Err(format!("{} lacks a value", key.name)),
            None => Ok(value),
        }
    }

    fn of(self, topic: TopicState<'_>) -> Option<Value> {
        let count = |count: usize| i64::try_from(count).ok().map(Value::Integer);
        let key = match self {
            Self::Partitions => return count(topic.partitions?),
            Self::Replicas => return count(topic.replicas?),
            Self::Config(key) => key,
        };
        let lookup = topic.configs?;
        let overriding = (key.name == "segment.bytes").then_some("internal.segment.bytes");
        let text = overriding.and_then(lookup).or_else(|| lookup(key.name))?;
        let value = value::parse(key.name, key.kind, &text).ok()?;
        referenced_key(key, &value).map_or(Some(value), |other| Self::Config(other).of(topic))
    }

    /// A negative retention or lag means that there is no limit.
    fn number(self, value: &Value) -> Option<f64> {
        let is_limit = |key: &Key| key.name.contains("retention.") || key.name.contains(".lag.");
        match (self, value) {
            (Self::Config(key), Value::Integer(..0)) if is_limit(key) => Some(f64::INFINITY),
            (_, Value::Integer(number)) => Some(*number as f64),
            (_, Value::Double(number)) if !number.is_nan() => Some(*number),
            _ => None,
        }
    }
}

/// The cleanup policy without which a limit deletes nothing.
fn cleanup_policy_of(key: &str) -> Option<&'static str> {
    match key {
        "retention.ms" | "retention.bytes" => Some("delete"),
        "min.compaction.lag.ms" | "delete.retention.ms" => Some("compact"),
        _ => None,
    }
}

/// The config whose value applies in place of this special one.
fn referenced_key(key: &Key, value: &Value) -> Option<&'static Key> {
    key::TOPIC.get(match (key.name, value) {
        ("local.retention.ms", Value::Integer(-2)) => "retention.ms",
        ("local.retention.bytes", Value::Integer(-2)) => "retention.bytes",
        ("remote.copy.lag.ms", Value::Integer(-1)) => "local.retention.ms",
        ("remote.copy.lag.bytes", Value::Integer(-1)) => "local.retention.bytes",
        _ => return None,
    })
}
