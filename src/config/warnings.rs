//! Finds the settings of a valid configuration that have no effect or are probably mistyped.
//!
//! No warning contains a value that could be a secret.

use base::{SortedMap, SortedSet};

use crate::broker::{BrokerConfig, is_used};
use crate::checks::LISTENER_LIMITS;
use crate::key::{self, Type};
use crate::listener::SecurityProtocol;
use crate::properties::Pairs;
use crate::remote_metadata;
use crate::sasl_keys::SASL_KEYS;
use crate::settings::{listener_base, mechanism_base, type_of};
use crate::value::Value;

/// The authorizer's own settings, which are not in Kafka's table of broker configs.
const AUTHORIZER_KEYS: [&str; 2] = ["allow.everyone.if.no.acl.found", "super.users"];
/// The valid suffixes of `config.providers.ALIAS.`.
const PROVIDER_KEYS: [&str; 3] = ["class", "param.allowed.paths", "param.allowlist.pattern"];
/// A suggestion differs from the key by at most this many edits, and by at most a quarter of it.
const EDITS_MAX: usize = 3;

/// Topic configs that are stored and have no effect.
const IGNORED_TOPIC_KEYS: [&str; 2] = ["compression.lz4.level", "preallocate"];
/// Group configs that are stored and have no effect.
const IGNORED_GROUP_KEYS: [&str; 5] = [
    "consumer.assignor.offload.enable",
    "share.assignor.offload.enable",
    "streams.assignor.name",
    "streams.assignor.offload.enable",
    "streams.num.warmup.replicas",
];

/// Whether a topic config has no effect. Another release may have stored an unknown one.
pub fn is_ignored_for_topics(name: &str) -> bool {
    IGNORED_TOPIC_KEYS.contains(&name) || key::TOPIC.get(name).is_none()
}

/// Whether a known broker config has no effect where it is set. It does not consider other configs.
pub fn is_ignored_for_brokers(name: &str, is_dynamic: bool) -> bool {
    let is_dynamic_only = key::BROKER_DYNAMIC.get(name).is_some() || crate::policy::is_key(name);
    match is_dynamic {
        true => crate::broker::ignores_updates(name),
        false => is_dynamic_only || (key::BROKER.get(name).is_some() && !is_used(name)),
    }
}

/// Whether a group config has no effect.
pub fn is_ignored_for_groups(name: &str) -> bool {
    IGNORED_GROUP_KEYS.contains(&name) || key::GROUP.get(name).is_none()
}

/// One message for each problem.
pub fn warnings(config: &BrokerConfig) -> Vec<String> {
    let (mut unimplemented, mut unknown, mut details) = (Vec::new(), Vec::new(), Vec::new());
    for (name, value) in config.settings().originals() {
        match status(config, name) {
            Status::Used => details.extend(suspicious_value(name, value)),
            Status::Unimplemented if crate::strimzi::is_built_in(name, value.trim()) => {}
            Status::Unimplemented => unimplemented.push(name),
            Status::Inactive(reason) => details.push(format!("ignoring {name:?}: {reason}")),
            Status::Unknown => unknown.push(loggable_key(name, value)),
        }
    }
    let mut warnings = Vec::new();
    if !unimplemented.is_empty() {
        let text = "ignoring configs that Corelane does not implement";
        warnings.push(format!("{text} keys={unimplemented:?}"));
    }
    warnings.extend(config.replica_selector_warning());
    if !unknown.is_empty() {
        warnings.push(format!("ignoring unknown configs keys={unknown:?}"));
    }
    warnings.extend(near_misses(config.settings().originals()));
    warnings.extend(details);
    warnings
}

/// One suggestion for each unknown key that resembles a known one.
pub fn near_misses(pairs: &Pairs) -> Vec<String> {
    let hint = |(name, value): (&String, &String)| {
        let known = suggestion(name).filter(|known| known != name)?;
        Some(format!("unknown config {:?}: did you mean {known}?", loggable_key(name, value)))
    };
    let is_known = |name: &str| key::BROKER.get(name).or(key::CORELANE.get(name)).is_some();
    pairs.iter().filter(|(name, _)| !is_known(name)).filter_map(hint).collect()
}

