//! The PKCS12 format.

use p12_keystore::error::Error;
use p12_keystore::{CertificateBag, KeyStore, KeyStoreEntry, Pkcs12Archive, Pkcs12ImportPolicy};
use rustls::pki_types::PrivateKeyDer;

use super::{Certificates, KeyEntry};

pub(super) fn keys(bytes: &[u8], password: &str) -> Result<Vec<KeyEntry>, String> {
    let store = KeyStore::from_pkcs12(bytes, password, Pkcs12ImportPolicy::Strict)
        .map_err(|error| message(&error, "ssl.keystore.password"))?;
    let entries = store.entries().filter_map(|(_, entry)| match entry {
        KeyStoreEntry::PrivateKeyChain(entry) => Some(KeyEntry {
            key: PrivateKeyDer::Pkcs8(entry.key().as_der().to_vec().into()),
            chain: entry.certs().iter().map(|it| it.as_der().to_vec().into()).collect(),
        }),
        _ => None,
    });
    Ok(entries.collect())
}

/// The trusted entries and, as in Java, the leaf of each key entry, but not the rest of its chain.
/// OpenSSL marks no entry as trusted, so a store without keys is trusted as a whole.
pub(super) fn trusted(bytes: &[u8], password: &str) -> Result<Certificates, String> {
    let store = Pkcs12Archive::from_pkcs12(bytes, password)
        .map_err(|error| message(&error, "ssl.truststore.password"))?;
    let is_trusted =
        |bag: &&CertificateBag| bag.trusted || bag.local_key_id.is_some() || store.keys.is_empty();
    Ok(store.certs.iter().filter(is_trusted).map(|it| it.cert.as_der().to_vec().into()).collect())
}

fn message(error: &Error, password_key: &str) -> String {
    match error {
        Error::MacError(_) => format!("wrong {password_key}, or the store is corrupt"),
        Error::UnpadError | Error::Pkcs5Error(_) => {
            format!("cannot decrypt an entry: all PKCS12 entries must use {password_key}")
        }
        _ => format!("invalid PKCS12 store: {error}"),
    }
}
