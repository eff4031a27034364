//! Whether a new credential can be used on any listener.

use base::SortedSet;
use protocol::describe_configs_response::DescribeConfigsResult;
use sasl::ScramMechanism;

use crate::session::Session;
use crate::terminal;

const MECHANISMS: &str = "sasl.enabled.mechanisms";

/// Stays silent unless the configs of every unfenced broker are known.
pub(super) fn warn_unless_enabled(session: &mut Session, mechanism: ScramMechanism) {
    let brokers = session.broker_ids();
    let configs =
        session.connections.on_each(&brokers, &|id, it| cluster_query::node_configs(it, id, None));
    let enabled = configs.iter().map(|(_, it)| enabled(&|key| value(it.as_ref().ok()?, key)));
    let Some(enabled) = enabled.collect::<Option<Vec<_>>>() else { return };
    let (enabled, name) = (SortedSet::from_iter(enabled.into_iter().flatten()), mechanism.name());
    if enabled.contains(name) {
        return;
    }
    let advice = match enabled.iter().find(|it| ScramMechanism::of_name(it).is_some()) {
        Some(other) => format!("pass --mechanism {other}, or add it to {MECHANISMS}"),
        None => format!("add it to {MECHANISMS} of a SASL listener"),
    };
    terminal::note(&format!(
        "Warning: no listener enables {name}, so the user cannot log in; {advice}"
    ));
}

/// Empty if the config is not set, and `None` if it is withheld.
fn value<'a>(configs: &'a DescribeConfigsResult, key: &str) -> Option<&'a str> {
    match configs.configs.iter().find(|it| *it.name == *key) {
        Some(entry) if entry.is_sensitive => None,
        entry => Some(entry.and_then(|it| it.value.as_deref()).unwrap_or_default()),
    }
}

/// The mechanisms of a node's SASL listeners, and the one that it uses with the controllers.
fn enabled<'a>(config: &dyn Fn(&str) -> Option<&'a str>) -> Option<SortedSet<&'a str>> {
    let list = |text: &'a str| text.split(',').map(str::trim).filter(|it| !it.is_empty());
    let protocols = config("listener.security.protocol.map")?;
    let uses_sasl = |listener: &str| {
        let mut entries = list(protocols).filter_map(|it| it.split_once(':'));
        let entry = entries.find(|(name, _)| name.trim().eq_ignore_ascii_case(listener));
        entry.map_or(listener, |it| it.1.trim()).to_ascii_uppercase().starts_with("SASL_")
    };
    let mut mechanisms = SortedSet::new();
    let listeners = list(config("listeners")?).filter_map(|it| Some(it.split_once("://")?.0));
    for listener in listeners.filter(|it| uses_sasl(it)) {
        let own = config(&format!("listener.name.{}.{MECHANISMS}", listener.to_lowercase()))?;
        mechanisms.extend(list(if own.is_empty() { config(MECHANISMS)? } else { own }));
    }
    if list(config("controller.listener.names")?).any(uses_sasl) {
        mechanisms.insert(config("sasl.mechanism.controller.protocol")?.trim());
    }
    Some(mechanisms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_mechanisms_of_sasl_listeners_are_enabled() {
        let common = "sasl.enabled.mechanisms=A, B\nsasl.mechanism.controller.protocol=Q\n\
            listener.security.protocol.map=IN:SSL,OUT:SASL_SSL,C:SASL_PLAINTEXT\n";
        for (text, expected) in [
            ("listeners=PLAINTEXT://:1,IN://:2", ""),
            ("listeners=IN://:1, out://:2", "A B"),
            ("listeners=SASL_SSL://:1", "A B"),
            ("listeners=OUT://:1\nlistener.name.out.sasl.enabled.mechanisms=X", "X"),
            ("listeners=IN://:1\nlistener.name.in.sasl.enabled.mechanisms=X", ""),
            ("listeners=IN://:1\ncontroller.listener.names=C", "Q"),
        ] {
            let pairs = config::parse_properties(format!("{common}{text}").as_bytes()).unwrap();
            let found = enabled(&|key| Some(pairs.get(key).map_or("", String::as_str))).unwrap();
            assert_eq!(Vec::from_iter(found).join(" "), expected, "{text}");
        }
    }
}
