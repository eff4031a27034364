//! The `ssl.*` properties that do not name a store.

use std::collections::BTreeMap;
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

/// Properties without a listener prefix.
pub(crate) type Properties = BTreeMap<String, String>;

/// Settings that select a Java implementation, with the values that match what is done here.
const IMPLEMENTATIONS: &[(&str, &[&str])] = &[
    ("ssl.engine.factory.class", &["org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"]),
    ("ssl.provider", &["SunJSSE"]),
    ("ssl.protocol", &["TLS", "TLSv1.2", "TLSv1.3", "SSL"]),
    ("ssl.keymanager.algorithm", &["SunX509", "NewSunX509", "PKIX"]),
    ("ssl.trustmanager.algorithm", &["PKIX", "SunPKIX", "SunX509", "X509", "X.509"]),
    ("ssl.endpoint.identification.algorithm", &["https"]),
    ("ssl.client.auth", &["none", "requested", "required"]),
    (
        "ssl.secure.random.implementation",
        &["NativePRNG", "NativePRNGBlocking", "NativePRNGNonBlocking", "DRBG", "SHA1PRNG"],
    ),
];

/// A value without surrounding white space, unless that leaves nothing.
pub(crate) fn get<'a>(properties: &'a Properties, key: &str) -> Option<&'a str> {
    properties.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
}

pub(crate) fn is(properties: &Properties, key: &str, value: &str) -> bool {
    get(properties, key).is_some_and(|set| set.eq_ignore_ascii_case(value))
}

/// Rejects settings that cannot be honoured. The keys have no listener prefix.
///
/// # Errors
/// A message that names the setting and its supported values.
pub fn check_supported(properties: &Properties) -> Result<(), String> {
    for (key, supported) in IMPLEMENTATIONS {
        if let Some(value) = get(properties, key)
            && !supported.iter().any(|one| one.eq_ignore_ascii_case(value))
        {
            return Err(format!("{key}={value:?} is not supported; use {}", supported.join(", ")));
        }
    }
    Ok(())
}

/// Only an explicitly empty value turns host name verification off.
pub(crate) fn verifies_host_names(properties: &Properties) -> bool {
    properties.get("ssl.endpoint.identification.algorithm").is_none_or(|it| !it.trim().is_empty())
}

/// The enabled protocol versions. Older ones may be listed: Java disables them too.
pub(crate) fn versions(
    properties: &Properties,
) -> Result<Vec<&'static SupportedProtocolVersion>, String> {
    const KEY: &str = "ssl.enabled.protocols";
    let mut versions = Vec::new();
    for name in get(properties, KEY).unwrap_or("TLSv1.2,TLSv1.3").split(',').map(str::trim) {
        match name {
            "TLSv1.2" => versions.push(&TLS12),
            "TLSv1.3" => versions.push(&TLS13),
            "TLSv1.1" | "TLSv1" | "SSLv3" | "SSLv2Hello" => {}
            _ => return Err(format!("{KEY}: unknown protocol {name:?}")),
        }
    }
    if versions.is_empty() {
        return Err(format!("{KEY} must include TLSv1.2 or TLSv1.3"));
    }
    let suites = &provider(properties).cipher_suites;
    versions.retain(|version| suites.iter().any(|suite| suite.version() == *version));
    if versions.is_empty() {
        let supported: Vec<String> = ring::ALL_CIPHER_SUITES.iter().map(suite_name).collect();
        return Err(format!(
            "ssl.cipher.suites has no supported suite for the enabled protocols; use {}",
            supported.join(", ")
        ));
    }
    Ok(versions)
}

/// The algorithms, limited to `ssl.cipher.suites` and in that order.
pub(crate) fn provider(properties: &Properties) -> Arc<CryptoProvider> {
    #[allow(deprecated, reason = "ring has no post-quantum key exchange; docs/tls.md says so")]
    let mut provider = ring::default_provider();
    if let Some(names) = get(properties, "ssl.cipher.suites") {
        provider.cipher_suites = names.split(',').filter_map(suite).collect();
    }
    Arc::new(provider)
}

/// The entries of `ssl.cipher.suites` that are never negotiated.
pub(crate) fn unsupported_suites(properties: &Properties) -> Vec<&str> {
    let names = get(properties, "ssl.cipher.suites").into_iter().flat_map(|it| it.split(','));
    names.filter(|name| suite(name).is_none()).collect()
}

fn suite(name: &str) -> Option<SupportedCipherSuite> {
    ring::ALL_CIPHER_SUITES.iter().find(|suite| suite_name(suite) == name.trim()).copied()
}

/// The IANA name, which Java uses.
fn suite_name(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}
