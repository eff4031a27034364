//! Builds SASL mechanisms from Kafka's configuration, and runs their blocking parts (files, HTTP,
//! Kerberos) at startup or on threads of their own. [`providers`] supply secrets to that
//! configuration.
//!
//! Depends on: `sasl`, `config`, `text_file`, `tls`. Deliberately absent: connections and Kafka's
//! requests.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "this crate does the I/O")]

mod jaas_file;
#[cfg(feature = "gssapi")]
mod kerberos;
mod mechanisms;
mod oauth;
pub mod providers;
mod settings;
mod threads;

use std::sync::Arc;
use std::time::Duration;

use config::{BrokerConfig, Pairs, SecurityProtocol};
use sasl::{BuildListener, ClientMechanism, ListenerSasl, NodeSasl, ScramMechanism};
use tls::SystemProperties;

pub use crate::mechanisms::{check_class, check_mechanism};
use crate::settings::Settings;

const CONTROLLER_MECHANISM: &str = "sasl.mechanism.controller.protocol";

/// The SASL setup of a node. The error names the setting that cannot be honoured.
///
/// With GSSAPI this re-executes the process, so call it before anything that must not repeat.
pub fn node(config: &BrokerConfig) -> Result<NodeSasl, String> {
    match SystemProperties::from_environment() {
        Ok(java) => node_with(config, &java),
        // The options cannot affect a node without security, which must keep starting.
        Err(_) if !config::is_secured(config) => node_with(config, &SystemProperties::default()),
        Err(error) => Err(error),
    }
}

/// The mechanism of Kafka client properties; `None` unless `security.protocol` uses SASL. The
/// remark on [`node`] applies.
pub fn client(properties: &Pairs) -> Result<Option<Arc<dyn ClientMechanism>>, String> {
    let protocol = properties.get("security.protocol");
    if !protocol.is_some_and(|it| uses_sasl(it)) {
        return Ok(None);
    }
    let java = SystemProperties::from_environment()?;
    let settings = Settings::new(properties, &java);
    let mechanism = settings.get("sasl.mechanism").unwrap_or("GSSAPI");
    mechanisms::client(&settings.for_mechanism(mechanism)).map(Some)
}

fn node_with(config: &BrokerConfig, java: &SystemProperties) -> Result<NodeSasl, String> {
    if !config::tls_listeners(config).is_empty() {
        java.reject_revocation_checks()?;
    }
    let settings = Settings::new(config.settings().originals(), java);
    let builder = Arc::new(DynamicListeners(java.with_prefix("org.apache.kafka.")));
    let mut sasl = NodeSasl { build_listener: Some(builder), ..NodeSasl::default() };
    for name in config.listeners.iter().filter(|it| it.protocol.uses_sasl()).map(|it| &it.name) {
        let is_quorum = *name == config.controller_listener.0;
        let built = listener(&settings.for_listener(name), is_quorum);
        let built = built.map_err(|error| format!("listener {name}: {error}"))?;
        sasl.listeners.insert(name.clone(), built);
    }
    let outbound = |(name, protocol): &(String, SecurityProtocol), key: &str| {
        let mechanism = settings.get(key).unwrap_or_default();
        let settings = settings.for_listener(name).for_mechanism(mechanism);
        let client = protocol.uses_sasl().then(|| mechanisms::client(&settings)).transpose();
        client.map_err(|error| format!("{key}={mechanism} on listener {name}: {error}"))
    };
    sasl.controller = outbound(&config.controller_listener, CONTROLLER_MECHANISM)?;
    if config.roles.broker {
        let key = "sasl.mechanism.inter.broker.protocol";
        sasl.inter_broker = outbound(&config.inter_broker_listener, key)?;
        prepare_spare_listeners(config, &settings, &mut sasl);
    }
    Ok(sasl)
}

/// Listeners that are configured but not in `listeners` can be added at run time.
fn prepare_spare_listeners(config: &BrokerConfig, settings: &Settings<'_>, sasl: &mut NodeSasl) {
    let map = settings.list("listener.security.protocol.map").filter_map(|it| it.split_once(':'));
    for (name, _) in map.filter(|(_, protocol)| uses_sasl(protocol)) {
        let name = name.trim().to_uppercase();
        let settings = settings.for_listener(&name);
        if settings.has_listener_prefix()
            && sasl.listener(&name).is_none()
            && !config.controller_listener_names.contains(&name)
        {
            match listener(&settings, false) {
                Ok(built) => drop(sasl.listeners.insert(name, built)),
                Err(error) => tracing::warn!("the unused listener {name} is invalid: {error}"),
            }
        }
    }
}

/// Builds listeners added at run time, under the JVM options that restrict login modules.
#[derive(Debug)]
struct DynamicListeners(SystemProperties);

impl BuildListener for DynamicListeners {
    /// Runs on a shard, so it reads no JAAS file and builds no mechanism that blocks.
    fn build(&self, name: &str, properties: &Pairs) -> Result<Arc<ListenerSasl>, String> {
        let mut jaas = properties.iter().filter(|(key, _)| key.ends_with("sasl.jaas.config"));
        if let Some((key, _)) = jaas.find(|(_, value)| config::has_placeholder(value)) {
            return Err(format!("{key} has a placeholder, which would become a password"));
        }
        let settings = Settings::new(properties, &self.0).for_listener(name);
        let mut mechanisms = settings.list("sasl.enabled.mechanisms");
        match mechanisms.find(|it| *it != "PLAIN" && ScramMechanism::of_name(it).is_none()) {
            Some(other) => Err(format!("{other:?} must be configured in the properties file")),
            None => listener(&settings, false),
        }
    }
}

fn listener(settings: &Settings<'_>, is_quorum: bool) -> Result<Arc<ListenerSasl>, String> {
    let build = |name| {
        let bootstraps = is_quorum && settings.get(CONTROLLER_MECHANISM) == Some(name);
        mechanisms::server(&settings.for_mechanism(name), bootstraps)
            .map_err(|error| format!("{name} in sasl.enabled.mechanisms: {error}"))
    };
    let mechanisms = settings.list("sasl.enabled.mechanisms").map(build);
    let mechanisms: Vec<_> = mechanisms.collect::<Result<_, _>>()?;
    if mechanisms.is_empty() {
        return Err("sasl.enabled.mechanisms is empty".to_owned());
    }
    let delay_ms = settings.parse("connection.failed.authentication.delay.ms")?;
    Ok(Arc::new(ListenerSasl {
        mechanisms,
        frame_bytes_max: settings.parse("sasl.server.max.receive.size")?,
        failure_delay: Duration::from_millis(delay_ms),
    }))
}

fn uses_sasl(protocol: &str) -> bool {
    SecurityProtocol::from_name(&protocol.trim().to_uppercase()).is_some_and(|it| it.uses_sasl())
}

#[cfg(test)]
mod tests;
