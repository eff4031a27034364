//! The `ssl.*` properties that do not name a store.

use base::SortedMap;

/// Properties without a listener prefix.
pub(crate) type Properties = SortedMap<String, String>;

/// Settings that select a Java implementation, with the values that this crate is equivalent to.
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