/// One message for each key that a file sets to different values.
pub fn repeated_keys(entries: &[(String, String)]) -> Vec<String> {
    let (mut last, mut repeated) = (SortedMap::new(), SortedSet::new());
    for (name, value) in entries {
        let is_known = type_of(name).is_some() || AUTHORIZER_KEYS.contains(&name.as_str());
        if last.insert(name, value).is_some_and(|earlier| earlier != value) && is_known {
            repeated.insert(name);
        }
    }
    let message = |name| format!("{name:?} is set more than once: only the last value applies");
    repeated.into_iter().map(message).collect()
}

enum Status {
    Used,
    Unimplemented,
    /// Implemented, but without effect in this configuration, for this reason.
    Inactive(String),
    Unknown,
}

fn status(config: &BrokerConfig, name: &str) -> Status {
    let inactive = |reason: &str| Status::Inactive(reason.to_owned());
    if AUTHORIZER_KEYS.contains(&name) {
        return match config.has_authorizer() {
            true => Status::Used,
            false => inactive("authorizer.class.name is not set"),
        };
    }
    if let Some(rest) = name.strip_prefix("config.providers.") {
        return provider_status(config, rest);
    }
    if listener_base(name).unwrap_or(name) == "sasl.jaas.config" {
        return inactive("a node reads only listener.name.LISTENER.MECHANISM.sasl.jaas.config");
    }
    if let Some(base) = listener_base(name) {
        return listener_status(config, name, base);
    }
    if key::BROKER_DYNAMIC.get(name).is_some() || crate::policy::is_key(name) {
        return inactive("it can only be set dynamically");
    }
    if config.settings().get(name).is_none() {
        return tiering_status(config, name);
    }
    if !is_used(name) {
        return Status::Unimplemented;
    }
    if let Some(winner) = overriding_synonym(config.settings().originals(), name) {
        return Status::Inactive(format!("{winner} takes precedence"));
    }
    protocol_status(name, protocols(config).map(|(_, protocol)| protocol), "no listener uses")
}

/// The keys of the two plugins of tiered storage. The object store reports its own unknown keys.
fn tiering_status(config: &BrokerConfig, name: &str) -> Status {
    let suffix = |key| name.strip_prefix(config.settings().text(key)?);
    match (suffix(remote_metadata::PREFIX_KEY), suffix("remote.log.storage.manager.impl.prefix")) {
        (None, None) => Status::Unknown,
        _ if !config.simple.remote_log_storage_system_enable => {
            Status::Inactive("remote.log.storage.system.enable is not set".to_owned())
        }
        (Some(key), None) if !remote_metadata::KEYS.contains(&key) => Status::Unimplemented,
        _ => Status::Used,
    }
}

fn provider_status(config: &BrokerConfig, rest: &str) -> Status {
    let alias = PROVIDER_KEYS.iter().find_map(|key| rest.strip_suffix(key)?.strip_suffix('.'));
    let listed = config.settings().list("config.providers").unwrap_or_default();
    match alias {
        None => Status::Unknown,
        Some(alias) if listed.iter().any(|it| it == alias) => Status::Used,
        Some(_) => Status::Inactive("its provider is not in config.providers".to_owned()),
    }
}

/// `name` is `listener.name.LISTENER.` followed by `base`.
fn listener_status(config: &BrokerConfig, name: &str, base: &str) -> Status {
    let key = mechanism_base(name).unwrap_or(base);
    // As in Kafka, a prefix is looked up only in lower case.
    if key::BROKER.get(key).is_none() || name.contains(char::is_uppercase) {
        return Status::Unknown;
    }
    if !is_used(key) {
        return Status::Unimplemented;
    }
    if !(key.starts_with("ssl.") || SASL_KEYS.contains(&key) || LISTENER_LIMITS.contains(&key)) {
        return Status::Inactive(format!("{key} cannot be set for one listener"));
    }
    let listener = name.split('.').nth(2).unwrap_or_default();
    match protocols(config).find(|(other, _)| other.eq_ignore_ascii_case(listener)) {
        Some((_, protocol)) => protocol_status(key, [protocol], "the listener does not use"),
        None => Status::Inactive("the node starts without a listener of that name".to_owned()),
    }
}

/// TLS and SASL settings need a listener with that protocol.
fn protocol_status(
    key: &str,
    protocols: impl IntoIterator<Item = SecurityProtocol>,
    subject: &str,
) -> Status {
    let mut protocols = protocols.into_iter();
    if key.starts_with("ssl.") && !protocols.any(|it| it.uses_tls()) {
        Status::Inactive(format!("{subject} TLS"))
    } else if key.starts_with("sasl.") && !protocols.any(|it| it.uses_sasl()) {
        Status::Inactive(format!("{subject} SASL"))
    } else {
        Status::Used
    }
}

