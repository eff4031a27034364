//! The `corelane.admin.*` settings.

use std::net::IpAddr;

use base::HostPort;
use config::{BrokerConfig, Pairs, Value};

use crate::access::Access;

const PASSWORD: &str = "corelane.admin.password";

/// The admin listener of a node.
#[derive(derive_more::Debug)]
// Omits the TLS properties, which include passwords.
#[debug("Settings {{ address: {address:?}, .. }}")]
pub struct Settings {
    /// Where it listens. An empty host is every interface.
    pub address: HostPort,
    /// Who may read what.
    pub access: Access,
    /// Its `ssl.*` properties, if it uses TLS.
    pub tls: Option<Pairs>,
    records_enabled: bool,
}

impl Settings {
    /// None if the listener is off.
    ///
    /// # Errors
    /// A message that names the invalid setting.
    pub fn read(config: &BrokerConfig) -> Result<Option<Self>, String> {
        let listener = config.simple.corelane_admin_listener.as_deref().unwrap_or_default();
        if listener.is_empty() {
            return Ok(None);
        }
        let address = parse_address(listener).ok_or_else(|| {
            format!("invalid corelane.admin.listener '{listener}': expected HOST:PORT")
        })?;
        let access = match config.settings().get(PASSWORD) {
            Some(Value::Text(password)) => credentials(config, password)?,
            _ if config::is_secured(config) => Access::ProbesOnly,
            _ if is_loopback(&address.host) => Access::Local,
            _ => Access::Open,
        };
        let tls = config.simple.corelane_admin_tls_enable;
        let tls = tls.then(|| config::admin_tls_properties(config));
        let records_enabled = config.simple.corelane_admin_records_enable;
        Ok(Some(Self { address, access, tls, records_enabled }))
    }

    /// Why records cannot be browsed. They are never served to anonymous remote clients.
    pub(crate) fn records_denial(&self) -> Option<&'static str> {
        match self.access {
            _ if !self.records_enabled => {
                Some("record browsing is off: set corelane.admin.records.enable=true")
            }
            Access::Local | Access::Password(_) => None,
            Access::Open | Access::ProbesOnly => {
                Some("record browsing needs corelane.admin.password or a loopback listener")
            }
        }
    }

    /// The console's address when the listener has this port.
    pub fn url(&self, port: u16) -> String {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let host = if self.address.host.is_empty() { "localhost" } else { &self.address.host };
        format!("{scheme}://{}/", HostPort::new(host, port))
    }

    /// What the operator should know at startup.
    pub fn warning(&self) -> Option<&'static str> {
        match self.access {
            Access::ProbesOnly => Some(
                "the admin listener serves only its probes: a secured node needs \
                 corelane.admin.password",
            ),
            Access::Password(_) if self.tls.is_none() && !is_loopback(&self.address.host) => Some(
                "the admin password crosses the network unencrypted: set \
                 corelane.admin.tls.enable=true",
            ),
            Access::Open => Some(
                "anyone who can reach the admin listener can read topic names, group ids and \
                 client addresses: set corelane.admin.password",
            ),
            Access::Password(_) | Access::Local => None,
        }
    }
}

fn credentials(config: &BrokerConfig, password: &str) -> Result<Access, String> {
    let username = config.simple.corelane_admin_username.as_deref().unwrap_or_default();
    if username.is_empty() || username.contains(':') {
        return Err("corelane.admin.username must not be empty or contain a colon".to_owned());
    }
    if password.is_empty() {
        return Err(format!("{PASSWORD} is empty: set a password or remove the setting"));
    }
    if config::has_placeholder(password) {
        return Err(format!("{PASSWORD} has a placeholder that no config provider has resolved"));
    }
    Ok(Access::password(username, password))
}

fn parse_address(text: &str) -> Option<HostPort> {
    let (host, port) = text.rsplit_once(':')?;
    let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    let host = match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']').filter(|host| host.parse::<IpAddr>().is_ok())?,
        None => Some(host).filter(|host| host.bytes().all(is_name))?,
    };
    Some(HostPort::new(host, port.parse().ok()?))
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}
