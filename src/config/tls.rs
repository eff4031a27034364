//! The TLS settings of each listener, and the security plugins that cannot be loaded.

use std::sync::Arc;

use base::SortedMap;
use io_api::TlsListener;

use crate::alter::{self, Altered, Scope};
use crate::broker::BrokerConfig;
use crate::key;
use crate::layers::Layers;
use crate::listener::SecurityProtocol;
use crate::settings::listener_base;
use crate::value;

const CLIENT_AUTH: &str = "ssl.client.auth";
/// Parts of the keys in which an unresolved placeholder could become a password or a principal.
const SECURITY_KEYS: [&str; 4] = ["ssl.", "sasl.", "delegation.token.", "super.users"];

/// The listeners on which the node accepts or opens TLS connections.
pub fn tls_listeners(config: &BrokerConfig) -> Vec<TlsListener> {
    // A node that is only a controller sends no requests to brokers.
    let inter_broker = config.roles.broker.then_some(&config.inter_broker_listener);
    let outbound = inter_broker.into_iter().chain([&config.controller_listener]);
    let outbound = outbound.map(|(name, protocol)| (name, *protocol, false));
    let inbound = config.listeners.iter().map(|it| (&it.name, it.protocol, true));
    let mut listeners = SortedMap::new();
    for (name, protocol, is_inbound) in inbound.chain(outbound).filter(|it| it.1.uses_tls()) {
        let listener = listeners.entry(name).or_insert_with(|| settings(config, name, protocol));
        listener.inbound |= is_inbound;
        listener.outbound |= !is_inbound;
    }
    listeners.into_values().collect()
}

/// The `ssl.*` properties of the admin listener. As with SASL, only its own prefix turns on client
/// certificates, which probes do not have.
pub fn admin_tls_properties(config: &BrokerConfig) -> SortedMap<String, String> {
    settings(config, "corelane_admin", SecurityProtocol::SaslSsl).properties
}

/// The `tls` of [`io_api::SocketEffect::Connect`] for the controller or inter-broker listener.
pub fn outbound_tls((name, protocol): &(String, SecurityProtocol)) -> Option<Arc<str>> {
    protocol.uses_tls().then(|| name.as_str().into())
}

/// The listeners of `new` whose stores must be read: those that differ from `old`, and those with
/// a key among `written`. Setting a store's location to its current value reloads the file.
pub fn changed_tls_listeners(
    old: &[TlsListener],
    new: &[TlsListener],
    written: &[&str],
) -> Vec<TlsListener> {
    let is_changed = |listener: &&TlsListener| {
        let prefix = prefixed(&listener.name, "ssl.");
        !old.contains(listener) || written.iter().any(|key| key.starts_with(&prefix))
    };
    new.iter().filter(is_changed).cloned().collect()
}

/// The listeners that a valid change of this broker's configs would reload.
pub fn altered_tls_listeners(layers: &Layers, altered: &Altered) -> Vec<TlsListener> {
    let mut pairs = layers.broker().clone();
    for (name, value) in altered {
        match value {
            Some(value) => pairs.insert(name.clone(), value.clone()),
            None => pairs.remove(name),
        };
    }
    let Ok(new) = alter::with_altered(layers, Scope::ThisBroker, &pairs) else { return Vec::new() };
    let written: Vec<&str> = altered.iter().map(|(name, _)| name.as_str()).collect();
    changed_tls_listeners(&tls_listeners(layers.current()), &tls_listeners(&new), &written)
}

/// Rejects security settings that would otherwise be ignored.
pub fn check_security_settings(config: &BrokerConfig) -> Result<(), String> {
    let originals = config.settings().originals();
    // They cannot affect a node without security, which must keep starting.
    for (name, text) in originals.iter().filter(|_| is_secured(config)) {
        value::check_security_plugin(name, listener_base(name).unwrap_or(name), text)
            .map_err(|error| error.to_string())?;
        let is_security = SECURITY_KEYS.iter().any(|part| name.contains(part));
        if is_security && originals.contains_key("config.providers") && has_placeholder(text) {
            return Err(format!("{name} has a placeholder that no config provider has resolved"));
        }
    }
    let (name, protocol) = &config.inter_broker_listener;
    match config.listeners.iter().find(|listener| listener.name == *name) {
        Some(listener) if config.roles.broker && listener.protocol != *protocol => Err(format!(
            "the inter-broker listener {name} is {} in listener.security.protocol.map, but \
             security.inter.broker.protocol is {}",
            listener.protocol.name(),
            protocol.name()
        )),
        _ => Ok(()),
    }
}

