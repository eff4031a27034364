//! Lets a command connect with the addresses and credentials of a node's configuration.

use std::sync::Arc;

use client::{ClientSettings, Target, join_address};
use commands::LocalNode;
use config::{BrokerConfig, Listener, SecurityProtocol};
use sasl::ClientMechanism;

use crate::directories;

const CLIENT_ID: &str = "corelane-safe-stop";

/// Loads the node's stores and logins.
pub(crate) fn of(config: &BrokerConfig) -> Result<LocalNode, String> {
    let stored = directories::stored_ids(config);
    if let Some(id) = stored.as_ref().map(|it| it.node_id).filter(|id| *id != config.node_id) {
        return Err(format!("node.id is {}, but the data belongs to node {id}", config.node_id));
    }
    let sasl = login::node(config)?;
    let target = |bootstrap, listener, login| {
        // A bad store of another listener must not prevent the request.
        let mut listeners = config::tls_listeners(config);
        listeners.retain(|it| Some(&it.name) == config::outbound_tls(listener).as_ref());
        let stores = tls::Registry::load(listeners)?;
        let settings = client_settings(&stores, listener, login)?;
        Ok::<_, String>(Target { bootstrap, settings: settings.with_default_client_id(CLIENT_ID) })
    };
    let own = addresses(&config.advertised_controller_listeners, &config.controller_listener.0);
    let voters = config.quorum_voters.iter().map(|voter| &voter.endpoint);
    let quorum = voters.chain(&config.quorum_bootstrap_servers);
    let mut others = Vec::from_iter(quorum.map(|it| join_address(&it.host, it.port.into())));
    others.retain(|address| !own.contains(address));
    let controllers = [own, others.clone()].concat();
    let broker = config.roles.broker.then(|| {
        let listener = &config.inter_broker_listener;
        let own = addresses(&config.advertised_listeners, &listener.0);
        target(own, listener, sasl.inter_broker.clone()).map_err(client::error::fatal)
    });
    let min_isr = config.settings().get(cluster_query::MIN_ISR).and_then(config::Value::to_text);
    Ok(LocalNode {
        id: config.node_id.0,
        cluster_id: stored.map(|it| it.cluster_id).unwrap_or_default(),
        controllers: target(controllers, &config.controller_listener, sasl.controller.clone())?,
        cluster_names: cluster_names(config, others),
        broker,
        min_isr: min_isr.and_then(|it| it.parse().ok()).unwrap_or(0),
    })
}

/// The settings with which the node connects to others through this listener.
pub(crate) fn client_settings(
    stores: &tls::Registry,
    listener: &(String, SecurityProtocol),
    login: Option<Arc<dyn ClientMechanism>>,
) -> Result<ClientSettings, String> {
    let tls = config::outbound_tls(listener).map(|name| {
        let context = stores.get(&name).ok_or(format!("listener {name} has no TLS settings"))?;
        context.client()
    });
    Ok(ClientSettings::with_security(tls.transpose()?, login))
}

/// The other controllers' names also vanish while their pods are replaced. The domain of this
/// node's own name does not: on Kubernetes it is the headless Service, which lists this pod.
fn cluster_names(config: &BrokerConfig, mut other_controllers: Vec<String>) -> Vec<String> {
    let mut own = config.advertised_controller_listeners.iter().chain(&config.advertised_listeners);
    match own.next().and_then(|listener| listener.host.split_once('.')) {
        Some((_, domain)) if !other_controllers.is_empty() || domain.contains(".svc.") => {
            other_controllers.push(join_address(domain, 0));
            other_controllers
        }
        _ => Vec::new(),
    }
}

fn addresses(listeners: &[Listener], name: &str) -> Vec<String> {
    let named = listeners.iter().filter(|listener| listener.name == name);
    named.map(|listener| join_address(&listener.host, listener.port.into())).collect()
}
