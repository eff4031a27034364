//! PEM text. In a properties file its line breaks have become spaces or nothing, which PEM
//! libraries reject.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use openssl::pkey::{PKey, Private};

use super::pbe::load_legacy_ciphers;
use super::{Certificates, KeyEntry, private_key};

pub(super) fn certificates(text: &str) -> Result<Certificates, String> {
    let blocks = blocks(text)?.into_iter();
    Ok(blocks.filter(|(label, _)| *label == "CERTIFICATE").map(|(_, der)| der.into()).collect())
}

pub(super) fn keys(
    key_text: &str,
    chain_text: &str,
    password: Option<&str>,
) -> Result<Vec<KeyEntry>, String> {
    for (label, der) in blocks(key_text)? {
        let key = match label {
            "PRIVATE KEY" | "RSA PRIVATE KEY" | "EC PRIVATE KEY" => private_key(&der),
            "ENCRYPTED PRIVATE KEY" => {
                let password = password.ok_or("the key is encrypted: set ssl.key.password")?;
                decrypt(&der, password)
            }
            _ => continue,
        };
        return Ok(vec![KeyEntry { alias: None, key, chain: certificates(chain_text)? }]);
    }
    Ok(Vec::new())
}

/// The label and content of each block.
fn blocks(text: &str) -> Result<Vec<(&str, Vec<u8>)>, String> {
    if text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(
            "unsupported key encryption; convert the key with `openssl pkcs8 -topk8`".into()
        );
    }
    let blocks = text.split("-----BEGIN ").skip(1).map(|block| {
        let (label, rest) = block.split_once("-----")?;
        let base64: String = rest.split_once("-----END ")?.0.split_whitespace().collect();
        Some((label, STANDARD.decode(base64).ok()?))
    });
    blocks.collect::<Option<_>>().ok_or_else(|| "malformed PEM block".to_owned())
}

fn decrypt(der: &[u8], password: &str) -> Result<PKey<Private>, String> {
    load_legacy_ciphers();
    // The variant that takes the password itself panics if that contains a null character.
    let key = PKey::private_key_from_pkcs8_callback(der, |buffer| {
        buffer.iter_mut().zip(password.bytes()).for_each(|(place, byte)| *place = byte);
        Ok(password.len().min(buffer.len()))
    });
    key.map_err(|_| "wrong ssl.key.password, or the key is corrupt".to_owned())
}

#[cfg(test)]
mod tests {
    proptest::proptest! {
        #[test]
        fn errors_never_quote_the_input(
            text in "(-----BEGIN |-----END |-----|ENCRYPTED |PRIVATE KEY|s3cr|MAA=|\n|.){0,24}"
        ) {
            let keys = super::keys(&text, &text, Some("s3cr"));
            let read = keys.and_then(|all| all.into_iter().try_for_each(|it| it.key.map(drop)));
            if let Err(message) = read {
                assert!(!message.contains("s3cr"), "{message}");
            }
        }
    }
}
