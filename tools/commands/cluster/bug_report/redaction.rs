//! The configs in a report.

use config::disclosure::{is_named, is_public};
use protocol::describe_configs_response::DescribeConfigsResourceResult as Config;
use serde_json::{Value, json};

use crate::configs::source;

const HIDDEN: &str = "(hidden)";

/// The configs that are not defaults.
pub(super) fn redacted(configs: &[Config]) -> Value {
    let set = configs.iter().filter(|it| source(it) != "default");
    Value::from_iter(set.map(|config| {
        let (is_named, value) = (is_named(&config.name), config.value.as_deref());
        let is_shown = !config.is_sensitive && is_public(&config.name, value.unwrap_or_default());
        json!({
            "config": if is_named { &*config.name } else { HIDDEN },
            "source": source(config),
            "value": if is_shown { value } else { Some(HIDDEN) },
        })
    }))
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
