//! Key and trust stores (`DefaultSslEngineFactory`). No error message contains a secret.

mod jks;
mod pem;
mod pkcs12;

use std::collections::BTreeMap;

use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::CertifiedKey;

use crate::certificate::Certificate;
use crate::properties::{Properties, get};

const STORE_BYTES_MAX: u64 = 16 << 20;

type Certificates = Vec<CertificateDer<'static>>;

/// A private key with its certificate chain, leaf first.
struct KeyEntry {
    key: PrivateKeyDer<'static>,
    chain: Certificates,
}

enum Format {
    Pem,
    Jks,
    Pkcs12,
}

/// The certificates that `ssl.truststore.*` trusts, or the system's if there is no trust store.
///
/// # Errors
/// A message that names the setting and the cause.
pub fn trusted_certificates(
    properties: &BTreeMap<String, String>,
) -> Result<Vec<CertificateDer<'static>>, String> {
    Ok(trust_store(properties)?.unwrap_or_else(|| rustls_native_certs::load_native_certs().certs))
}

pub(crate) fn trust_store(properties: &Properties) -> Result<Option<Certificates>, String> {
    const INLINE: &str = "ssl.truststore.certificates";
    const LOCATION: &str = "ssl.truststore.location";
    let password = get(properties, "ssl.truststore.password");
    let (source, loaded) = match (get(properties, INLINE), get(properties, LOCATION)) {
        (Some(_), Some(_)) => return Err(format!("set only one of {INLINE} and {LOCATION}")),
        (None, None) if password.is_some() => {
            return Err(format!("ssl.truststore.password is set without {LOCATION}"));
        }
        (None, None) => return Ok(None),
        (Some(text), None) => (INLINE.to_owned(), pem::certificates(text)),
        (None, Some(path)) => {
            let file = read(properties, "ssl.truststore.type", path);
            let loaded = file.and_then(|(format, bytes)| match format {
                Format::Pem => pem::certificates(&String::from_utf8_lossy(&bytes)),
                Format::Jks => jks::trusted(&bytes, password),
                Format::Pkcs12 => pkcs12::trusted(&bytes, password.unwrap_or_default()),
            });
            (format!("{LOCATION} {path:?}"), loaded)
        }
    };
    let checked = loaded.and_then(|certificates| {
        if certificates.is_empty() {
            return Err("contains no certificate".to_owned());
        }
        certificates.iter().try_for_each(|der| Certificate::parse(der).map(drop))?;
        Ok(Some(certificates))
    });
    checked.map_err(|cause| format!("{source}: {cause}"))
}

/// The first usable key of `ssl.keystore.*`, if there is a key store.
pub(crate) fn key_store(properties: &Properties) -> Result<Option<CertifiedKey>, String> {
    const KEY: &str = "ssl.keystore.key";
    const CHAIN: &str = "ssl.keystore.certificate.chain";
    const LOCATION: &str = "ssl.keystore.location";
    let password = get(properties, "ssl.keystore.password").unwrap_or_default();
    let key_password = get(properties, "ssl.key.password");
    let (source, entries) = match [KEY, CHAIN, LOCATION].map(|key| get(properties, key)) {
        [None, None, None] => return Ok(None),
        [Some(key), Some(chain), None] => (KEY.to_owned(), pem::keys(key, chain, key_password)),
        [None, None, Some(path)] => {
            let file = read(properties, "ssl.keystore.type", path);
            let entries = file.and_then(|(format, bytes)| match format {
                Format::Pem => {
                    let text = String::from_utf8_lossy(&bytes);
                    pem::keys(&text, &text, key_password)
                }
                Format::Jks => jks::keys(&bytes, password, key_password.unwrap_or(password)),
                Format::Pkcs12 => pkcs12::keys(&bytes, password),
            });
            (format!("{LOCATION} {path:?}"), entries)
        }
        _ => return Err(format!("set either {LOCATION}, or both {KEY} and {CHAIN}")),
    };
    let first_usable = entries.and_then(|entries| {
        let usable = entries.into_iter().map(certify).reduce(Result::or);
        usable.unwrap_or_else(|| Err("contains no private key".to_owned()))
    });
    first_usable.map(Some).map_err(|cause| format!("{source}: {cause}"))
}

fn certify(KeyEntry { key, chain }: KeyEntry) -> Result<CertifiedKey, String> {
    let key = any_supported_type(&key).map_err(
        |_| "unsupported private key; use RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519",
    )?;
    let leaf = Certificate::parse(chain.first().ok_or("the private key has no certificate")?)?;
    if key.public_key().as_deref() != Some(leaf.public_key().raw) {
        return Err(format!("the private key does not match {leaf}"));
    }
    leaf.check_validity(UnixTime::now())?;
    Ok(CertifiedKey::new(chain, key))
}

/// Reads a store. As in Java, JKS and PKCS12 are told apart by content: keytool writes PKCS12
/// by default, even to a file named `.jks`.
#[allow(clippy::disallowed_methods)] // This never runs on a core.
fn read(properties: &Properties, type_key: &str, path: &str) -> Result<(Format, Vec<u8>), String> {
    let kind = get(properties, type_key).unwrap_or("JKS").to_ascii_uppercase();
    if !["JKS", "PKCS12", "PEM"].contains(&kind.as_str()) {
        return Err(format!("{type_key}={kind:?} is not supported; use JKS, PKCS12 or PEM"));
    }
    let metadata = std::fs::metadata(path).map_err(|error| error.to_string())?;
    if !metadata.is_file() || metadata.len() > STORE_BYTES_MAX {
        return Err(format!("not a regular file of at most {STORE_BYTES_MAX} bytes"));
    }
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    let format = match bytes[..] {
        _ if kind == "PEM" => Format::Pem,
        [0xfe, 0xed, 0xfe, 0xed, ..] => Format::Jks,
        [0x30, ..] => Format::Pkcs12,
        _ => return Err(format!("not a JKS or PKCS12 store; a PEM file needs {type_key}=PEM")),
    };
    Ok((format, bytes))
}
