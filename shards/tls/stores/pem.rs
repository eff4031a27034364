//! PEM text. In a properties file its line breaks have become spaces or nothing, which PEM
//! libraries reject.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockModeDecrypt, KeyIvInit};
use pkcs8::der::Decode;
use pkcs12::kdf::{Pkcs12KeyType, derive_key_utf8};
use pkcs12::pbe_params::{EncryptedPrivateKeyInfo, Pkcs12PbeParams};
use rustls::pki_types::PrivateKeyDer;
use sha1::Sha1;

use super::{Certificates, KeyEntry};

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
            "PRIVATE KEY" => PrivateKeyDer::Pkcs8(der.into()),
            "RSA PRIVATE KEY" => PrivateKeyDer::Pkcs1(der.into()),
            "EC PRIVATE KEY" => PrivateKeyDer::Sec1(der.into()),
            "ENCRYPTED PRIVATE KEY" => {
                let password = password.ok_or("the key is encrypted: set ssl.key.password")?;
                PrivateKeyDer::Pkcs8(decrypt(&der, password)?.into())
            }
            _ => continue,
        };
        return Ok(vec![KeyEntry { key, chain: certificates(chain_text)? }]);
    }
    Ok(Vec::new())
}

/// The label and content of each block.
fn blocks(text: &str) -> Result<Vec<(&str, Vec<u8>)>, String> {
    if text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(unsupported_encryption());
    }
    let blocks = text.split("-----BEGIN ").skip(1).map(|block| {
        let (label, rest) = block.split_once("-----")?;
        let base64: String = rest.split_once("-----END ")?.0.split_whitespace().collect();
        Some((label, STANDARD.decode(base64).ok()?))
    });
    blocks.collect::<Option<_>>().ok_or_else(|| "malformed PEM block".to_owned())
}

fn decrypt(der: &[u8], password: &str) -> Result<Vec<u8>, String> {
    let info = EncryptedPrivateKeyInfo::from_der(der).map_err(|_| "malformed encrypted key")?;
    let key = match info.encryption_algorithm.oid {
        pkcs12::PKCS_12_PBE_WITH_SHAAND3_KEY_TRIPLE_DES_CBC => decrypt_sha1_3des(&info, password),
        pkcs8::pkcs5::pbes2::PBES2_OID => {
            let info = pkcs8::EncryptedPrivateKeyInfoRef::from_der(der);
            let key = info.map_err(|_| unsupported_encryption())?.decrypt(password);
            key.ok().map(|key| key.as_bytes().to_vec())
        }
        _ => return Err(unsupported_encryption()),
    };
    // One wrong password in 256 yields valid padding.
    key.filter(|key| pkcs8::PrivateKeyInfoRef::from_der(key).is_ok())
        .ok_or_else(|| "wrong ssl.key.password".to_owned())
}

/// The scheme of `openssl pkcs8 -v1 PBE-SHA1-3DES`.
fn decrypt_sha1_3des(info: &EncryptedPrivateKeyInfo, password: &str) -> Option<Vec<u8>> {
    let Pkcs12PbeParams { salt, iterations } =
        info.encryption_algorithm.parameters.as_ref()?.decode_as().ok()?;
    let derive = |kind, length| {
        derive_key_utf8::<Sha1>(password, salt.as_bytes(), kind, iterations, length).ok()
    };
    let (key, iv) = (derive(Pkcs12KeyType::EncryptionKey, 24)?, derive(Pkcs12KeyType::Iv, 8)?);
    let cipher = cbc::Decryptor::<des::TdesEde3>::new_from_slices(&key, &iv).ok()?;
    cipher.decrypt_padded_vec::<Pkcs7>(info.encrypted_data.as_bytes()).ok()
}

fn unsupported_encryption() -> String {
    "unsupported key encryption; convert the key with `openssl pkcs8 -topk8`".to_owned()
}

#[cfg(test)]
mod tests {
    proptest::proptest! {
        #[test]
        fn errors_never_quote_the_input(
            text in "(-----BEGIN |-----END |-----|ENCRYPTED |PRIVATE KEY|s3cr|MAA=|\n|.){0,24}"
        ) {
            if let Err(message) = super::keys(&text, &text, Some("s3cr")) {
                assert!(!message.contains("s3cr"), "{message}");
            }
        }
    }
}
