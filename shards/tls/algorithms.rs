//! The protocol versions and algorithms that the settings and the JVM options leave enabled.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, SupportedKxGroup, ring};
use rustls::version::{TLS12, TLS13};
use rustls::{NamedGroup, Side, SupportedCipherSuite, SupportedProtocolVersion};

use crate::disabled::Disabled;
use crate::java::SystemProperties;
use crate::properties::{Properties, get};
use crate::signature::{SCHEMES, Scheme};

const DISABLED: &str = "jdk.tls.disabledAlgorithms";
const SUITES: &str = "ssl.cipher.suites";

/// What one side of a connection may negotiate, in the order of preference.
pub(crate) struct Algorithms {
    pub(crate) provider: Arc<CryptoProvider>,
    pub(crate) versions: Vec<&'static SupportedProtocolVersion>,
    pub(crate) schemes: Vec<Scheme>,
}

impl Algorithms {
    pub(crate) fn new(
        properties: &Properties,
        java: &SystemProperties,
        side: Side,
    ) -> Result<Self, String> {
        let disabled = Disabled::read(java, &[DISABLED])?;
        let option = |name: &str| (format!("-D{name}"), java.get(name));
        let side = if side == Side::Server { "server" } else { "client" };
        #[allow(deprecated, reason = "ring has no post-quantum key exchange; see docs/tls.md")]
        let mut provider = ring::default_provider();
        #[cfg(target_arch = "x86_64")]
        if crate::avx512::is_available() {
            crate::avx512::replace_suites(&mut provider.cipher_suites);
        }
        let suites = match get(properties, SUITES) {
            Some(names) => (SUITES.to_owned(), Some(names)),
            None => option(&format!("jdk.tls.{side}.cipherSuites")),
        };
        let suites_key = suites.0.clone();
        provider.cipher_suites = select(&provider.cipher_suites, suite_name, suites, &disabled)?;
        provider
            .kx_groups
            .retain(|it| group_bits(*it).is_none_or(|bits| !disabled.has_key("EC", bits)));
        let group_name = |it: &&dyn SupportedKxGroup| format!("{:?}", it.name());
        let groups = option("jdk.tls.namedGroups");
        provider.kx_groups = select(&provider.kx_groups, group_name, groups, &disabled)?;
        let schemes = option(&format!("jdk.tls.{side}.SignatureSchemes"));
        let schemes = select(&SCHEMES, |it| it.name.to_owned(), schemes, &disabled)?;
        let mut versions = versions(properties, &disabled)?;
        versions.retain(|version| provider.cipher_suites.iter().any(|it| it.version() == *version));
        if versions.is_empty() {
            return Err(format!("{suites_key} has no supported suite for the enabled protocols"));
        }
        Ok(Self { provider: Arc::new(provider), versions, schemes })
    }
}

/// The entries of `ssl.cipher.suites` that are never negotiated.
pub(crate) fn unsupported_suites(properties: &Properties) -> Vec<&str> {
    let names = get(properties, SUITES).into_iter().flat_map(|it| it.split(',')).map(str::trim);
    names.filter(|name| ring::ALL_CIPHER_SUITES.iter().all(|it| suite_name(it) != *name)).collect()
}

/// The algorithms that a setting lists, or else all, without the disabled ones.
fn select<T: Copy>(
    all: &[T],
    name: impl Fn(&T) -> String,
    (key, listed): (String, Option<&str>),
    disabled: &Disabled,
) -> Result<Vec<T>, String> {
    let find = |wanted: &str| all.iter().find(|it| name(it).eq_ignore_ascii_case(wanted.trim()));
    let mut selected = match listed.map(|it| it.trim_matches('"')) {
        Some(names) => names.split(',').filter_map(find).copied().collect(),
        None => all.to_vec(),
    };
    if selected.is_empty() && listed.is_some() {
        let supported: Vec<String> = all.iter().map(name).collect();
        return Err(format!("{key} has no supported entry; use {}", supported.join(", ")));
    }
    selected.retain(|it| !disabled.has(&name(it)));
    if selected.is_empty() {
        return Err(format!("{DISABLED} disables every supported entry of {key}"));
    }
    Ok(selected)
}

/// Older versions may be listed: Java disables them too.
fn versions(
    properties: &Properties,
    disabled: &Disabled,
) -> Result<Vec<&'static SupportedProtocolVersion>, String> {
    const KEY: &str = "ssl.enabled.protocols";
    let mut versions = Vec::new();
    for name in get(properties, KEY).unwrap_or("TLSv1.2,TLSv1.3").split(',').map(str::trim) {
        match name {
            _ if disabled.has(name) => {}
            "TLSv1.2" => versions.push(&TLS12),
            "TLSv1.3" => versions.push(&TLS13),
            "TLSv1.1" | "TLSv1" | "SSLv3" | "SSLv2Hello" => {}
            _ => return Err(format!("{KEY}: unknown protocol {name:?}")),
        }
    }
    if versions.is_empty() {
        return Err(format!("{KEY} must include TLSv1.2 or TLSv1.3, and {DISABLED} must allow it"));
    }
    Ok(versions)
}

/// The IANA name, which Java uses.
fn suite_name(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}

/// Java does not count X25519 as `EC`, so no limit on the size applies to it.
fn group_bits(group: &dyn SupportedKxGroup) -> Option<u32> {
    match group.name() {
        NamedGroup::secp256r1 => Some(256),
        NamedGroup::secp384r1 => Some(384),
        _ => None,
    }
}
