//! Which configs a report may show. A node's own marks are not enough: Kafka discloses URLs and
//! command lines, and a newer release has keys that this one cannot judge.

use config::key::{self, Key, Type};
use protocol::describe_configs_response::DescribeConfigsResourceResult as Config;
use serde_json::{Value, json};

use crate::configs::source;

const HIDDEN: &str = "(hidden)";
/// Other unknown keys are not even named, because a line break in a secret makes a key of its rest.
const OPEN_PREFIXES: [&str; 4] =
    ["rsm.config.", "rlmm.config.", "config.providers.", "listener.name."];

/// The configs that are not defaults.
pub(super) fn redacted(configs: &[Config]) -> Value {
    let set = configs.iter().filter(|it| source(it) != "default");
    Value::from_iter(set.map(|config| {
        let tables = [&key::BROKER, &key::BROKER_DYNAMIC, &key::CORELANE, &key::TOPIC];
        let key = tables.into_iter().find_map(|it| it.get(config::unprefixed(&config.name)));
        let is_named = key.is_some() || OPEN_PREFIXES.iter().any(|it| config.name.starts_with(it));
        let value = config.value.as_deref();
        let is_shown = !config.is_sensitive
            && key.is_some_and(|key| is_public(key, value.unwrap_or_default()));
        json!({
            "config": if is_named { &*config.name } else { HIDDEN },
            "source": source(config),
            "value": if is_shown { value } else { Some(HIDDEN) },
        })
    }))
}

/// Names, numbers, paths and addresses are public. URLs, assignments and the free text of logins
/// are not.
fn is_public(key: &Key, value: &str) -> bool {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_hidden_even_if_a_node_discloses_them() {
        let shown = |name: &str, value: &str, is_sensitive| {
            let (name, value) = (name.into(), Some(value.into()));
            redacted(&[Config { name, value, is_sensitive, ..Default::default() }]).to_string()
        };
        for (name, value) in [
            ("ssl.keystore.password", "planted"),
            ("listener.name.a.ssl.keystore.key", "planted"),
            ("listener.name.a.plain.sasl.jaas.config", "planted"),
            ("corelane.admin.password", "planted"),
            ("rsm.config.storage.aws.secret.access.key", "planted"),
            ("sasl.oauthbearer.token.endpoint.url", "idp/planted"),
            ("sasl.kerberos.kinit.cmd", "login planted"),
            ("ssl.truststore.location", "https://vault/planted"),
            ("listeners", "A://user:planted@host:1"),
            ("broker.rack", "a ssl.key.password=planted"),
            ("key.of.a.later.release", "planted"),
            ("planted", ""),
        ] {
            assert!(!shown(name, value, false).contains("planted"), "{name}");
        }
        for (name, value) in [
            ("listeners", "A://[::1]:1,B://:2"),
            ("controller.quorum.voters", "1@host:1"),
            ("listener.name.a.sasl.enabled.mechanisms", "SCRAM-SHA-512"),
            ("log.dirs", "/a,/b"),
            ("retention.ms", "-1"),
        ] {
            assert_eq!(
                [false, true].map(|it| shown(name, value, it).contains(value)),
                [true, false]
            );
        }
    }
}
