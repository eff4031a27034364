//! Which configs a report or the console may show. A node's own marks are not enough: Kafka
//! discloses URLs and command lines, and a newer release has keys that this one cannot judge.

use crate::key::{self, Key, Type};
use crate::policy;

/// Other unknown keys are not even named, because a line break in a secret makes a key of its rest.
const OPEN_PREFIXES: [&str; 4] =
    ["rsm.config.", "rlmm.config.", "config.providers.", "listener.name."];

/// Whether a config's key may be shown.
pub fn is_named(name: &str) -> bool {
    find(name).is_some()
        || policy::is_key(name)
        || OPEN_PREFIXES.iter().any(|it| name.starts_with(it))
}

/// Names, numbers, paths and addresses are public. URLs, assignments and the free text of logins
/// are not.
pub fn is_public(name: &str, value: &str) -> bool {
    let Some(key) = find(name) else { return policy::is_key(name) };
    let value = match key.name {
        "listeners" | "advertised.listeners" => value.replace("://", ":"),
        "controller.quorum.voters" => value.replace('@', ":"),
        _ => value.to_owned(),
    };
    let is_login_text = key.name.starts_with("sasl.")
        && !key.name.contains("mechanism")
        && matches!(key.kind, Type::String | Type::List);
    let is_plain = |it: char| it.is_alphanumeric() || " .,:-_/*[]".contains(it);
    key.kind != Type::Password
        && !is_login_text
        && !value.contains("://")
        && value.chars().all(is_plain)
}

fn find(name: &str) -> Option<&'static Key> {
    let tables = [&key::BROKER, &key::BROKER_DYNAMIC, &key::CORELANE, &key::TOPIC];
    tables.into_iter().find_map(|it| it.get(crate::unprefixed(name)))
}