/// Whether the node has an authorizer, or uses TLS or SASL on any link.
pub fn is_secured(config: &BrokerConfig) -> bool {
    let outbound = [config.inter_broker_listener.1, config.controller_listener.1];
    let mut protocols = config.listeners.iter().map(|it| it.protocol).chain(outbound);
    config.has_authorizer() || protocols.any(|it| it.uses_tls() || it.uses_sasl())
}

/// Whether `text` has the `${provider:key}` of a config provider.
pub fn has_placeholder(text: &str) -> bool {
    text.split("${").skip(1).filter_map(|rest| rest.split_once('}')).any(|it| it.0.contains(':'))
}

fn settings(config: &BrokerConfig, name: &str, protocol: SecurityProtocol) -> TlsListener {
    let keys = key::BROKER.keys().iter().map(|key| key.name).filter(|key| key.starts_with("ssl."));
    let pair = |key: &str| Some((key.to_owned(), config.listener_setting(name, key)?.to_owned()));
    let mut properties: SortedMap<_, _> = keys.filter_map(pair).collect::<SortedMap<_, _>>();
    // KIP-684: only the listener's own setting turns on client certificates with SASL.
    if protocol.uses_sasl() && !config.is_set(&prefixed(name, CLIENT_AUTH)) {
        properties.remove(CLIENT_AUTH);
    }
    let identifies_clients = !protocol.uses_sasl();
    TlsListener {
        name: name.into(),
        inbound: false,
        outbound: false,
        identifies_clients,
        properties,
    }
}

fn prefixed(listener: &str, key: &str) -> String {
    format!("listener.name.{}.{key}", listener.to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(more: &str) -> BrokerConfig {
        let file = format!(
            "process.roles=broker\nnode.id=1\ncontroller.quorum.voters=9@h:9\n\
             controller.listener.names=C\nlisteners=A://:1,B://:2,P://:3\n\
             listener.security.protocol.map=A:SSL,B:SASL_SSL,C:SSL,P:PLAINTEXT,UNUSED:SSL\n\
             inter.broker.listener.name=A\n{more}"
        );
        BrokerConfig::parse(file.as_bytes()).unwrap()
    }

    #[test]
    fn every_secured_link_has_settings() {
        let all = tls_listeners(&config(""));
        let uses = all.iter().map(|it| (&*it.name, it.inbound, it.outbound, it.identifies_clients));
        let expected =
            [("A", true, true, true), ("B", true, false, false), ("C", false, true, true)];
        assert_eq!(uses.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_sasl_listener_takes_client_auth_only_from_its_own_prefix() {
        for (listener, expected) in [
            ("a", [Some("requested"), None, Some("required")]),
            ("b", [Some("required"), Some("requested"), Some("required")]),
        ] {
            let own = prefixed(listener, CLIENT_AUTH);
            let all = tls_listeners(&config(&format!("{CLIENT_AUTH}=required\n{own}=requested")));
            let modes = all.iter().map(|it| it.properties.get(CLIENT_AUTH).map(String::as_str));
            assert_eq!(modes.collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn rewriting_a_location_reloads_only_its_listener() {
        let layers = Layers::new(config("ssl.keystore.location=2"));
        for (key, expected) in
            [("listener.name.b.ssl.keystore.location", &["B"][..]), ("log.retention.ms", &[])]
        {
            let all = altered_tls_listeners(&layers, &vec![(key.into(), Some("2".into()))]);
            assert_eq!(all.iter().map(|it| &*it.name).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn only_a_secured_node_rejects_what_it_cannot_honour() {
        let plaintext =
            "listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT,C:PLAINTEXT,P:PLAINTEXT";
        for key in
            ["security.providers", "ssl.key.password", "listener.name.b.plain.sasl.jaas.config"]
        {
            let line = format!("config.providers=env\n{key}=${{env:UNSET}}\n");
            assert!(check_security_settings(&config(&line)).unwrap_err().contains(key));
            assert_eq!(check_security_settings(&config(&(line + plaintext))), Ok(()));
        }
    }

    #[test]
    fn security_plugins_are_rejected_by_name() {
        assert_eq!(check_security_settings(&config("security.providers=")), Ok(()));
        for key in [
            "principal.builder.class",
            "listener.name.p.principal.builder.class",
            "security.providers",
        ] {
            let result = check_security_settings(&config(&format!("{key}=org.apache.kafka.X")));
            assert!(result.unwrap_err().contains(key));
        }
    }
}
