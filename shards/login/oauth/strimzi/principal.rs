//! Derives the user's name from a token's claims.

use serde_json::Value;

use super::options::Options;
use super::path::{Path, java_trim};

const CLAIM: &str = "oauth.username.claim";
const FALLBACK_CLAIM: &str = "oauth.fallback.username.claim";

/// The claims to try, each with its prefix.
pub(super) struct PrincipalRules(Vec<(Claim, String)>);

enum Claim {
    /// A top-level claim, whose name may contain dots. Its value is not trimmed.
    Named(String),
    Nested(Path),
}

impl PrincipalRules {
    pub(super) fn new(options: Options<'_>) -> Result<Self, String> {
        let first = candidate(options, CLAIM, "oauth.username.prefix")?;
        let fallback = candidate(options, FALLBACK_CLAIM, "oauth.fallback.username.prefix")?;
        if first.is_none() && fallback.is_some() {
            return Err(format!("{FALLBACK_CLAIM} needs {CLAIM}"));
        }
        let first = first.unwrap_or_else(|| (Claim::Named("sub".to_owned()), String::new()));
        Ok(Self([first].into_iter().chain(fallback).collect()))
    }

    pub(super) fn user(&self, claims: &Value) -> Option<String> {
        for (claim, prefix) in &self.0 {
            let name = match claim {
                Claim::Named(name) => text(claims.get(name))?,
                Claim::Nested(path) => java_trim(&text(path.find(claims))?).to_owned(),
            };
            if !name.is_empty() {
                return Some(format!("{prefix}{name}"));
            }
        }
        None
    }
}

fn candidate(
    options: Options<'_>,
    key: &str,
    prefix_key: &str,
) -> Result<Option<(Claim, String)>, String> {
    let is_path = options.flag("oauth.force.jsonpath.username.extraction", false)?;
    let prefix = options.get(prefix_key);
    let claim = match java_trim(&options.get(key).unwrap_or_default()) {
        "" if prefix.is_some() => return Err(format!("{prefix_key} needs {key}")),
        "" => return Ok(None),
        path if is_path || path.starts_with('[') => Claim::Nested(Path::parse(key, path)?),
        name => Claim::Named(name.to_owned()),
    };
    Ok(Some((claim, prefix.unwrap_or_default())))
}

/// An empty text selects the next claim. `None` rejects the token: Strimzi would give several
/// users one name, which is `null` or a rounded number.
fn text(claim: Option<&Value>) -> Option<String> {
    match claim {
        Some(Value::String(text)) => Some(text.clone()),
        Some(Value::Number(number)) => number.as_i64().map(|it| it.to_string()),
        Some(Value::Bool(flag)) => Some(flag.to_string()),
        Some(Value::Null) => None,
        Some(Value::Array(_) | Value::Object(_)) | None => Some(String::new()),
    }
}
