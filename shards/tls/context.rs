//! The loaded TLS settings of one listener (`SslFactory`).

use std::sync::Arc;

use io_api::TlsListener;
use rustls::client::{Resumption, UnbufferedClientConnection};
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, UnbufferedServerConnection};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig, Side};

use crate::algorithms::{self, Algorithms};
use crate::certificate::Certificate;
use crate::java::SystemProperties;
use crate::mapping::MappingRules;
use crate::properties::{self, Properties, is};
use crate::renewal;
use crate::session::Session;
use crate::signature::{Scheme, SigningKey};
use crate::stores::{self, Identity};
use crate::trust::Trust;
use crate::verifier::Verifier;

/// Creates the sessions of a listener. They are never resumed, so each verifies its peer against
/// the current trust store.
#[derive(derive_more::Debug)]
#[debug("Context {{ listener: {listener:?}, .. }}")]
pub struct Context {
    listener: TlsListener,
    identity: Option<Identity>,
    trust: Arc<Trust>,
    /// Whether `trust` has the operating system's certificates, because no trust store is set.
    trusts_system: bool,
    rules: Option<Arc<MappingRules>>,
    server: Option<Arc<ServerConfig>>,
    /// An error matters only once the listener is used for outbound connections.
    client: Result<Arc<ClientConfig>, String>,
}

/// The configuration for the `ssl.*` properties of a Kafka client.
///
/// # Errors
/// A setting is invalid, or a store cannot be loaded.
pub fn client_config(properties: &Properties) -> Result<Arc<ClientConfig>, String> {
    client_config_with(properties, &SystemProperties::from_environment()?)
}

/// [`client_config`] with explicit JVM options.
///
/// # Errors
/// A setting is invalid, or a store cannot be loaded.
pub fn client_config_with(
    properties: &Properties,
    java: &SystemProperties,
) -> Result<Arc<ClientConfig>, String> {
    let listener = TlsListener {
        name: Arc::default(),
        inbound: false,
        outbound: true,
        identifies_clients: false,
        properties: properties.clone(),
    };
    Context::load(&listener, java)?.client
}

/// The configuration of a server with these `ssl.*` properties.
///
/// # Errors
/// A setting is invalid, or a store cannot be loaded.
pub fn server_config(properties: &Properties) -> Result<Arc<ServerConfig>, String> {
    let listener = server_listener("", properties.clone());
    let context = Context::load(&listener, &SystemProperties::from_environment()?)?;
    Ok(context.server.expect("an inbound listener has a server side"))
}

/// The settings of a server that does not speak Kafka's protocol.
pub(crate) fn server_listener(name: &str, properties: Properties) -> TlsListener {
    let name = name.into();
    TlsListener { name, inbound: true, outbound: false, identifies_clients: false, properties }
}

impl Context {
    /// Starts the server side of a connection.
    ///
    /// # Errors
    /// If the listener is only used for outbound connections.
    pub fn accept(&self) -> Result<Session, String> {
        let config = self.server.clone().ok_or("the listener has no key store loaded")?;
        let connection =
            UnbufferedServerConnection::new(config).map_err(|error| error.to_string())?;
        Ok(Session::server(connection, self.rules.clone()))
    }

    /// Starts the client side of a connection.
    ///
    /// # Errors
    /// If `host` is neither a DNS name nor an IP address.
    pub fn connect(&self, host: &str) -> Result<Session, String> {
        let name = ServerName::try_from(host).map_err(|error| format!("{host:?}: {error}"))?;
        let connection = UnbufferedClientConnection::new(self.client.clone()?, name.to_owned());
        Ok(Session::client(connection.map_err(|error| error.to_string())?))
    }

    /// The configuration of outbound connections, for a blocking client.
    ///
    /// # Errors
    /// If the listener's settings are not valid for a client.
    pub fn client(&self) -> Result<Arc<ClientConfig>, String> {
        self.client.clone()
    }

    /// The configuration of inbound connections, for a blocking server.
    pub fn server(&self) -> Option<Arc<ServerConfig>> {
        self.server.clone()
    }

    /// Whether the listener requests client certificates.
    pub fn verifies_clients(&self) -> bool {
        self.server.is_some() && verifies_clients(&self.listener.properties)
    }

    /// Verifies the chain in a PEM file as if a client had presented it. Returns the user name,
    /// unless that comes from SASL.
    ///
    /// # Errors
    /// Why the client would be rejected.
    pub fn check_client(&self, path: &str) -> Result<Option<String>, String> {
        let chain = stores::pem_file(path)?;
        let (leaf, issuers) = chain.split_first().expect("a store has a certificate");
        let issuers: Vec<_> = issuers.iter().map(|it| it.der.clone()).collect();
        self.trust.verify(leaf, &issuers, Side::Client, UnixTime::now())?;
        self.rules.as_ref().map(|rules| rules.principal(leaf.subject())).transpose()
    }

