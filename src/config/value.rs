//! Parses, validates and formats a single config value.

use std::fmt;

use base::{SortedSet, java_double};

use crate::error::ConfigError;
use crate::key::{Bound, Default, Key, Rule, Type};
use crate::offset_reset::OffsetReset;
use crate::quorum;
use crate::strimzi;

/// Why a class name is rejected.
pub(crate) const NO_PLUGINS: &str = "Java plugins cannot be loaded";

/// A value of a key.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// Unset, without a default.
    Null,
    /// Of [`Type::Boolean`].
    Boolean(bool),
    /// Of [`Type::Short`], [`Type::Int`] or [`Type::Long`].
    Integer(i64),
    /// Of [`Type::Double`].
    Double(f64),
    /// Of [`Type::String`], [`Type::Class`] or [`Type::Password`].
    Text(String),
    /// Of [`Type::List`].
    List(Vec<String>),
}

impl Value {
    /// The value in DescribeConfigs (`ConfigDef.convertToString`); `None` for [`Value::Null`].
    pub fn to_text(&self) -> Option<String> {
        match self {
            Value::Null => None,
            Value::Boolean(value) => Some(value.to_string()),
            Value::Integer(value) => Some(value.to_string()),
            Value::Double(value) => Some(java_double(*value)),
            Value::Text(value) => Some(value.clone()),
            Value::List(values) => Some(values.join(",")),
        }
    }

    /// Converts the value of the key `name`. A mismatch with the key table is a bug.
    pub(crate) fn typed<'a, T: FromValue<'a>>(&'a self, name: &str) -> T {
        T::from_value(self).unwrap_or_else(|| panic!("{name} has another type"))
    }
}

/// A type that the values of some keys have.
pub(crate) trait FromValue<'a>: Sized {
    /// `None` if the value has another type.
    fn from_value(value: &'a Value) -> Option<Self>;
}

macro_rules! from_value {
    ($($kind:ty: $pattern:pat => $result:expr,)+) => {
        $(impl<'a> FromValue<'a> for $kind {
            fn from_value(value: &'a Value) -> Option<Self> {
                if let $pattern = value { Some($result) } else { None }
            }
        })+
    };
}

from_value! {
    bool: Value::Boolean(value) => *value,
    i16: Value::Integer(value) => i16::try_from(*value).ok()?,
    i32: Value::Integer(value) => i32::try_from(*value).ok()?,
    i64: Value::Integer(value) => *value,
    f64: Value::Double(value) => *value,
    &'a str: Value::Text(text) => text,
    String: Value::Text(text) => text.clone(),
    &'a [String]: Value::List(items) => items,
    Vec<String>: Value::List(items) => items.clone(),
}

impl<'a, T: FromValue<'a>> FromValue<'a> for Option<T> {
    fn from_value(value: &'a Value) -> Option<Self> {
        if matches!(value, Value::Null) { Some(None) } else { T::from_value(value).map(Some) }
    }
}

impl fmt::Display for Value {
    /// For error messages, which put a list in brackets.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::List(values) => write!(formatter, "[{}]", values.join(", ")),
            other => formatter.write_str(other.to_text().as_deref().unwrap_or("null")),
        }
    }
}

/// Parses and validates a key's value, or its default if `text` is `None`.
pub(crate) fn read(key: &Key, text: Option<&str>) -> Result<Value, ConfigError> {
    let value = match (text, key.default) {
        (Some(text), _) => parse(key.name, key.kind, text)?,
        (None, Default::Text(default)) => parse(key.name, key.kind, default)?,
        (None, Default::Null) => Value::Null,
        (None, Default::Required) => return Err(ConfigError::Missing(key.name.to_owned())),
    };
    let value = match (key.rule, value) {
        (Rule::List { .. }, Value::List(values)) => Value::List(without_duplicates(values)),
        (_, value) => value,
    };
    check(key.name, key.rule, &value)?;
    Ok(value)
}

pub(crate) fn invalid(name: &str, value: impl fmt::Display, reason: &str) -> ConfigError {
    let (key, value, reason) = (name.to_owned(), value.to_string(), reason.to_owned());
    ConfigError::InvalidValue { key, value, reason }
}

