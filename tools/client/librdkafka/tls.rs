//! librdkafka's TLS keys, which become stores in PEM text.

use std::path::Path;
use std::{fs, io};

use super::translation::Translation;

/// In place of a location, the system's certificate authorities.
pub(crate) const SYSTEM_AUTHORITIES: &str = "probe";
pub(super) const TRUSTED: &str = "ssl.truststore.certificates";
pub(super) const STORE_KEYS: [&str; 6] = [CA[0], CA[1], KEY[0], KEY[1], CHAIN[0], CHAIN[1]];

const CA: Source = ["ssl.ca.location", "ssl.ca.pem"];
const KEY: Source = ["ssl.key.location", "ssl.key.pem"];
const CHAIN: Source = ["ssl.certificate.location", "ssl.certificate.pem"];
const VERIFICATION: &str = "enable.ssl.certificate.verification";
const HOST_CHECK: &str = "ssl.endpoint.identification.algorithm";

/// The key of a path, and the key of the text itself.
type Source = [&'static str; 2];
/// PEM text with the key that gave it.
type Pem = (&'static str, String);

pub(super) fn translate(it: &mut Translation) -> Result<(), String> {
    it.refuse(&[
        ("ssl.crl.location", &[]),
        ("ssl.curves.list", &[]),
        ("ssl.sigalgs.list", &[]),
        ("ssl.engine.location", &[]),
        ("ssl.providers", &["default", "default,legacy"]),
    ])?;
    if !it.is_true(VERIFICATION) {
        it.ignore(&[VERIFICATION], "certificates are always verified; set ssl.ca.location");
    }
    if it.is(HOST_CHECK, &["none"]) {
        it.pairs.insert(HOST_CHECK.to_owned(), String::new());
    }
    if let Some(java) = it.first_set(&["ssl.truststore.location", TRUSTED]) {
        it.ignore(&CA, &format!("{java} is set"));
    } else if let Some(pem) = authorities(it, CA)? {
        it.add(TRUSTED, pem);
    }
    if let Some(java) = it.first_set(&["ssl.keystore.location", "ssl.keystore.key"]) {
        it.ignore([KEY, CHAIN].as_flattened(), &format!("{java} is set"));
        return Ok(());
    }
    match (pem(it, KEY, read_file)?, pem(it, CHAIN, read_file)?) {
        (Some(key), Some(chain)) => {
            it.add("ssl.keystore.key", key);
            it.add("ssl.keystore.certificate.chain", chain);
            Ok(())
        }
        (Some((key, _)), None) => Err(format!("{key} needs {}", CHAIN.join(" or "))),
        (None, Some((key, _))) => Err(format!("{key} needs {}", KEY.join(" or "))),
        (None, None) => Ok(()),
    }
}

/// `None` stands for those of the system.
pub(super) fn authorities(it: &Translation, source: Source) -> Result<Option<Pem>, String> {
    match source.map(|key| it.get(key)) {
        [Some(SYSTEM_AUTHORITIES), None] => Ok(None),
        _ => pem(
            it,
            source,
            |path| if path.is_dir() { read_directory(path) } else { read_file(path) },
        ),
    }
}

/// Refuses empty text, which would leave the system's authorities trusted or the client anonymous.
fn pem(
    it: &Translation,
    [location, inline]: Source,
    read: fn(&Path) -> io::Result<String>,
) -> Result<Option<Pem>, String> {
    let (key, text) = match (it.pairs.get(location).map(|it| it.trim()), it.pairs.get(inline)) {
        (Some(_), Some(_)) => return Err(format!("set only one of {location} and {inline}")),
        (Some(path), None) if path.contains("-----BEGIN") => {
            return Err(format!("{location} takes a path; use {inline}"));
        }
        (Some(path), None) => {
            let text = read(Path::new(path));
            (location, text.map_err(|error| format!("{location} {path:?}: {error}"))?)
        }
        (None, Some(text)) => (inline, text.clone()),
        (None, None) => return Ok(None),
    };
    if text.trim().is_empty() {
        Err(format!("{key} has no PEM text"))
    } else {
        Ok(Some((key, text)))
    }
}

fn read_file(path: &Path) -> io::Result<String> {
    Ok(text_file::decode_lossy(&text_file::read_bytes(path)?) + "\n")
}

/// Like OpenSSL, trusts only the files that `openssl rehash` has named.
fn read_directory(path: &Path) -> io::Result<String> {
    let mut text = String::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if let Some((hash, number)) = entry.file_name().to_string_lossy().split_once('.')
            && hash.len() == 8
            && u32::from_str_radix(hash, 16).and(number.parse::<u32>()).is_ok()
            && entry.path().is_file()
        {
            text += &read_file(&entry.path())?;
        }
    }
    if text.is_empty() {
        Err(io::Error::other("run `openssl rehash` on the directory"))
    } else {
        Ok(text)
    }
}