    pub(crate) fn load(listener: &TlsListener, java: &SystemProperties) -> Result<Self, String> {
        let properties = &listener.properties;
        properties::check_supported(properties)?;
        let rules = properties.get("ssl.principal.mapping.rules").map_or("DEFAULT", String::as_str);
        let rules = listener.identifies_clients.then(|| MappingRules::parse(rules));
        let rules = rules.transpose()?;
        let identity = stores::key_store(properties)?;
        let verifies_peers = listener.outbound || verifies_clients(properties);
        let mut trusted = stores::trust_store(properties)?;
        if verifies_peers {
            java.reject_revocation_checks()?;
        }
        if verifies_peers && trusted.is_none() {
            trusted = stores::java_trust_store(java)?;
        }
        let trusts_system = verifies_peers && trusted.is_none();
        if trusts_system && listener.inbound && verifies_clients(properties) {
            stores::reject_empty_trust_store(properties)?;
        }
        let trusted = trusted.or_else(|| trusts_system.then(stores::system_certificates));
        let trust = Arc::new(Trust::new(trusted.unwrap_or_default(), java)?);
        let server = listener.inbound.then(|| server(properties, java, identity.as_ref(), &trust));
        let server = server.transpose()?.map(Arc::new);
        let client = match client(properties, java, identity.as_ref(), &trust) {
            Err(cause) if listener.outbound => return Err(cause),
            client => client.map(Arc::new),
        };
        let (listener, rules) = (listener.clone(), rules.map(Arc::new));
        Ok(Self { listener, identity, trust, trusts_system, rules, server, client })
    }

    /// Checks that replacing `old` does not lock out clients or other nodes (KIP-226, KIP-978).
    pub(crate) fn check_replaces(&self, old: &Self) -> Result<(), String> {
        self.check_keeps_names(old)?;
        // Assume that the other nodes still have the old settings, unless those already fail.
        if self.listener.outbound && old.check_trusts(old).is_ok() {
            let both_ways = old.check_trusts(self).and_then(|()| self.check_trusts(old));
            both_ways.map_err(|cause| format!("connections between nodes would fail: {cause}"))?;
        }
        Ok(())
    }

    /// Loads the same settings from the current files. Unlike in a dynamic update, the old and the
    /// new stores need not trust each other: the files of the other nodes change too.
    pub(crate) fn renewed(&self) -> Result<Self, String> {
        let java = SystemProperties::from_environment()?;
        let new = Self::load(&self.listener, &java)?;
        // An expired certificate has no peers left to lock out.
        if self.leaf().is_some_and(|leaf| leaf.check_validity(UnixTime::now()).is_ok()) {
            new.check_keeps_names(self)?;
            if let (true, Some(old), Some(own)) =
                (self.listener.inbound, &self.identity, &new.identity)
            {
                let loses_trust =
                    self.check_trusts(self).is_ok() && new.check_trusts(&new).is_err();
                let checked = renewal::check(old, own, loses_trust, &java);
                checked.map_err(|cause| format!("clients would reject this node: {cause}"))?;
            }
        }
        if self.listener.outbound && self.check_trusts(self).is_ok() {
            let trusted = new.check_trusts(&new);
            trusted.map_err(|cause| format!("connections between nodes would fail: {cause}"))?;
        }
        Ok(new)
    }

    fn check_keeps_names(&self, old: &Self) -> Result<(), String> {
        let allows = |key| is(&self.listener.properties, key, "true");
        if let (Some(old), Some(new)) = (old.leaf(), self.leaf()) {
            if old.subject().to_string() != new.subject().to_string()
                && !allows("ssl.allow.dn.changes")
            {
                return Err(format!("{new} cannot replace {old} without ssl.allow.dn.changes"));
            }
            let kept = new.alternative_names();
            if let Some(lost) = old.alternative_names().iter().find(|name| !kept.contains(name))
                && !allows("ssl.allow.san.changes")
            {
                return Err(format!("{new} cannot drop {lost} without ssl.allow.san.changes"));
            }
        }
        Ok(())
    }

    /// The first and the last valid second of the presented certificate that expires first.
    pub(crate) fn validity(&self) -> Option<[i64; 2]> {
        let Identity { leaf, issuers, .. } = self.identity.as_ref()?;
        let issuers = issuers.iter().filter_map(|der| Certificate::parse(der).ok());
        std::iter::once(leaf.valid).chain(issuers.map(|it| it.valid)).min_by_key(|[_, last]| *last)
    }