/// The listeners on which the node accepts or opens connections.
fn protocols(config: &BrokerConfig) -> impl Iterator<Item = (&str, SecurityProtocol)> {
    let outbound = [&config.controller_listener, &config.inter_broker_listener];
    let outbound = outbound.map(|(name, protocol)| (name.as_str(), *protocol));
    let has_https =
        config.settings().get("corelane.admin.tls.enable") == Some(&Value::Boolean(true));
    let admin = has_https.then_some(("corelane_admin", SecurityProtocol::Ssl));
    config.listeners.iter().map(|it| (it.name.as_str(), it.protocol)).chain(outbound).chain(admin)
}

fn overriding_synonym(set: &Pairs, name: &str) -> Option<&'static str> {
    let synonyms: Vec<&str> = match name {
        "log.dir" => vec!["log.dirs"],
        _ => key::BROKER.get(name)?.synonyms.iter().map(|(synonym, _)| *synonym).collect(),
    };
    synonyms.into_iter().take_while(|it| *it != name).find(|it| set.contains_key(*it))
}

/// Habits from other file formats, which become part of a value in this one.
fn suspicious_value(name: &str, value: &str) -> Option<String> {
    let value = value.trim();
    let is_quoted = |quote| value.len() > 1 && value.starts_with(quote) && value.ends_with(quote);
    let is_secret = type_of(name) == Some(Type::Password);
    let problem = if is_quoted('"') || is_quoted('\'') {
        "includes its quotes"
    } else if !is_secret && (value.contains(" #") || value.contains("\t#")) {
        "includes the text after #: a comment needs its own line"
    } else {
        return encoding_warning(name, value);
    };
    Some(format!("the value of {name:?} {problem}"))
}

/// Such a value is used as Java reads it, which is rarely what its author meant.
pub fn encoding_warning(name: &str, value: &str) -> Option<String> {
    crate::text::misread_utf8(value).map(|_| {
        format!(
            "the value of {name:?} looks like UTF-8 but is read as ISO-8859-1: use \\uXXXX escapes \
             or a byte order mark"
        )
    })
}

/// A key without a value may be a secret whose previous line lacks its backslash.
fn loggable_key<'a>(key: &'a str, value: &str) -> &'a str {
    if value.trim_matches(['=', ' ']).is_empty() { "(a line without a value)" } else { key }
}

/// The known key that `name` was probably meant to be.
fn suggestion(name: &str) -> Option<String> {
    let name = name.to_ascii_lowercase().replace(|it: char| !it.is_ascii_graphic(), "");
    if let Some(base) = listener_base(&name) {
        let prefix = name.strip_suffix(base)?;
        let of_mechanism = || {
            let (mechanism, key) = base.split_once('.')?;
            let key = nearest(key).filter(|key| SASL_KEYS.contains(key))?;
            Some(format!("{prefix}{mechanism}.{key}"))
        };
        return nearest(base).map(|key| format!("{prefix}{key}")).or_else(of_mechanism);
    }
    let name = name.replace(['_', '-'], ".");
    let topic_default = key::TOPIC.get(&name).and_then(|key| key.synonyms.first());
    let found = topic_default.map(|(synonym, _)| *synonym).or_else(|| nearest(&name));
    found.or_else(|| nearest(name.strip_prefix("kafka.")?)).map(str::to_owned)
}

