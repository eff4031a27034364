//! Key and trust stores (`DefaultSslEngineFactory`). No error message contains a secret.

mod jks;
mod pbe;
mod pem;
mod pkcs12;

use openssl::pkey::{PKey, Private};
use rustls::pki_types::{CertificateDer, UnixTime};

use crate::certificate::Certificate;
use crate::java::SystemProperties;
use crate::properties::{Properties, get};
use crate::signature::KeyType;

const TRUST_STORE_KEYS: [&str; 2] = ["ssl.truststore.certificates", "ssl.truststore.location"];

type Certificates = Vec<CertificateDer<'static>>;

/// The key that a node presents.
pub(crate) struct Identity {
    pub(crate) key: PKey<Private>,
    pub(crate) leaf: Certificate,
    pub(crate) issuers: Certificates,
    /// The reason for each unusable key of the store.
    pub(crate) rejected: Vec<String>,
}

/// A private key with its certificate chain, leaf first.
struct KeyEntry {
    alias: Option<String>,
    key: Result<PKey<Private>, String>,
    chain: Certificates,
}

enum Format {
    Pem,
    Jks,
    Pkcs12,
}

/// The name of a setting, and its value.
type Setting<'a> = (&'static str, Option<&'a str>);

/// The files that a listener's stores come from.
pub(crate) fn paths(properties: &Properties, java: &SystemProperties) -> Vec<String> {
    let [inline, location] = TRUST_STORE_KEYS.map(|key| get(properties, key));
    let default = java.get("javax.net.ssl.trustStore").filter(|_| inline.is_none());
    let paths = [get(properties, "ssl.keystore.location"), location.or(default)];
    paths.into_iter().flatten().map(str::to_owned).collect()
}

/// The certificates of `ssl.truststore.*`, if there is a trust store.
pub(crate) fn trust_store(properties: &Properties) -> Result<Option<Vec<Certificate>>, String> {
    let [inline, location] = TRUST_STORE_KEYS;
    let [kind, password] =
        ["ssl.truststore.type", "ssl.truststore.password"].map(|it| (it, get(properties, it)));
    let (source, loaded) = match (get(properties, inline), get(properties, location)) {
        (Some(_), Some(_)) => return Err(format!("set only one of {inline} and {location}")),
        (None, None) if password.1.is_some() => {
            return Err(format!("ssl.truststore.password is set without {location}"));
        }
        (None, None) => return Ok(None),
        (Some(text), None) => (inline.to_owned(), pem::certificates(text).and_then(parse_all)),
        (None, Some(path)) => (format!("{location} {path:?}"), read_trusted(path, kind, password)),
    };
    loaded.map(Some).map_err(|cause| format!("{source}: {cause}"))
}

/// For a listener without a trust store. An empty value usually comes from an unset variable, and
/// must not admit the clients of every public CA. Kafka does not start with one either.
pub(crate) fn reject_empty_trust_store(properties: &Properties) -> Result<(), String> {
    match TRUST_STORE_KEYS.iter().find(|key| properties.contains_key(**key)) {
        Some(key) => Err(format!("{key} is empty, and ssl.client.auth needs a trust store")),
        None => Ok(()),
    }
}

/// The certificates of `-Djavax.net.ssl.trustStore`, if it is set. Java falls back to its bundled
/// CAs if the file is missing, which would trust more than the operator intended.
pub(crate) fn java_trust_store(
    java: &SystemProperties,
) -> Result<Option<Vec<Certificate>>, String> {
    let option = |name: &'static str| (name, java.get(name.trim_start_matches("-D")));
    let (name, provider) = option("-Djavax.net.ssl.trustStoreProvider");
    if provider.is_some_and(|it| !["SUN", "SunJSSE"].contains(&it)) {
        return Err(format!("{name}: Java providers cannot be loaded"));
    }
    let Some(path) = java.get_even_if_empty("javax.net.ssl.trustStore") else { return Ok(None) };
    let kind = option("-Djavax.net.ssl.trustStoreType");
    let loaded = read_trusted(path, kind, option("-Djavax.net.ssl.trustStorePassword"));
    loaded.map(Some).map_err(|cause| format!("-Djavax.net.ssl.trustStore {path:?}: {cause}"))
}

pub(crate) fn system_certificates() -> Vec<Certificate> {
    let found = rustls_native_certs::load_native_certs().certs;
    found.iter().filter_map(|der| Certificate::parse(der).ok()).collect()
}

/// The certificates of a PEM file, in their order.
pub(crate) fn pem_file(path: &str) -> Result<Vec<Certificate>, String> {
    read_trusted(path, ("", Some("PEM")), ("", None))
}