    /// Logs the certificate in use.
    pub(crate) fn log_loaded(&self) {
        let (listener, leaf) = (&*self.listener.name, self.leaf());
        let subject = leaf.map(|leaf| leaf.subject().to_string());
        let serial = leaf.and_then(|leaf| leaf.serial_number().to_bn().ok()).map(|number| {
            number.to_vec().iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(":")
        });
        let expires = leaf.map(|leaf| leaf.not_after().to_string());
        tracing::info!(listener, subject, serial, expires, "loaded TLS settings");
    }

    /// Each certificate or key that is or will be rejected, and settings that are likely mistakes.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let (mut warnings, now) = (Vec::new(), UnixTime::now());
        let suites = algorithms::unsupported_suites(&self.listener.properties);
        if !suites.is_empty() {
            warnings.push(format!("these ssl.cipher.suites are not supported: {suites:?}"));
        }
        if !self.trusts_system {
            warnings.extend(self.trust.unusable(now).iter().map(|it| format!("trust store: {it}")));
        } else if self.verifies_clients() {
            let text = "there is no trust store, so any CA of the operating system can issue \
                        client certificates; set ssl.truststore.location";
            warnings.push(text.to_owned());
        }
        if let Some(Identity { leaf, issuers, rejected, .. }) = &self.identity {
            warnings.extend(rejected.iter().cloned());
            let issuers = issuers.iter().map(|der| Certificate::parse(der)?.check_validity(now));
            let usage = self.listener.inbound.then(|| leaf.check_usage(Side::Server));
            let causes = issuers.chain(usage).filter_map(Result::err);
            warnings.extend(causes.map(|it| format!("peers may reject this node: {it}")));
        }
        if self.listener.outbound
            && let Err(cause) = self.check_trusts(self)
        {
            warnings.push(format!("nodes with this trust store will reject this node: {cause}"));
        }
        let name = self.listener.name.escape_debug();
        warnings.iter().map(|warning| format!("listener {name}: {warning}")).collect()
    }

    fn check_trusts(&self, peer: &Self) -> Result<(), String> {
        let Some(Identity { leaf, issuers, .. }) = &peer.identity else { return Ok(()) };
        if peer.listener.inbound {
            self.trust.verify(leaf, issuers, Side::Server, UnixTime::now())?;
        }
        if verifies_clients(&self.listener.properties) {
            self.trust.verify(leaf, issuers, Side::Client, UnixTime::now())?;
        }
        Ok(())
    }

    fn leaf(&self) -> Option<&Certificate> {
        self.identity.as_ref().map(|identity| &identity.leaf)
    }
}

fn verifies_clients(properties: &Properties) -> bool {
    ["required", "requested"].iter().any(|mode| is(properties, "ssl.client.auth", mode))
}

fn server(
    properties: &Properties,
    java: &SystemProperties,
    identity: Option<&Identity>,
    trust: &Arc<Trust>,
) -> Result<ServerConfig, String> {
    let identity = identity.ok_or("no key store: set ssl.keystore.location or ssl.keystore.key")?;
    let Algorithms { provider, versions, schemes } =
        Algorithms::new(properties, java, Side::Server)?;
    let resolver = resolver(identity, &schemes)?;
    let builder = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&versions)
        .map_err(|error| error.to_string())?;
    let verifier = Arc::new(Verifier::new(properties, Arc::clone(trust), schemes));
    let builder = match verifies_clients(properties) {
        true => builder.with_client_cert_verifier(verifier),
        false => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(resolver);
    config.ignore_client_order = true;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

fn client(
    properties: &Properties,
    java: &SystemProperties,
    identity: Option<&Identity>,
    trust: &Arc<Trust>,
) -> Result<ClientConfig, String> {
    let Algorithms { provider, versions, schemes } =
        Algorithms::new(properties, java, Side::Client)?;
    let resolver = identity.map(|identity| resolver(identity, &schemes)).transpose()?;
    let verifier = Arc::new(Verifier::new(properties, Arc::clone(trust), schemes));
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&versions)
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let mut config = match resolver {
        Some(resolver) => builder.with_client_cert_resolver(resolver),
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Ok(config)
}

fn resolver(identity: &Identity, schemes: &[Scheme]) -> Result<Arc<SingleCertAndKey>, String> {
    let chain = [&identity.leaf.der].into_iter().chain(&identity.issuers).cloned().collect();
    let key = Arc::new(SigningKey::new(&identity.key, schemes)?);
    Ok(Arc::new(CertifiedKey::new(chain, key).into()))
}
