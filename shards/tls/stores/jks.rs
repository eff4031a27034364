//! Java's JKS format.

use jks::common::WHITENER_MESSAGE;
use jks::{KeyStore, KeyStoreError, KeyStoreOptions};
use rustls::pki_types::PrivateKeyDer;
use sha1::{Digest, Sha1};

use super::{Certificates, KeyEntry};

pub(super) fn keys(
    bytes: &[u8],
    password: &str,
    key_password: &str,
) -> Result<Vec<KeyEntry>, String> {
    let store = load(bytes, Some(password), "ssl.keystore.password")?;
    let entry = |alias: &String| match store.get_private_key_entry(alias, &utf16(key_password)) {
        Ok(entry) => Ok(KeyEntry {
            key: PrivateKeyDer::Pkcs8(entry.private_key.into()),
            chain: entry.certificate_chain.into_iter().map(|it| it.content.into()).collect(),
        }),
        Err(KeyStoreError::InvalidDigest) => Err(format!("wrong ssl.key.password for {alias:?}")),
        Err(error) => Err(format!("cannot read the key {alias:?}: {error}")),
    };
    store.aliases().iter().filter(|alias| store.is_private_key_entry(alias)).map(entry).collect()
}

/// The trusted entries and, as in Java, the leaf of each key entry.
pub(super) fn trusted(bytes: &[u8], password: Option<&str>) -> Result<Certificates, String> {
    let store = load(bytes, password, "ssl.truststore.password")?;
    let certificate = |alias: &String| match store.get_trusted_certificate_entry(alias) {
        Ok(entry) => Some(entry.certificate),
        Err(_) => store.get_private_key_entry_certificate_chain(alias).ok()?.into_iter().next(),
    };
    Ok(store.aliases().iter().filter_map(certificate).map(|it| it.content.into()).collect())
}

/// Without a password the checksum is not verified, as in Java.
fn load(bytes: &[u8], password: Option<&str>, password_key: &str) -> Result<KeyStore, String> {
    // The library verifies the checksum only after it has allocated by the file's length fields,
    // and only for ASCII passwords.
    let (content, checksum) = bytes.split_last_chunk::<20>().ok_or("the store is truncated")?;
    let checksum_for = |password: &str| {
        let keyed = Sha1::new().chain_update(utf16(password)).chain_update(WHITENER_MESSAGE);
        keyed.chain_update(content).finalize()
    };
    if password.is_some_and(|password| checksum_for(password)[..] != checksum[..]) {
        return Err(format!("wrong {password_key}, or the store is corrupt"));
    }
    let mut store = KeyStore::with_options(KeyStoreOptions {
        ordered_aliases: true,
        case_exact_aliases: true,
        password_bytes: <[u8]>::to_vec,
        ..KeyStoreOptions::default()
    });
    let unlocked = [content, &checksum_for("")[..]].concat();
    store.load(&unlocked[..], &[]).map_err(|error| format!("invalid JKS store: {error}"))?;
    Ok(store)
}

fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}
