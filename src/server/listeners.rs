//! Resolves the configured listeners to socket addresses.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

use config::{BrokerConfig, Listener};
use node::ListenerSetup;

pub(crate) struct Listeners {
    pub(crate) broker: Vec<ListenerSetup>,
    pub(crate) controller: Vec<ListenerSetup>,
}

/// Resolves all listeners. Fails on an unsupported security setting or an unknown host.
pub(crate) fn listeners(config: &BrokerConfig) -> Result<Listeners, String> {
    config::check_security_settings(config)?;
    let is_controller =
        |listener: &&Listener| config.controller_listener_names.contains(&listener.name);
    let (controller, broker): (Vec<_>, Vec<_>) = config.listeners.iter().partition(is_controller);
    let set_up = |listeners: Vec<&Listener>| -> Result<Vec<ListenerSetup>, String> {
        listeners.into_iter().map(|listener| setup(config, listener)).collect()
    };
    Ok(Listeners { broker: set_up(broker)?, controller: set_up(controller)? })
}

/// The address of the admin listener, if it is on. Also validates its other settings and its store.
pub(crate) fn admin_address(config: &BrokerConfig) -> Result<Option<SocketAddr>, String> {
    let Some(settings) = console::Settings::read(config)? else { return Ok(None) };
    let tls = settings.tls.as_ref().map(tls::server_config).transpose();
    let tls = tls.map_err(|error| error.to_string());
    let address = tls.and_then(|_| resolve(&settings.address.host, settings.address.port));
    address.map(Some).map_err(|error| format!("corelane.admin.listener: {error}"))
}

/// The kernel shortens a listen queue without an error.
pub(crate) fn backlog_warning(config: &BrokerConfig) -> Option<String> {
    #[allow(clippy::disallowed_methods)] // Runs before the shards start.
    let allowed = std::fs::read_to_string("/proc/sys/net/core/somaxconn").ok()?;
    let (allowed, wanted) = (allowed.trim().parse::<i32>().ok()?, config.listen_backlog());
    (allowed < wanted).then(|| {
        format!(
            "net.core.somaxconn limits each listen queue to {allowed} connections, so a larger \
             burst waits for retransmissions: raise it to {wanted}"
        )
    })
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
    let host = if host.is_empty() { canonical_hostname() } else { host };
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
        "" => wildcard_address(),
        host => host,
    };
    let found = (host, port).to_socket_addrs().map(|mut addresses| addresses.next());
    match found {
        Ok(Some(address)) => Ok(address),
        Ok(None) => Err(format!("{host} has no address")),
        Err(error) => Err(format!("cannot resolve {host}: {error}")),
    }
}

/// The wildcard address. If the kernel has IPv6, one dual-stack socket also accepts IPv4.
fn wildcard_address() -> &'static str {
    #[allow(clippy::disallowed_methods)] // Runs before the shards start.
    let has_ipv6 = std::fs::exists("/proc/net/if_inet6").unwrap_or(false);
    if has_ipv6 { "::" } else { "0.0.0.0" }
}

/// The default advertised host, like Java's `InetAddress.getLocalHost().getCanonicalHostName()`.
pub(crate) fn canonical_hostname() -> String {
    let name = dns_lookup::get_hostname().unwrap_or_else(|_| "localhost".to_owned());
    let addresses = |name: &str| -> Vec<IpAddr> {
        let found = (name, 0).to_socket_addrs().into_iter().flatten();
        found.map(|found| found.ip()).collect()
    };
    let own = addresses(&name);
    // Clients could not connect to a host name that does not resolve.
    let Some(own) = own.iter().find(|address| address.is_ipv4()).or(own.first()) else {
        return "localhost".to_owned();
    };
    // Reverse DNS may return a name that does not resolve back to the address.
    let canonical = dns_lookup::lookup_addr(own).ok();
    canonical.filter(|canonical| addresses(canonical).contains(own)).unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BROKER: &str = "process.roles=broker\nnode.id=1\nlisteners=PLAINTEXT://127.0.0.1:9092";
    const CONTROLLER: &str = "process.roles=controller\nnode.id=9\nlisteners=C://127.0.0.1:9093";

    fn setup_error(node: &str, protocols: &str, more: &str) -> Option<String> {
        let file = format!(
            "{node}\ncontroller.quorum.voters=9@127.0.0.1:9093\ncontroller.listener.names=C\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,{protocols}\n{more}"
        );
        listeners(&BrokerConfig::parse(file.as_bytes()).expect("is valid")).err()
    }

    #[test]
    fn contradictory_inter_broker_protocols_are_refused() {
        let more = "listeners=SSL://127.0.0.1:9092\nsecurity.inter.broker.protocol=SSL";
        let message = setup_error(BROKER, "C:PLAINTEXT,SSL:PLAINTEXT", more).expect("is refused");
        assert!(message.starts_with("the inter-broker listener SSL is"), "{message}");
    }

    #[test]
    fn a_secure_protocol_that_the_node_does_not_use_is_accepted() {
        assert_eq!(setup_error(BROKER, "C:PLAINTEXT,D:SSL", "controller.listener.names=C,D"), None);
        assert_eq!(
            setup_error(CONTROLLER, "C:PLAINTEXT", "security.inter.broker.protocol=SSL"),
            None
        );
    }
}