/// Kafka's `ConfigDef.parseType`.
pub(crate) fn parse(name: &str, kind: Type, text: &str) -> Result<Value, ConfigError> {
    let trimmed = java_trim(text);
    let number = |range: std::ops::RangeInclusive<i64>| match trimmed.parse::<i64>() {
        Ok(number) if range.contains(&number) => Ok(Value::Integer(number)),
        _ => Err(invalid(name, text, &format!("expected an integer ({})", kind.name()))),
    };
    match kind {
        Type::Boolean if trimmed.eq_ignore_ascii_case("true") => Ok(Value::Boolean(true)),
        Type::Boolean if trimmed.eq_ignore_ascii_case("false") => Ok(Value::Boolean(false)),
        Type::Boolean => Err(invalid(name, text, "expected true or false")),
        Type::Short => number(i64::from(i16::MIN)..=i64::from(i16::MAX)),
        Type::Int => number(i64::from(i32::MIN)..=i64::from(i32::MAX)),
        Type::Long => number(i64::MIN..=i64::MAX),
        Type::Double => parse_java_double(trimmed)
            .map(Value::Double)
            .ok_or_else(|| invalid(name, text, "expected a number")),
        Type::String | Type::Password => Ok(Value::Text(trimmed.to_owned())),
        Type::Class if is_known_class(name, trimmed) => Ok(Value::Text(trimmed.to_owned())),
        Type::Class => Err(invalid(name, text, NO_PLUGINS)),
        Type::List if trimmed.is_empty() => Ok(Value::List(Vec::new())),
        Type::List => {
            let elements = trimmed.split(',').enumerate();
            let last = trimmed.matches(',').count();
            Ok(Value::List(
                elements.map(|(index, element)| trim_element(element, index, last)).collect(),
            ))
        }
    }
}

/// Rejects a class that would decide who a peer is. `base` is `name` without a listener prefix.
pub(crate) fn check_security_plugin(name: &str, base: &str, text: &str) -> Result<(), ConfigError> {
    let built_in = match base {
        "principal.builder.class" => {
            "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"
        }
        "security.providers" => "",
        _ => return Ok(()),
    };
    let class = java_trim(text);
    if class == built_in || strimzi::is_built_in(base, class) {
        Ok(())
    } else {
        Err(invalid(name, text, NO_PLUGINS))
    }
}

/// Kafka's own classes are accepted, so that their keys only cause a warning.
fn is_known_class(name: &str, class: &str) -> bool {
    class.starts_with("org.apache.kafka.") || strimzi::is_built_in(name, class)
}

/// Trims the white space next to commas. `java_trim` has trimmed both ends of the list.
fn trim_element(element: &str, index: usize, last: usize) -> String {
    let is_space = |c: char| matches!(c, ' ' | '\t' | '\n' | '\x0b' | '\x0c' | '\r');
    let mut element = element;
    if index > 0 {
        element = element.trim_start_matches(is_space);
    }
    if index < last {
        element = element.trim_end_matches(is_space);
    }
    element.to_owned()
}

/// Java's `String.trim`, which removes only control characters and spaces.
pub(crate) fn java_trim(text: &str) -> &str {
    text.trim_matches(|c: char| c <= ' ')
}

fn without_duplicates(mut values: Vec<String>) -> Vec<String> {
    if values.len() > 1 {
        let mut seen = SortedSet::new();
        values.retain(|value| seen.insert(value.clone()));
    }
    values
}

pub(crate) fn check(name: &str, rule: Rule, value: &Value) -> Result<(), ConfigError> {
    match rule {
        Rule::Any => Ok(()),
        Rule::Range { min, max } => check_range(name, min, max, value),
        Rule::List { may_be_empty, may_be_null, values } => {
            check_list(name, may_be_empty, may_be_null, values, value)
        }
        Rule::OneOf(words) => match value {
            Value::Text(text) if words.contains(&text.as_str()) => Ok(()),
            other => Err(not_one_of(name, other, words)),
        },
        Rule::OneOfAnyCase(words) => match value {
            Value::Text(text) if words.iter().any(|word| word.eq_ignore_ascii_case(text)) => Ok(()),
            other => {
                let words = words.join(", ");
                let reason = format!("expected one of {words}, in any case");
                Err(invalid(name, other, &reason))
            }
        },
        Rule::NonEmpty => match value {
            Value::Text(text) if text.is_empty() => Err(invalid(name, value, "cannot be empty")),
            _ => Ok(()),
        },
        Rule::NonNull => match value {
            Value::Null => Err(invalid(name, "null", "a value is required")),
            _ => Ok(()),
        },
        Rule::GzipLevel => match value {
            Value::Integer(-1 | 1..=9) => Ok(()),
            other => Err(invalid(name, other, "expected 1 to 9, or -1 for the default")),
        },
        Rule::ThrottledReplicas => check_throttled_replicas(name, value),
        Rule::QuorumVoters => Ok(quorum::parse_voters(list(value)).map(drop)?),
        Rule::QuorumBootstrapServers => Ok(quorum::parse_bootstrap_servers(list(value)).map(drop)?),
        Rule::ShareAutoOffsetReset => check_share_auto_offset_reset(name, value),
        Rule::CountOrAuto => match value {
            Value::Text(text) if text == "auto" => Ok(()),
            Value::Text(text) if text.parse::<u16>().is_ok_and(|count| count > 0) => Ok(()),
            other => Err(invalid(name, other, "expected a positive number or auto")),
        },
    }
}

