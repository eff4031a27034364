//! One JSON Web Key, read as leniently as Kafka's JOSE library reads it.

use base64::Engine as _;
use base64::alphabet::URL_SAFE;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use jsonwebtoken::DecodingKey;
use serde_json::Value;

const BASE64: GeneralPurpose =
    GeneralPurpose::new(&URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));
/// The key sizes that `ring` supports.
const RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=8192;

/// Whether the provider publishes the key for signatures. Otherwise `alg` does not restrict a key,
/// as in Kafka.
pub(super) fn is_for_signatures(json: &Value) -> bool {
    let algorithm = json["alg"].as_str().unwrap_or_default();
    json["use"].as_str().is_none_or(|usage| usage == "sig")
        && json["key_ops"].as_array().is_none_or(|all| all.iter().any(|it| it == "verify"))
        && !["RSA-OAEP", "RSA1_5", "ECDH-ES"].iter().any(|it| algorithm.starts_with(it))
}

/// The public key, or why it cannot be used. Symmetric keys are never used: they are published.
pub(super) fn public_key(json: &Value) -> Result<DecodingKey, String> {
    let point = |length: usize| {
        let mut point = vec![4];
        for coordinate in [number(json, "x")?, number(json, "y")?] {
            let zeros = length.checked_sub(coordinate.len()).ok_or("a coordinate is too long")?;
            point.extend(std::iter::repeat_n(0, zeros).chain(coordinate));
        }
        Ok(DecodingKey::from_ec_der(&point))
    };
    match (json["kty"].as_str(), json["crv"].as_str()) {
        (Some("RSA"), _) => {
            let modulus = number(json, "n")?;
            if !RSA_BITS.contains(&(modulus.len() * 8)) {
                return Err("an RSA key must have 2048 to 8192 bits".to_owned());
            }
            Ok(DecodingKey::from_rsa_raw_components(&modulus, &number(json, "e")?))
        }
        (Some("EC"), Some("P-256")) => point(32),
        (Some("EC"), Some("P-384")) => point(48),
        (Some("OKP"), Some("Ed25519")) => Ok(DecodingKey::from_ed_der(&bytes(json, "x")?)),
        _ => Err("unsupported type; use RSA, P-256, P-384 or Ed25519".to_owned()),
    }
}

/// An unsigned big-endian number, without leading zeros.
fn number(json: &Value, member: &str) -> Result<Vec<u8>, String> {
    Ok(bytes(json, member)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

/// Accepts both alphabets of base64, padding and line breaks.
fn bytes(json: &Value, member: &str) -> Result<Vec<u8>, String> {
    let text = json[member].as_str().ok_or(format!("{member} is missing"))?;
    let text = text.replace('+', "-").replace('/', "_").replace(['=', ' ', '\r', '\n'], "");
    BASE64.decode(text).map_err(|_| format!("{member} is not base64"))
}
