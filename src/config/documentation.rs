//! The documentation strings of DescribeConfigs, generated from the key tables.

use crate::key::{BROKER, CLIENT_METRICS, Default, GROUP, Key, Rule, TOPIC};

/// The type, valid values, default and fallback keys of a known config.
pub fn documentation(name: &str) -> Option<String> {
    let tables = [&TOPIC, &BROKER, &GROUP, &CLIENT_METRICS];
    tables.into_iter().find_map(|table| table.get(name)).map(describe)
}

fn describe(key: &Key) -> String {
    let mut parts = vec![format!("{} of type {}", key.name, key.kind.name())];
    parts.extend(allowed(&key.rule));
    parts.push(match key.default {
        Default::Required => "must be set".to_owned(),
        Default::Null => "unset by default".to_owned(),
        Default::Text("") => "empty by default".to_owned(),
        Default::Text(text) => format!("{text} by default"),
    });
    let synonyms: Vec<&str> = key.synonyms.iter().map(|(name, _)| *name).collect();
    if !synonyms.is_empty() {
        parts.push(format!("falls back to: {}", synonyms.join(", ")));
    }
    parts.join("; ") + "."
}

fn allowed(rule: &Rule) -> Option<String> {
    match rule {
        Rule::Range { min: Some(min), max: Some(max) } => {
            Some(format!("{} to {}", min.text, max.text))
        }
        Rule::Range { min: Some(min), max: None } => Some(format!("at least {}", min.text)),
        Rule::Range { min: None, max: Some(max) } => Some(format!("at most {}", max.text)),
        Rule::OneOf(words) | Rule::OneOfAnyCase(words) => {
            Some(format!("one of {}", words.join(", ")))
        }
        Rule::List { values, .. } if !values.is_empty() => {
            Some(format!("a list of {}", values.join(", ")))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documentation_lists_type_values_and_fallbacks() {
        let text = documentation("cleanup.policy").expect("known");
        assert!(text.contains("LIST") && text.contains("compact, delete"), "{text}");
        let text = documentation("retention.ms").expect("known");
        assert!(text.contains("604800000") && text.contains("log.retention.ms"), "{text}");
        assert_eq!(documentation("no.such.key"), None);
    }
}
