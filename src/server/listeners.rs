//! The listeners of a node, from the names of its configuration to addresses.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

use config::{BrokerConfig, Listener};
use node::ListenerSetup;

/// The listeners of a node.
pub(crate) struct Listeners {
    pub(crate) of_broker: Vec<ListenerSetup>,
    pub(crate) of_controller: Vec<ListenerSetup>,
}

/// Finds the addresses of all listeners.
///
/// # Errors
/// A message, for a security setting that cannot be honoured or a host that is not found.
pub(crate) fn listeners(config: &BrokerConfig) -> Result<Listeners, String> {
    config::check_security_settings(config)?;
    let is_controllers =
        |listener: &&Listener| config.controller_listener_names.contains(&listener.name);
    let (of_controller, of_broker): (Vec<_>, Vec<_>) =
        config.listeners.iter().partition(is_controllers);
    let set_up = |listeners: Vec<&Listener>| -> Result<Vec<ListenerSetup>, String> {
        listeners.into_iter().map(|listener| setup(config, listener)).collect()
    };
    Ok(Listeners { of_broker: set_up(of_broker)?, of_controller: set_up(of_controller)? })
}

/// The address of the admin listener, if it is on. Also validates its other settings and its store.
pub(crate) fn admin_address(config: &BrokerConfig) -> Result<Option<SocketAddr>, String> {
    let Some(settings) = admin::Settings::read(config)? else { return Ok(None) };
    let load = |properties| httpd::ReloadingTls::load(properties, std::time::Duration::MAX);
    let tls = settings.tls.map(load).transpose();
    let address = tls.and_then(|_| resolve(&settings.address.host, settings.address.port));
    address.map(Some).map_err(|error| format!("corelane.admin.listener: {error}"))
}

fn setup(config: &BrokerConfig, listener: &Listener) -> Result<ListenerSetup, String> {
    let address = resolve(&listener.host, listener.port)
        .map_err(|error| format!("listener {}: {error}", listener.name))?;
    let advertised = config.advertised_listeners.iter();
    let advertised = advertised.chain(&config.advertised_controller_listeners);
    let advertised = advertised.clone().find(|advertised| advertised.name == listener.name);
    let (host, port) = match advertised {
        Some(advertised) => (advertised.host.clone(), advertised.port),
        None => (listener.host.clone(), listener.port),
    };
    let host = if host.is_empty() { machine_name() } else { host };
    Ok(ListenerSetup {
        name: listener.name.as_str().into(),
        address,
        advertised_host: host.into(),
        advertised_port: (port != 0).then_some(port),
        security_protocol: node::SecurityProtocol(listener.protocol.protocol_number()),
    })
}

/// The address to bind. An empty host is every interface.
pub(crate) fn resolve(host: &str, port: u16) -> Result<SocketAddr, String> {
    let host = match host {
        "" => every_address(),
        host => host,
    };
    let found = (host, port).to_socket_addrs().map(|mut addresses| addresses.next());
    match found {
        Ok(Some(address)) => Ok(address),
        Ok(None) => Err(format!("{host} has no address")),
        Err(error) => Err(format!("cannot resolve {host}: {error}")),
    }
}

/// Every address of this machine, as an empty host means it: an IPv6 socket takes IPv4 connections
/// too, where the kernel has IPv6 at all.
fn every_address() -> &'static str {
    #[allow(clippy::disallowed_methods)] // Before the machines start there is nobody to do it.
    let has_ipv6 = std::fs::exists("/proc/net/if_inet6").unwrap_or(false);
    if has_ipv6 { "::" } else { "0.0.0.0" }
}

/// What others are told where no host is configured: the name that this machine's first address
/// has, with its domain if there is one (`InetAddress.getLocalHost().getCanonicalHostName()`).
pub(crate) fn machine_name() -> String {
    let name = dns_lookup::get_hostname().unwrap_or_else(|_| "localhost".to_owned());
    let addresses = |name: &str| -> Vec<IpAddr> {
        let found = (name, 0).to_socket_addrs().into_iter().flatten();
        found.map(|found| found.ip()).collect()
    };
    let own = addresses(&name);
    // Of a name that leads nowhere nobody has anything.
    let Some(own) = own.iter().find(|address| address.is_ipv4()).or(own.first()) else {
        return "localhost".to_owned();
    };
    // Some networks name every address, and know no address of such a name.
    let canonical = dns_lookup::lookup_addr(own).ok();
    canonical.filter(|canonical| addresses(canonical).contains(own)).unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BROKER: &str = "process.roles=broker\nnode.id=1\nlisteners=PLAINTEXT://127.0.0.1:9092";
    const CONTROLLER: &str = "process.roles=controller\nnode.id=9\nlisteners=C://127.0.0.1:9093";

    fn refusal(node: &str, protocols: &str, more: &str) -> Option<String> {
        let file = format!(
            "{node}\ncontroller.quorum.voters=9@127.0.0.1:9093\ncontroller.listener.names=C\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,{protocols}\n{more}"
        );
        listeners(&BrokerConfig::parse(file.as_bytes()).expect("is valid")).err()
    }

    #[test]
    fn contradictory_inter_broker_protocols_are_refused() {
        let more = "listeners=SSL://127.0.0.1:9092\nsecurity.inter.broker.protocol=SSL";
        let message = refusal(BROKER, "C:PLAINTEXT,SSL:PLAINTEXT", more).expect("is refused");
        assert!(message.starts_with("the inter-broker listener SSL is"), "{message}");
    }

    #[test]
    fn a_secure_protocol_that_the_node_does_not_use_is_accepted() {
        assert_eq!(refusal(BROKER, "C:PLAINTEXT,D:SSL", "controller.listener.names=C,D"), None);
        assert_eq!(refusal(CONTROLLER, "C:PLAINTEXT", "security.inter.broker.protocol=SSL"), None);
    }
}
