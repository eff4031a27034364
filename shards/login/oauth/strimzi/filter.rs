//! Evaluates `oauth.custom.claim.check`, a filter of the library Jayway JsonPath 2.9.
//!
//! A result is `None` where that library fails, or converts a value in a way that is not
//! reproduced. This rejects the token, also under a negation or beside a true alternative.

use std::cmp::Ordering;

use regex::Regex;
use serde_json::Value;

use super::path::{Path, java_trim};

pub(super) enum Filter {
    Any(Vec<Filter>),
    All(Vec<Filter>),
    Not(Box<Filter>),
    /// True also for a claim that is `null`, `false` or empty.
    Exists(Path),
    Compare(Operand, Operator, Operand),
    Matches(Path, Regex),
}

pub(super) enum Operand {
    Claim(Path),
    Literal(Value),
}

pub(super) type Operator = fn(&Value, &Value) -> Option<bool>;

impl Filter {
    pub(super) fn matches(&self, claims: &Value) -> Option<bool> {
        let first_other = |filters: &[Self], neutral| {
            let mut results = filters.iter().map(|filter| filter.matches(claims));
            results.find(|result| *result != neutral).unwrap_or(neutral)
        };
        match self {
            Self::Any(filters) => first_other(filters, Some(false)),
            Self::All(filters) => first_other(filters, Some(true)),
            Self::Not(filter) => Some(!filter.matches(claims)?),
            Self::Exists(path) => Some(path.find(claims).is_some()),
            Self::Compare(left, operator, right) => operator(left.of(claims), right.of(claims)),
            Self::Matches(path, pattern) => match path.find(claims).unwrap_or(&Value::Null) {
                list @ Value::Array(_) => any(list, |element| is_match(pattern, element)),
                value => is_match(pattern, value),
            },
        }
    }
}

impl Operand {
    /// A missing claim is `null`.
    fn of<'a>(&'a self, claims: &'a Value) -> &'a Value {
        match self {
            Self::Claim(path) => path.find(claims).unwrap_or(&Value::Null),
            Self::Literal(value) => value,
        }
    }
}

/// The operator with this lower-case name.
pub(super) fn operator(name: &str) -> Option<Operator> {
    Some(match name {
        "==" => equals,
        "!=" => |left, right| Some(!equals(left, right)?),
        "<" => |left, right| is_ordered(left, right, Ordering::is_lt),
        "<=" => |left, right| is_ordered(left, right, Ordering::is_le),
        ">" => |left, right| is_ordered(left, right, Ordering::is_gt),
        ">=" => |left, right| is_ordered(left, right, Ordering::is_ge),
        "in" => is_in,
        "nin" => |left, right| Some(!is_in(left, right)?),
        "contains" => contains,
        "anyof" => |left, right| has_element(left, right, true),
        "noneof" => |left, right| Some(!has_element(left, right, true)?),
        "subsetof" => |left, right| Some(!has_element(left, right, false)?),
        _ => return None,
    })
}

/// Between a string and a number, the right value is converted to the type of the left one.
fn equals(left: &Value, right: &Value) -> Option<bool> {
    match (left, right) {
        (Value::Number(left), Value::Number(right)) => Some(left.as_i64()? == right.as_i64()?),
        (Value::String(left), Value::Number(right)) => Some(*left == right.as_i64()?.to_string()),
        (Value::Number(left), Value::String(right)) if right.contains(char::is_numeric) => {
            Some(left.as_i64()? == right.parse::<i64>().ok()?)
        }
        (Value::Array(_) | Value::Object(_), Value::Array(_) | Value::Object(_)) => None,
        _ => Some(left == right),
    }
}

fn is_ordered(left: &Value, right: &Value, holds: fn(Ordering) -> bool) -> Option<bool> {
    Some(match (left, right) {
        (Value::Number(left), Value::Number(right)) => holds(left.as_i64()?.cmp(&right.as_i64()?)),
        (Value::String(left), Value::String(right)) => {
            holds(left.encode_utf16().cmp(right.encode_utf16()))
        }
        _ => false,
    })
}

fn is_in(value: &Value, list: &Value) -> Option<bool> {
    any(list, |element| equals(value, element))
}

fn contains(whole: &Value, part: &Value) -> Option<bool> {
    match (whole, part) {
        (Value::String(whole), Value::String(part)) => Some(whole.contains(part)),
        (Value::Array(_), _) => is_in(part, whole),
        _ => Some(false),
    }
}

/// Whether an element of `left` is inside `right`, or else outside it.
fn has_element(left: &Value, right: &Value, is_inside: bool) -> Option<bool> {
    elements(right)?;
    any(left, |element| Some(is_in(element, right)? == is_inside))
}

/// Java's character classes agree with ours only for printable ASCII.
fn is_match(pattern: &Regex, value: &Value) -> Option<bool> {
    let text = match value {
        Value::String(text) => text.clone(),
        Value::Number(number) => number.as_i64()?.to_string(),
        Value::Bool(flag) => flag.to_string(),
        _ => String::new(),
    };
    text.bytes().all(|it| matches!(it, b' '..=b'~')).then(|| pattern.is_match(&text))
}

/// One element that passes decides, even if the result for others is unknown.
fn any(list: &Value, test: impl Fn(&Value) -> Option<bool>) -> Option<bool> {
    // The library reads such an element as a path, as JSON or as a quoted string.
    let is_reinterpreted = |text: &str| {
        text.contains('\\') || java_trim(text).starts_with(['@', '$', '[', '{', '\'', '"'])
    };
    let mut result = Some(false);
    for element in elements(list)? {
        match test(element).filter(|_| !element.as_str().is_some_and(is_reinterpreted)) {
            Some(true) => return Some(true),
            Some(false) => {}
            None => result = None,
        }
    }
    result
}

/// The library fails on nested values, and on an invalid Unicode escape inside an element.
fn elements(list: &Value) -> Option<&Vec<Value>> {
    let fails = |it: &Value| {
        it.is_array() || it.is_object() || it.as_str().is_some_and(|text| text.contains("\\u"))
    };
    list.as_array().filter(|all| !all.iter().any(fails))
}