fn list(value: &Value) -> &[String] {
    match value {
        Value::List(values) => values,
        _ => &[],
    }
}

fn not_one_of(name: &str, value: impl fmt::Display, words: &[&str]) -> ConfigError {
    invalid(name, value, &format!("expected one of {}", words.join(", ")))
}

fn check_range(
    name: &str,
    min: Option<Bound>,
    max: Option<Bound>,
    value: &Value,
) -> Result<(), ConfigError> {
    let number = match value {
        // Kafka also compares integers as doubles.
        Value::Integer(number) => *number as f64,
        Value::Double(number) => *number,
        other => return Err(invalid(name, other, "a value is required")),
    };
    if let Some(min) = min.filter(|min| number < min.value) {
        return Err(invalid(name, value, &format!("the minimum is {}", min.text)));
    }
    if let Some(max) = max.filter(|max| number > max.value) {
        return Err(invalid(name, value, &format!("the maximum is {}", max.text)));
    }
    Ok(())
}

fn check_list(
    name: &str,
    may_be_empty: bool,
    may_be_null: bool,
    words: &[&str],
    value: &Value,
) -> Result<(), ConfigError> {
    let Value::List(values) = value else {
        return match may_be_null {
            true => Ok(()),
            false => Err(ConfigError::Missing(name.to_owned())),
        };
    };
    if values.is_empty() && !may_be_empty {
        return Err(ConfigError::Constraint(match words {
            [] => format!("{name} needs an entry"),
            words => format!("{name} needs one or more of {}", words.join(", ")),
        }));
    }
    for one in values {
        if one.is_empty() {
            return Err(format!("{name} has an empty entry").into());
        }
        if !words.is_empty() && !words.contains(&one.as_str()) {
            return Err(not_one_of(name, one, words));
        }
    }
    Ok(())
}

fn check_throttled_replicas(name: &str, value: &Value) -> Result<(), ConfigError> {
    let digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let is_replica = |one: &str| {
        one.split_once(':').is_some_and(|(partition, broker)| digits(partition) && digits(broker))
    };
    // Scripts leave a trailing comma, and Kafka skips empty entries.
    let mut entries = list(value).iter().map(String::as_str).filter(|one| !one.is_empty());
    if entries.clone().eq(["*"]) || entries.all(is_replica) {
        return Ok(());
    }
    Err(invalid(name, value, "expected * or a list of PARTITION:BROKER"))
}

fn check_share_auto_offset_reset(name: &str, value: &Value) -> Result<(), ConfigError> {
    let Value::Text(text) = value else { return Ok(()) };
    if OffsetReset::parse(text).is_some() {
        return Ok(());
    }
    Err(invalid(name, text, "expected earliest, latest, or by_duration: and an ISO 8601 duration"))
}

/// `Double.parseDouble`, without hexadecimal numbers.
fn parse_java_double(text: &str) -> Option<f64> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    if matches!(unsigned, "NaN" | "Infinity") {
        return text.parse().ok();
    }
    let number = text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text);
    let plain =
        |byte: u8| byte.is_ascii_digit() || matches!(byte, b'+' | b'-' | b'.' | b'e' | b'E');
    if !number.bytes().all(plain) {
        return None;
    }
    number.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_print_as_java_prints_them() {
        for (text, printed) in [
            ("0.5", "0.5"),
            (".25", "0.25"),
            ("1", "1.0"),
            ("-0", "-0.0"),
            ("1e7", "1.0E7"),
            ("9999999", "9999999.0"),
            ("0.001", "0.001"),
            ("0.0001", "1.0E-4"),
            ("1.7976931348623157e308", "1.7976931348623157E308"),
            ("2147483647", "2.147483647E9"),
            ("5f", "5.0"),
            ("Infinity", "Infinity"),
        ] {
            assert_eq!(parse_java_double(text).map(java_double).as_deref(), Some(printed));
        }
        for text in ["", "f", "inf", "nan", "1_0", "0x", "1e", "."] {
            assert_eq!(parse_java_double(text), None, "{text}");
        }
    }
}
