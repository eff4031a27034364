//! Java's JKS format. The library's `KeyStore::load` is not used: it needs an ASCII password, and
//! a corrupt chain length makes it abort the process.

use std::collections::BTreeMap;

use jks::common::{PRIVATE_KEY_TAG, TRUSTED_CERT_TAG, VERSION_01, WHITENER_MESSAGE};
use jks::decoder::Decoder;
use jks::{KeyStoreError, keyprotector};
use pkcs8::der::Decode;
use pkcs12::pbe_params::EncryptedPrivateKeyInfo;
use rustls::pki_types::PrivateKeyDer;
use sha1::{Digest, Sha1};

use super::{Certificates, KeyEntry};

/// The encrypted key, if any, and the certificates of each alias.
type Entries = BTreeMap<String, (Option<Vec<u8>>, Certificates)>;

pub(super) fn keys(
    bytes: &[u8],
    password: &str,
    key_password: &str,
) -> Result<Vec<KeyEntry>, String> {
    let mut keys = Vec::new();
    for (alias, (key, chain)) in load(bytes, Some(password), "ssl.keystore.password")? {
        let Some(key) = key else { continue };
        // `decrypt` panics on malformed input.
        EncryptedPrivateKeyInfo::from_der(&key).map_err(|_| format!("malformed key {alias:?}"))?;
        match keyprotector::decrypt(&key, &utf16(key_password), <[u8]>::to_vec) {
            Ok(key) => keys.push(KeyEntry { key: PrivateKeyDer::Pkcs8(key.into()), chain }),
            Err(KeyStoreError::InvalidDigest) => {
                return Err(format!("wrong ssl.key.password for {alias:?}"));
            }
            Err(error) => return Err(format!("cannot read the key {alias:?}: {error}")),
        }
    }
    Ok(keys)
}

/// The trusted entries and, as in Java, the leaf of each key entry.
pub(super) fn trusted(bytes: &[u8], password: Option<&str>) -> Result<Certificates, String> {
    let entries = load(bytes, password, "ssl.truststore.password")?;
    Ok(entries.into_values().filter_map(|(_, chain)| chain.into_iter().next()).collect())
}

/// Without a password the checksum is not verified, as in Java.
fn load(bytes: &[u8], password: Option<&str>, password_key: &str) -> Result<Entries, String> {
    let (content, checksum) = bytes.split_last_chunk::<20>().ok_or("the store is truncated")?;
    if let Some(password) = password {
        let keyed = Sha1::new().chain_update(utf16(password)).chain_update(WHITENER_MESSAGE);
        if keyed.chain_update(content).finalize()[..] != checksum[..] {
            return Err(format!("wrong {password_key}, or the store is corrupt"));
        }
    }
    decode(content).map_err(|error| format!("invalid JKS store: {error}"))
}

fn decode(mut content: &[u8]) -> jks::Result<Entries> {
    let (mut decoder, mut entries) = (Decoder::new(&mut content), Entries::new());
    let (_magic, version) = (decoder.read_u32()?, decoder.read_u32()?);
    for _ in 0..decoder.read_u32()? {
        let (tag, alias, _created) =
            (decoder.read_u32()?, decoder.read_string()?, decoder.read_u64()?);
        let (key, count) = match tag {
            // A key is framed as certificates were in version 1.
            PRIVATE_KEY_TAG => {
                (Some(decoder.read_certificate(VERSION_01)?.content), decoder.read_u32()?)
            }
            TRUSTED_CERT_TAG => (None, 1),
            _ => return Err(KeyStoreError::UnknownEntryTag(tag)),
        };
        let chain = (0..count).map(|_| Ok(decoder.read_certificate(version)?.content.into()));
        entries.insert(alias, (key, chain.collect::<jks::Result<_>>()?));
    }
    Ok(entries)
}

fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_store_or_a_corrupt_chain_length_is_an_error() {
        let store = |chain_length: u32| {
            let words = |words: &[u32]| words.iter().flat_map(|it| it.to_be_bytes()).collect();
            let head: Vec<u8> = words(&[0xfeed_feed, VERSION_01, 1, PRIVATE_KEY_TAG]);
            [head, vec![0; 10], words(&[0, chain_length, 4, 7]), vec![0; 20]].concat()
        };
        let valid = store(1);
        assert_eq!(trusted(&valid, None).unwrap(), [vec![0, 0, 0, 7].into()]);
        assert!(trusted(&store(u32::MAX), None).is_err());
        assert!((0..valid.len()).all(|length| trusted(&valid[..length], None).is_err()));
    }

    proptest::proptest! {
        /// The checksum is valid, so the damage reaches the parser of the encrypted key.
        #[test]
        fn a_damaged_key_entry_is_an_error(
            encrypted in proptest::collection::vec(0u8.., 0..60),
            changes in proptest::collection::vec((0usize..200, 0u8..8), 0..3),
        ) {
            let algorithm = b"\x30\x0e\x06\x0a\x2b\x06\x01\x04\x01\x2a\x02\x11\x01\x01\x05\x00";
            let length = u8::try_from(encrypted.len()).unwrap();
            let key = [&[0x30, 18 + length], &algorithm[..], &[4, length], &encrypted].concat();
            let head = [0xfeed_feed, VERSION_01, 1, PRIVATE_KEY_TAG].map(u32::to_be_bytes).concat();
            let mut store = [head, vec![0; 13], vec![20 + length], key, vec![0; 4]].concat();
            for (at, value) in changes {
                store.get_mut(at).into_iter().for_each(|byte| *byte = value);
            }
            let keyed = Sha1::new().chain_update(utf16("pw")).chain_update(WHITENER_MESSAGE);
            let checksum = keyed.chain_update(&store).finalize();
            store.extend(checksum);
            assert!(keys(&store, "pw", "pw").unwrap_or_default().is_empty());
        }
    }
}
