//! Applies Corelane's startup rules to the configs of a running node.

use config::key::{self, Type};
use config::{BrokerConfig, Pairs, RemoteMetadataTopic};

use super::facts::Configs;
use super::findings::{Findings, all};

/// The keys that select a plugin but whose type is not CLASS.
const PLUGIN_KEYS: [&str; 8] = [
    "authorizer.class.name",
    "group.consumer.assignors",
    "group.share.assignors",
    "group.share.dlq.manager.class.name",
    "group.share.persister.class.name",
    "group.streams.assignors",
    "replica.selector.class",
    "security.providers",
];
const REPORTER_KEYS: [&str; 2] = ["kafka.metrics.reporters", "metric.reporters"];
/// A valid node on which one config is tried. Only a secured node rejects security plugins.
const TRIAL_NODE: &str = "process.roles=broker\nnode.id=1\ncontroller.listener.names=C\n\
    controller.quorum.voters=2@localhost:1\nlisteners=PLAINTEXT://:2\n\
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// Startup stops at the first error, so each plugin is tried alone and then the rest together.
/// `is_kraft` is false if the rest cannot be the configuration of a KRaft node.
pub(super) fn check_node(id: i32, configs: &Configs, is_kraft: bool, findings: &mut Findings) {
    let mut rest = configs.visible.clone();
    for (name, value) in &configs.visible {
        if !check_setting(id, name, value.trim(), findings) {
            rest.remove(name);
        }
    }
    if is_kraft && let Err(error) = start(rest) {
        findings.blocker(id, format!("Corelane would not start: {error}. Correct the config"));
    }
    if is_true(&configs.visible, "remote.log.storage.system.enable") {
        check_tiering(id, &configs.visible, findings);
    }
    let providers = configs.hidden.iter();
    let providers: Vec<_> = providers
        .filter_map(|it| it.strip_prefix("config.providers.")?.strip_suffix(".class"))
        .collect();
    if !providers.is_empty() {
        let text = format!(
            "the classes of the config providers ({}) are not disclosed, and only Kafka's own \
             work. Run `corelane check FILE` on the node",
            all(providers)
        );
        findings.warning(id, text);
    }
}

pub(super) fn is_true(pairs: &Pairs, name: &str) -> bool {
    pairs.get(name).is_some_and(|it| it.trim().eq_ignore_ascii_case("true"))
}

fn check_tiering(id: i32, configs: &Pairs, findings: &mut Findings) {
    match configs.iter().try_for_each(|(name, value)| remote_store::check_plugin(name, value)) {
        Err(text) => findings.blocker(id, text),
        Ok(()) => {
            let text = "tiered storage is enabled, and the settings of its store are not \
                disclosed. Run `corelane check FILE` on the node";
            findings.warning(id, text.to_owned());
        }
    }
}

/// Returns false after a blocker.
fn check_setting(id: i32, name: &str, value: &str, findings: &mut Findings) -> bool {
    let base = config::unprefixed(name);
    if let Some(text) = unsupported_reason(name, base, value) {
        findings.blocker(id, text);
        return false;
    }
    let key = key::BROKER.get(base);
    let value = config::assignor_name(value);
    let is_default =
        key.is_some_and(|it| matches!(it.default, key::Default::Text(it) if it == value));
    if value.is_empty() || is_default {
        return true;
    }
    if REPORTER_KEYS.contains(&base) {
        let text = "would be ignored. Move monitoring to the admin listener";
        findings.warning(id, format!("{name}={value} {text}"));
    } else if base == "replica.selector.class" {
        let warning = try_alone(base, value).ok().and_then(|it| it.replica_selector_warning());
        warning.into_iter().for_each(|it| findings.warning(id, format!("Corelane would be {it}")));
    } else if [config::strimzi::VALIDATOR, config::strimzi::LOGIN].contains(&value) {
        let text = "the options of Strimzi OAuth are not disclosed, and some, such as \
            introspection, prevent startup. Run `corelane check FILE` on the node";
        findings.warning(id, format!("{name}: {text}"));
    } else if base == "sasl.enabled.mechanisms" {
        for mechanism in value.split(',').map(str::trim) {
            if let Err(error) = login::check_mechanism(mechanism) {
                let text = format!("a SASL listener with {mechanism} would not start: {error}");
                findings.warning(id, text);
            }
        }
    } else if is_plugin(base) && !config::is_used(base) && base != "principal.builder.class" {
        findings.warning(id, format!("{name}={value} would be ignored. Do without the plugin"));
    }
    true
}

fn unsupported_reason(name: &str, base: &str, value: &str) -> Option<String> {
    let is_on = value.eq_ignore_ascii_case("true");
    match base {
        "transaction.two.phase.commit.enable" if is_on => Some(format!(
            "two-phase commit is enabled, and Corelane has none. Complete the prepared \
             transactions, then remove {name}"
        )),
        _ if is_plugin(base) && !value.is_empty() => {
            let result = try_alone(base, value).and_then(|_| login::check_class(base, value));
            let result = result.and_then(|()| tls::check_supported(&pair(base, value)));
            let advice = match config::policy::replaces(base) {
                true => "Replace it with corelane.topic.policy.NAME; see docs/policies.md",
                false => "Remove it or use a built-in alternative",
            };
            let text = "is a Java plugin, which Corelane cannot load";
            result.err().map(|_| format!("{name}={value} {text}. {advice}"))
        }
        _ => tls::check_supported(&pair(base, value)).err(),
    }
}

fn is_plugin(base: &str) -> bool {
    PLUGIN_KEYS.contains(&base) || key::BROKER.get(base).is_some_and(|it| it.kind == Type::Class)
}

fn try_alone(name: &str, value: &str) -> Result<BrokerConfig, String> {
    start(trial_node().into_iter().chain(pair(name, value)).collect())
}

/// The startup checks that need no file and no secret.
fn start(pairs: Pairs) -> Result<BrokerConfig, String> {
    let config = BrokerConfig::validated(pairs).map_err(|error| error.to_string())?;
    config::check_security_settings(&config)?;
    acl::Authorizer::new(config.settings().originals())?;
    RemoteMetadataTopic::check(&config).map_err(|error| error.to_string())?;
    Ok(config)
}

fn trial_node() -> Pairs {
    config::parse_properties(TRIAL_NODE.as_bytes()).expect("TRIAL_NODE is valid")
}

fn pair(name: &str, value: &str) -> Pairs {
    [(name.to_owned(), value.to_owned())].into()
}
