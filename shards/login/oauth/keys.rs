//! A JSON Web Key Set, and `ring` as the signature provider of `jsonwebtoken`.

use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::signature::{Error, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, Validation};
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

use super::jwk;

static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::InvalidAlgorithm.into()),
    verifier_factory: |algorithm, key| Ok(Box::new(RingVerifier(*algorithm, key.clone()))),
    key_utils: KeyUtils::new_unimplemented(),
};

/// A provider's public signature keys.
#[derive(Default)]
pub(crate) struct KeySet {
    /// The usable keys, each with its `kid`.
    keys: Vec<(Value, DecodingKey)>,
    /// A warning for each unusable key.
    pub(super) rejected: Vec<String>,
    /// The wall-clock time from which the keys must not be used.
    pub(super) expires_ms: Option<i64>,
    has_exact_ids: bool,
}

/// All keys of a JWKS document.
pub(super) fn published(text: &str) -> Result<Vec<Value>, String> {
    let document: Value = serde_json::from_str(text).map_err(|it| format!("not JSON: {it}"))?;
    Ok(document["keys"].as_array().ok_or("not a JSON Web Key Set")?.clone())
}

impl KeySet {
    /// Skips encryption keys.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut set = Self::default();
        published(text)?.iter().filter(|it| jwk::is_for_signatures(it)).for_each(|it| set.add(it));
        Ok(set)
    }

    /// An empty set in which a key replaces an earlier one with its id, and a token without an id
    /// matches only a key without one.
    pub(super) fn with_exact_ids() -> Self {
        Self { has_exact_ids: true, ..Self::default() }
    }

    pub(super) fn add(&mut self, json: &Value) {
        // Only the first call has an effect.
        PROVIDER.install_default().ok();
        if self.has_exact_ids {
            self.keys.retain(|(id, _)| *id != json["kid"]);
        }
        match jwk::public_key(json) {
            Ok(key) => self.keys.push((json["kid"].clone(), key)),
            Err(cause) => self.reject(json, &cause),
        }
    }

    pub(super) fn reject(&mut self, json: &Value, cause: &str) {
        let id = json["kid"].as_str().unwrap_or_default();
        self.rejected.push(format!("tokens of the key {id:?} are rejected: {cause}"));
    }

    /// The claims of a correctly signed token; `None` if the set has no key for it.
    pub(super) fn verify(&self, token: &str) -> Result<Option<Value>, &'static str> {
        let header = jsonwebtoken::decode_header(token).map_err(|_| "not a signed JWT")?;
        // `ClaimRules` checks the claims, against the shard's clock.
        let mut validation = Validation::new(header.alg);
        validation.required_spec_claims.clear();
        (validation.validate_exp, validation.validate_aud) = (false, false);
        let mut result = Ok(None);
        for (key_id, key) in &self.keys {
            if header
                .kid
                .as_ref()
                .map_or(self.has_exact_ids && !key_id.is_null(), |id| key_id != id)
            {
                continue;
            }
            if key.family() == header.alg.family()
                && let Ok(verified) = jsonwebtoken::decode(token, key, &validation)
            {
                return Ok(Some(verified.claims));
            }
            result = Err("invalid token signature");
        }
        result
    }
}

struct RingVerifier(Algorithm, DecodingKey);

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signed: &Vec<u8>) -> Result<(), Error> {
        let verified = match self.1.kind() {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                let parameters = match self.0 {
                    Algorithm::RS256 => &signature::RSA_PKCS1_2048_8192_SHA256,
                    Algorithm::RS384 => &signature::RSA_PKCS1_2048_8192_SHA384,
                    Algorithm::RS512 => &signature::RSA_PKCS1_2048_8192_SHA512,
                    Algorithm::PS256 => &signature::RSA_PSS_2048_8192_SHA256,
                    Algorithm::PS384 => &signature::RSA_PSS_2048_8192_SHA384,
                    Algorithm::PS512 => &signature::RSA_PSS_2048_8192_SHA512,
                    _ => return Err(Error::new()),
                };
                RsaPublicKeyComponents { n, e }.verify(parameters, message, signed)
            }
            DecodingKeyKind::SecretOrDer(point) => {
                let algorithm: &dyn signature::VerificationAlgorithm = match self.0 {
                    Algorithm::ES256 => &signature::ECDSA_P256_SHA256_FIXED,
                    Algorithm::ES384 => &signature::ECDSA_P384_SHA384_FIXED,
                    Algorithm::EdDSA => &signature::ED25519,
                    _ => return Err(Error::new()),
                };
                UnparsedPublicKey::new(algorithm, point).verify(message, signed)
            }
        };
        verified.map_err(|_| Error::new())
    }
}