/// The first usable key of `ssl.keystore.*`, if there is a key store.
pub(crate) fn key_store(properties: &Properties) -> Result<Option<Identity>, String> {
    const KEY: &str = "ssl.keystore.key";
    const CHAIN: &str = "ssl.keystore.certificate.chain";
    const LOCATION: &str = "ssl.keystore.location";
    const TYPE: &str = "ssl.keystore.type";
    let password = get(properties, "ssl.keystore.password").unwrap_or_default();
    let key_password = get(properties, "ssl.key.password");
    let (source, entries) = match [KEY, CHAIN, LOCATION].map(|key| get(properties, key)) {
        [None, None, None] => return Ok(None),
        [Some(key), Some(chain), None] => (KEY.to_owned(), pem::keys(key, chain, key_password)),
        [None, None, Some(path)] => {
            let file = read(path, (TYPE, get(properties, TYPE)));
            let entries = file.and_then(|(format, bytes)| match format {
                Format::Pem => {
                    let text = text_file::decode_lossy(&bytes);
                    pem::keys(&text, &text, key_password)
                }
                Format::Jks => jks::keys(&bytes, password, key_password.unwrap_or(password)),
                Format::Pkcs12 => pkcs12::keys(&bytes, password, key_password.unwrap_or(password)),
            });
            (format!("{LOCATION} {path:?}"), entries)
        }
        _ => return Err(format!("set either {LOCATION}, or both {KEY} and {CHAIN}")),
    };
    let (mut first, mut rejected) = (None, Vec::new());
    for entry in entries.map_err(|cause| format!("{source}: {cause}"))? {
        let alias = entry.alias.as_ref().map(|it| format!(", alias {it:?}")).unwrap_or_default();
        match validate_key_entry(entry) {
            Ok(identity) => first = first.or(Some(identity)),
            Err(cause) => rejected.push(format!("{source}{alias}: {cause}")),
        }
    }
    match first {
        Some(identity) => Ok(Some(Identity { rejected, ..identity })),
        None if rejected.is_empty() => Err(format!("{source}: contains no private key")),
        None => Err(rejected.join("; ")),
    }
}

fn validate_key_entry(KeyEntry { key, chain, .. }: KeyEntry) -> Result<Identity, String> {
    let key = key?;
    KeyType::of(&key)?;
    let (leaf, issuers) = chain.split_first().ok_or("the private key has no certificate")?;
    let leaf = Certificate::parse(leaf)?;
    if !leaf.public_key().is_ok_and(|public| public.public_eq(&key)) {
        return Err(format!("the private key does not match {leaf}"));
    }
    leaf.check_validity(UnixTime::now())?;
    Ok(Identity { key, leaf, issuers: issuers.to_vec(), rejected: Vec::new() })
}

/// Parses PKCS #8, PKCS #1 or SEC 1.
fn private_key(der: &[u8]) -> Result<PKey<Private>, String> {
    let key = PKey::private_key_from_der(der).ok();
    let key = key.or_else(|| PKey::private_key_from_der(&as_version_1(der)?).ok());
    key.ok_or_else(|| "malformed private key".to_owned())
}

/// OpenSSL 3.0 does not read version 2 of PKCS #8, which only adds the public key.
fn as_version_1(pkcs8: &[u8]) -> Option<Vec<u8>> {
    let fields = yasna::parse_ber(pkcs8, |it| it.collect_sequence_of(|it| it.read_der())).ok()?;
    let [_version, algorithm, key, ..] = fields.as_slice() else { return None };
    Some(yasna::construct_der(|writer| {
        writer.write_sequence(|fields| {
            fields.next().write_u8(0);
            fields.next().write_der(algorithm);
            fields.next().write_der(key);
        });
    }))
}

fn read_trusted(
    path: &str,
    kind: Setting<'_>,
    (password_key, password): Setting<'_>,
) -> Result<Vec<Certificate>, String> {
    parse_all(match read(path, kind)? {
        (Format::Pem, bytes) => pem::certificates(&text_file::decode_lossy(&bytes))?,
        (Format::Jks, bytes) => jks::trusted(&bytes, password, password_key)?,
        (Format::Pkcs12, bytes) => pkcs12::trusted(&bytes, password, password_key)?,
    })
}

fn parse_all(certificates: Certificates) -> Result<Vec<Certificate>, String> {
    if certificates.is_empty() {
        return Err("contains no certificate (PEM in UTF-16 needs a byte order mark)".to_owned());
    }
    certificates.iter().map(|der| Certificate::parse(der)).collect()
}

/// Reads a store. As in Java, the content distinguishes JKS from PKCS12: keytool writes PKCS12 by
/// default, even to a file named `.jks`.
fn read(path: &str, (type_key, kind): Setting<'_>) -> Result<(Format, Vec<u8>), String> {
    let kind = kind.unwrap_or("JKS").to_ascii_uppercase();
    if !["JKS", "PKCS12", "PEM"].contains(&kind.as_str()) {
        return Err(format!("{type_key}={kind:?} is not supported; use JKS, PKCS12 or PEM"));
    }
    let bytes = crate::file::read(path)?;
    let format = match bytes[..] {
        _ if kind == "PEM" => Format::Pem,
        [0xfe, 0xed, 0xfe, 0xed, ..] => Format::Jks,
        [0x30, ..] => Format::Pkcs12,
        _ => return Err(format!("not a JKS or PKCS12 store; a PEM file needs {type_key}=PEM")),
    };
    Ok((format, bytes))
}
