//! The JSONPath expressions that select one value.

use serde_json::Value;

pub(super) struct Path(Vec<Step>);

enum Step {
    Member(String),
    Index(usize),
}

impl Path {
    /// Parses the value of the option `key`. The leading `$.` is optional.
    pub(super) fn parse(key: &str, text: &str) -> Result<Self, String> {
        let text = java_trim(text);
        let steps = text.strip_prefix('$').map_or_else(|| format!(".{text}"), Into::into);
        match Self::split(&steps) {
            Some((path, "")) => Ok(path),
            _ => Err(format!("{key}: only names and indexes are supported, as in ['a'].b[0]")),
        }
    }

    /// The steps at the start of `text`, of which there must be one, and the rest.
    pub(super) fn split(mut text: &str) -> Option<(Self, &str)> {
        let mut steps = Vec::new();
        while let Some((step, rest)) = split_step(text) {
            steps.push(step);
            text = rest;
        }
        (!steps.is_empty()).then_some((Self(steps), text))
    }

    pub(super) fn has_index(&self) -> bool {
        self.0.iter().any(|step| matches!(step, Step::Index(_)))
    }

    /// As in Strimzi, an element beyond the end of an array is `null` rather than missing.
    pub(super) fn find<'a>(&self, claims: &'a Value) -> Option<&'a Value> {
        self.0.iter().try_fold(claims, |value, step| match step {
            Step::Member(name) => value.get(name),
            Step::Index(index) => Some(value.as_array()?.get(*index).unwrap_or(&Value::Null)),
        })
    }
}

/// The quoted string at the start of `text`, and the rest. Escapes are not supported.
pub(super) fn split_quoted(text: &str) -> Option<(&str, &str)> {
    let split = |quote| text.strip_prefix(quote)?.split_once(quote);
    ['\'', '"'].into_iter().find_map(split).filter(|(content, _)| !content.contains('\\'))
}

/// The characters at the start of `text` that `accepts`, and the rest.
pub(super) fn split_while(text: &str, accepts: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|it| !accepts(it)).unwrap_or(text.len()))
}

/// Java's `String.trim`, which keeps Unicode's other spaces.
pub(super) fn java_trim(text: &str) -> &str {
    text.trim_matches(|it| it <= ' ')
}

fn split_step(text: &str) -> Option<(Step, &str)> {
    let Some(inner) = text.strip_prefix(".[").or(text.strip_prefix('[')) else {
        let is_name = |it: char| it.is_alphanumeric() || "_-:".contains(it);
        let (name, rest) = split_while(text.strip_prefix('.')?, is_name);
        return (!name.is_empty()).then(|| (Step::Member(name.to_owned()), rest));
    };
    let (step, rest) = match split_quoted(inner) {
        Some((name, rest)) => (Step::Member(name.to_owned()), rest),
        None => {
            let (digits, rest) = split_while(inner, |it| it.is_ascii_digit());
            (Step::Index(digits.parse().ok()?), rest)
        }
    };
    Some((step, rest.strip_prefix(']')?))
}