fn nearest(name: &str) -> Option<&'static str> {
    let tables = [&key::BROKER, &key::CORELANE].into_iter().flat_map(|table| table.keys());
    let known = tables.map(|key| key.name).chain(AUTHORIZER_KEYS);
    let known = known.filter(|key| key.len().abs_diff(name.len()) <= EDITS_MAX);
    let (edits, key) = known.map(|key| (strsim::osa_distance(name, key), key)).min()?;
    (edits <= EDITS_MAX.min(name.len() / 4)).then_some(key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::properties;

    const PLAINTEXT: &str = "process.roles=broker\nnode.id=1\nbroker.id=1\n\
        controller.quorum.voters=9@h:9\ncontroller.listener.names=C\nlisteners=PLAINTEXT://:1\n";
    const SECURED: &str = "listeners=PLAINTEXT://:1,A://:2\n\
        listener.security.protocol.map=PLAINTEXT:PLAINTEXT,C:PLAINTEXT,A:SASL_SSL\n";

    fn warned(more: &str) -> String {
        let config = BrokerConfig::parse(format!("{PLAINTEXT}{more}").as_bytes()).unwrap();
        warnings(&config).join("\n")
    }

    #[test]
    fn settings_that_apply_cause_no_warning() {
        let more = "listener.name.a.ssl.client.auth=required\nssl.key.password=a #b\n\
            listener.name.a.plain.sasl.jaas.config=x\nlistener.name.plaintext.max.connections=1\n\
            config.providers=env\nconfig.providers.env.class=x\nlog.retention.hours=1\n\
            authorizer.class.name=x\nsuper.users=User:a\nbroker.rack=Z\\u00fcrich\n";
        assert_eq!(warned(&format!("{SECURED}{more}")), "");
        assert_eq!(warned("authorizer.class.name="), "");
    }

    #[test]
    fn settings_without_effect_are_named_with_the_reason() {
        for (more, expected) in [
            ("log.preallocate=true", "does not implement keys=[\"log.preallocate\"]"),
            ("my.plugin.key=x", "ignoring unknown configs keys=[\"my.plugin.key\"]"),
            ("log.retention.ms=1\nlog.retention.hours=2", "hours\": log.retention.ms takes"),
            ("log.dirs=/a\nlog.dir=/b", "\"log.dir\": log.dirs takes precedence"),
            ("super.users=User:a", "authorizer.class.name is not set"),
            ("ssl.client.auth=required", "no listener uses TLS"),
            ("sasl.enabled.mechanisms=PLAIN", "no listener uses SASL"),
            ("sasl.jaas.config=x", "only listener.name.LISTENER.MECHANISM.sasl.jaas.config"),
            ("listener.name.plaintext.ssl.client.auth=none", "the listener does not use TLS"),
            ("listener.name.gone.max.connections=1", "without a listener of that name"),
            ("listener.name.plaintext.num.partitions=1", "cannot be set for one listener"),
            ("listener.name.plaintext.num.network.threads=1", "does not implement"),
            ("listener.name.plaintext.plain.ssl.client.auth=none", "ignoring unknown configs"),
            ("config.providers.env.class=x", "not in config.providers"),
            ("config.providers=e\nconfig.providers.e.param.allowed.path=/", "unknown configs"),
            ("leader.replication.throttled.rate=1", "only be set dynamically"),
            ("broker.rack=\"a\"", "includes its quotes"),
            ("log.dirs=/data # fast disk", "a comment needs its own line"),
            ("broker.rack=Zürich", "looks like UTF-8"),
        ] {
            let warned = warned(more);
            assert!(warned.contains(expected) && !warned.contains('\n'), "{more}: {warned}");
        }
    }

    #[test]
    fn near_misses_get_a_suggestion() {
        for (name, expected) in [
            ("log.retention.hour", Some("log.retention.hours")),
            ("min.insync.replcias", Some("min.insync.replicas")),
            ("min.in.sync.replicas", Some("min.insync.replicas")),
            ("KAFKA_LOG_DIRS", Some("log.dirs")),
            ("ï»¿log.retention.hours", Some("log.retention.hours")),
            ("retention.ms", Some("log.retention.ms")),
            ("max.message.bytes", Some("message.max.bytes")),
            ("corelane.core", Some("corelane.cores")),
            ("super.user", Some("super.users")),
            ("listener.name.A_B.ssl.client.auth", Some("listener.name.a_b.ssl.client.auth")),
            (
                "listener.name.a.SCRAM-SHA-256.sasl.jass.config",
                Some("listener.name.a.scram-sha-256.sasl.jaas.config"),
            ),
            ("zookeeper.connect", None),
            ("port", None),
        ] {
            assert_eq!(suggestion(name).as_deref(), expected, "{name}");
        }
        assert!(warned("log.dirss=/a").ends_with("\"log.dirss\": did you mean log.dirs?"));
    }

    #[test]
    fn a_secret_on_a_line_of_its_own_is_not_logged() {
        let warned = warned("c2VjcmV0==\nmy.key=1\nsecret");
        assert!(warned.contains("my.key") && !warned.contains("c2V") && !warned.contains("secret"));
    }

    #[test]
    fn only_a_repeated_key_with_another_value_is_reported() {
        let entries = properties::entries("node.id=1\nlog.dirs=a\nnode.id=1\nlog.dirs=b").unwrap();
        let expected = "\"log.dirs\" is set more than once: only the last value applies";
        assert_eq!(repeated_keys(&entries), [expected]);
    }
}
