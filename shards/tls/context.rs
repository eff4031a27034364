//! The loaded TLS settings of one listener (`SslFactory`).

use std::collections::BTreeMap;
use std::sync::Arc;

use api::TlsListener;
use rustls::client::{Resumption, UnbufferedClientConnection};
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, UnbufferedServerConnection};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig, Side};

use crate::certificate::{Certificate, distinguished_name};
use crate::mapping::MappingRules;
use crate::properties::{self, Properties, is};
use crate::session::Session;
use crate::stores;
use crate::trust::Verifier;

/// Creates the sessions of a listener. They are never resumed, so each verifies its peer against
/// the current trust store.
#[derive(Debug)]
pub struct Context {
    listener: TlsListener,
    key: Option<Arc<CertifiedKey>>,
    verifier: Arc<Verifier>,
    rules: Option<Arc<MappingRules>>,
    server: Option<Arc<ServerConfig>>,
    client: Arc<ClientConfig>,
}

/// The configuration for the `ssl.*` properties of a Kafka client.
///
/// # Errors
/// A message that names the setting and the cause.
pub fn client_config(properties: &BTreeMap<String, String>) -> Result<Arc<ClientConfig>, String> {
    let listener = TlsListener {
        name: Arc::default(),
        inbound: false,
        outbound: true,
        identifies_clients: false,
        properties: properties.clone(),
    };
    Ok(Context::load(&listener)?.client)
}

/// The configuration of a server with these `ssl.*` properties.
///
/// # Errors
/// A message that names the setting and the cause.
pub fn server_config(properties: &BTreeMap<String, String>) -> Result<Arc<ServerConfig>, String> {
    let listener = TlsListener {
        name: Arc::default(),
        inbound: true,
        outbound: false,
        identifies_clients: false,
        properties: properties.clone(),
    };
    Ok(Context::load(&listener)?.server.expect("an inbound listener has a server side"))
}

impl Context {
    /// Starts the server side of a connection.
    ///
    /// # Errors
    /// If the listener is only used for outbound connections.
    pub fn accept(&self) -> Result<Session, String> {
        let config = self.server.clone().ok_or("the listener has no key store loaded")?;
        let connection = UnbufferedServerConnection::new(config).map_err(|it| it.to_string())?;
        Ok(Session::server(connection, self.rules.clone()))
    }

    /// Starts the client side of a connection.
    ///
    /// # Errors
    /// If `host` is neither a DNS name nor an IP address.
    pub fn connect(&self, host: &str) -> Result<Session, String> {
        let name = ServerName::try_from(host).map_err(|error| format!("{host:?}: {error}"))?;
        let connection = UnbufferedClientConnection::new(Arc::clone(&self.client), name.to_owned());
        connection.map(Session::client).map_err(|error| error.to_string())
    }

    pub(crate) fn load(listener: &TlsListener) -> Result<Self, String> {
        let properties = &listener.properties;
        properties::check_supported(properties)?;
        let rules = properties.get("ssl.principal.mapping.rules").map_or("DEFAULT", String::as_str);
        let rules = listener.identifies_clients.then(|| MappingRules::parse(rules)).transpose()?;
        let key = stores::key_store(properties)?.map(Arc::new);
        let trusted = if listener.outbound || verifies_clients(properties) {
            stores::trusted_certificates(properties)?
        } else {
            stores::trust_store(properties)?.unwrap_or_default()
        };
        let verifier = Arc::new(Verifier::new(properties, trusted));
        let server = listener.inbound.then(|| server(properties, key.clone(), &verifier));
        Ok(Self {
            listener: listener.clone(),
            server: server.transpose()?.map(Arc::new),
            client: Arc::new(client(properties, key.clone(), &verifier)?),
            rules: rules.map(Arc::new),
            key,
            verifier,
        })
    }

