//! Java's JKS format: big-endian entries, a keyed SHA-1 checksum, and Sun's key protection.

use base::SortedMap;
use openssl::sha;

use super::pbe::{Encrypted, utf16};
use super::{Certificates, KeyEntry, private_key};

const VERSION_1: u32 = 1;
/// Each certificate is preceded by the name of its type.
const VERSION_2: u32 = 2;
const PRIVATE_KEY_TAG: u32 = 1;
const TRUSTED_CERT_TAG: u32 = 2;
/// The format hashes this between the password and the content.
const CHECKSUM_SALT: &[u8] = b"Mighty Aphrodite";
const KEY_PROTECTOR: &str = "1.3.6.1.4.1.42.2.17.1.1";
const SHA1_BYTES: usize = 20;
const TRUNCATED: &str = "the store is truncated";

/// The encrypted key, if any, and the certificates of each alias.
type Entries = SortedMap<String, (Option<Vec<u8>>, Certificates)>;

pub(super) fn keys(
    bytes: &[u8],
    password: &str,
    key_password: &str,
) -> Result<Vec<KeyEntry>, String> {
    let mut keys = Vec::new();
    for (alias, (key, chain)) in load(bytes, Some(password), "ssl.keystore.password")? {
        let Some(key) = key else { continue };
        let key = decrypt(&key, key_password, &alias)?;
        keys.push(KeyEntry { key: private_key(&key), alias: Some(alias), chain });
    }
    Ok(keys)
}

/// The trusted entries and, as in Java, the leaf of each key entry.
pub(super) fn trusted(
    bytes: &[u8],
    password: Option<&str>,
    password_key: &str,
) -> Result<Certificates, String> {
    let entries = load(bytes, password, password_key)?;
    Ok(entries.into_values().filter_map(|(_, chain)| chain.into_iter().next()).collect())
}

/// Without a password the checksum is not verified, as in Java.
fn load(bytes: &[u8], password: Option<&str>, password_key: &str) -> Result<Entries, String> {
    let (content, checksum) = bytes.split_last_chunk::<SHA1_BYTES>().ok_or(TRUNCATED)?;
    if password.is_some_and(|it| sha1(&[&utf16(it), CHECKSUM_SALT, content]) != *checksum) {
        return Err(format!("wrong {password_key}, or the store is corrupt"));
    }
    decode(content).map_err(|error| format!("invalid JKS store: {error}"))
}

fn decode(content: &[u8]) -> Result<Entries, String> {
    let (mut fields, mut entries) = (Fields(content), Entries::new());
    let (_magic, version) = (fields.u32()?, fields.u32()?);
    if ![VERSION_1, VERSION_2].contains(&version) {
        return Err(format!("unknown version {version}"));
    }
    for _ in 0..fields.u32()? {
        let (tag, alias, _created) = (fields.u32()?, fields.string()?, fields.array::<8>()?);
        let (key, count) = match tag {
            PRIVATE_KEY_TAG => (Some(fields.bytes()?.to_vec()), fields.u32()?),
            TRUSTED_CERT_TAG => (None, 1),
            _ => return Err(format!("unknown entry tag {tag}")),
        };
        let mut chain = Certificates::new();
        for _ in 0..count {
            if version == VERSION_2 {
                fields.string()?;
            }
            chain.push(fields.bytes()?.to_vec().into());
        }
        entries.insert(alias, (key, chain));
    }
    Ok(entries)
}

/// The protected data is a salt, the encrypted key and a checksum. Each block of the key stream is
/// the hash of the password and the previous block, starting from the salt.
fn decrypt(protected: &[u8], password: &str, alias: &str) -> Result<Vec<u8>, String> {
    let malformed = || format!("malformed key {alias:?}");
    let Encrypted { algorithm, data, .. } =
        yasna::parse_ber(protected, Encrypted::read_key).map_err(|_| malformed())?;
    if algorithm != KEY_PROTECTOR {
        return Err(format!("cannot read the key {alias:?}: unsupported algorithm {algorithm}"));
    }
    let (salt, rest) = data.split_first_chunk::<SHA1_BYTES>().ok_or_else(malformed)?;
    let (encrypted, checksum) = rest.split_last_chunk::<SHA1_BYTES>().ok_or_else(malformed)?;
    let hash = |bytes: &[u8]| sha1(&[&utf16(password), bytes]);
    let stream = std::iter::successors(Some(*salt), |block| Some(hash(block))).skip(1).flatten();
    let key: Vec<u8> = encrypted.iter().zip(stream).map(|(byte, mask)| byte ^ mask).collect();
    if hash(&key) != *checksum {
        return Err(format!("wrong ssl.key.password for {alias:?}"));
    }
    Ok(key)
}

/// The unread part of a store.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8], &'static str> {
        self.0.split_off(..length).ok_or(TRUNCATED)
    }

    fn array<const LENGTH: usize>(&mut self) -> Result<[u8; LENGTH], &'static str> {
        self.take(LENGTH)?.try_into().map_err(|_| TRUNCATED)
    }

    fn u32(&mut self) -> Result<u32, &'static str> {
        self.array().map(u32::from_be_bytes)
    }

    fn bytes(&mut self) -> Result<&'a [u8], &'static str> {
        let length = self.u32()?;
        self.take(length as usize)
    }

    fn string(&mut self) -> Result<String, &'static str> {
        let length = u16::from_be_bytes(self.array()?);
        Ok(String::from_utf8_lossy(self.take(length.into())?).into_owned())
    }
}

fn sha1(parts: &[&[u8]]) -> [u8; SHA1_BYTES] {
    let mut hash = sha::Sha1::new();
    parts.iter().for_each(|part| hash.update(part));
    hash.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_store_or_a_corrupt_chain_length_is_an_error() {
        let store = |chain_length: u32| {
            let words = |words: &[u32]| words.iter().flat_map(|it| it.to_be_bytes()).collect();
            let head: Vec<u8> = words(&[0xfeed_feed, VERSION_1, 1, PRIVATE_KEY_TAG]);
            [head, vec![0; 10], words(&[0, chain_length, 4, 7]), vec![0; 20]].concat()
        };
        let valid = store(1);
        assert_eq!(trusted(&valid, None, "").unwrap(), [vec![0, 0, 0, 7].into()]);
        assert!(trusted(&store(u32::MAX), None, "").is_err());
        assert!((0..valid.len()).all(|length| trusted(&valid[..length], None, "").is_err()));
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
            let head = [0xfeed_feed, VERSION_1, 1, PRIVATE_KEY_TAG].map(u32::to_be_bytes).concat();
            let mut store = [head, vec![0; 13], vec![20 + length], key, vec![0; 4]].concat();
            for (at, value) in changes {
                store.get_mut(at).into_iter().for_each(|byte| *byte = value);
            }
            store.extend(sha1(&[&utf16("pw"), CHECKSUM_SALT, &store]));
            assert!(keys(&store, "pw", "pw").unwrap_or_default().is_empty());
        }
    }
}