    /// Checks that replacing `old` does not lock out clients or other nodes (KIP-226, KIP-978).
    pub(crate) fn check_replaces(&self, old: &Self) -> Result<(), String> {
        let allows = |key| is(&self.listener.properties, key, "true");
        if let (Some(old), Some(new)) = (old.leaf(), self.leaf()) {
            if distinguished_name(old.subject()) != distinguished_name(new.subject())
                && !allows("ssl.allow.dn.changes")
            {
                return Err(format!("{new} cannot replace {old} without ssl.allow.dn.changes"));
            }
            let kept = new.alternative_names();
            if let Some(lost) = old.alternative_names().iter().find(|name| !kept.contains(name))
                && !allows("ssl.allow.san.changes")
            {
                return Err(format!("{new} cannot drop {lost:?} without ssl.allow.san.changes"));
            }
        }
        // The old settings stand for those of the other nodes, unless they already fail.
        if self.listener.outbound && old.check_trusts(old).is_ok() {
            let both_ways = old.check_trusts(self).and_then(|()| self.check_trusts(old));
            both_ways.map_err(|cause| format!("connections between nodes would fail: {cause}"))?;
        }
        Ok(())
    }

    /// Logs the certificate in use, and settings that are likely mistakes.
    pub(crate) fn log_loaded(&self) {
        let (listener, leaf) = (&*self.listener.name, self.leaf());
        let subject = leaf.as_ref().map(|leaf| distinguished_name(leaf.subject()));
        let serial = leaf.as_ref().map(|leaf| leaf.raw_serial_as_string());
        let expires = leaf.as_ref().map(|leaf| leaf.validity().not_after.to_string());
        tracing::info!(listener, subject, serial, expires, "loaded TLS settings");
        let suites = properties::unsupported_suites(&self.listener.properties);
        if !suites.is_empty() {
            tracing::warn!(listener, ?suites, "these ssl.cipher.suites are not supported");
        }
        if self.listener.outbound
            && let Err(cause) = self.check_trusts(self)
        {
            tracing::warn!(listener, "nodes with this trust store will reject this node: {cause}");
        }
    }

    fn check_trusts(&self, peer: &Self) -> Result<(), String> {
        let chain = peer.key.as_ref().and_then(|key| key.cert.split_first());
        let Some((leaf, rest)) = chain else { return Ok(()) };
        if peer.listener.inbound {
            self.verifier.verify_chain(leaf, rest, Side::Server, UnixTime::now())?;
        }
        if verifies_clients(&self.listener.properties) {
            self.verifier.verify_chain(leaf, rest, Side::Client, UnixTime::now())?;
        }
        Ok(())
    }

    fn leaf(&self) -> Option<Certificate<'_>> {
        Certificate::parse(self.key.as_ref()?.cert.first()?).ok()
    }
}

fn verifies_clients(properties: &Properties) -> bool {
    ["required", "requested"].iter().any(|mode| is(properties, "ssl.client.auth", mode))
}

fn server(
    properties: &Properties,
    key: Option<Arc<CertifiedKey>>,
    verifier: &Arc<Verifier>,
) -> Result<ServerConfig, String> {
    let key = key.ok_or("no key store: set ssl.keystore.location or ssl.keystore.key")?;
    let builder = ServerConfig::builder_with_provider(properties::provider(properties))
        .with_protocol_versions(&properties::versions(properties)?)
        .map_err(|error| error.to_string())?;
    let builder = match verifies_clients(properties) {
        true => builder.with_client_cert_verifier(verifier.clone()),
        false => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
    config.ignore_client_order = true;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

fn client(
    properties: &Properties,
    key: Option<Arc<CertifiedKey>>,
    verifier: &Arc<Verifier>,
) -> Result<ClientConfig, String> {
    let builder = ClientConfig::builder_with_provider(properties::provider(properties))
        .with_protocol_versions(&properties::versions(properties)?)
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(verifier.clone());
    let mut config = match key {
        Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Ok(config)
}
