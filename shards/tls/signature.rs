//! Makes and verifies the signatures of a handshake.

use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{HasPublic, Id, PKey, PKeyRef, Private, Public};
use openssl::rsa::Padding;
use openssl::sign::{RsaPssSaltlen, Signer, Verifier};
use rustls::{Error, SignatureAlgorithm, SignatureScheme, sign};

const RSA_BITS_MIN: u32 = 2048;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum KeyType {
    Rsa,
    Ec(Nid),
    Ed25519,
}

const P256: KeyType = KeyType::Ec(Nid::X9_62_PRIME256V1);
const P384: KeyType = KeyType::Ec(Nid::SECP384R1);
const P521: KeyType = KeyType::Ec(Nid::SECP521R1);

impl KeyType {
    pub(crate) fn of<T: HasPublic>(key: &PKeyRef<T>) -> Result<Self, String> {
        let found = match key.id() {
            Id::RSA if key.bits() >= RSA_BITS_MIN => Some(Self::Rsa),
            Id::EC => key.ec_key().ok().and_then(|key| key.group().curve_name()).map(Self::Ec),
            Id::ED25519 => Some(Self::Ed25519),
            _ => None,
        };
        found.filter(|it| SCHEMES.iter().any(|scheme| scheme.key == *it)).ok_or_else(|| {
            "unsupported key; use RSA with at least 2048 bits, P-256, P-384, P-521 or Ed25519"
                .into()
        })
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Scheme {
    /// The IANA name, which Java uses.
    pub(crate) name: &'static str,
    pub(crate) id: SignatureScheme,
    key: KeyType,
    digest: Nid,
}

/// In the order of preference.
pub(crate) const SCHEMES: [Scheme; 10] = {
    use KeyType::{Ed25519, Rsa};
    use SignatureScheme as Id;
    const fn scheme(name: &'static str, id: Id, key: KeyType, digest: Nid) -> Scheme {
        Scheme { name, id, key, digest }
    }
    [
        scheme("ecdsa_secp384r1_sha384", Id::ECDSA_NISTP384_SHA384, P384, Nid::SHA384),
        scheme("ecdsa_secp256r1_sha256", Id::ECDSA_NISTP256_SHA256, P256, Nid::SHA256),
        scheme("ecdsa_secp521r1_sha512", Id::ECDSA_NISTP521_SHA512, P521, Nid::SHA512),
        scheme("ed25519", Id::ED25519, Ed25519, Nid::UNDEF),
        scheme("rsa_pss_rsae_sha512", Id::RSA_PSS_SHA512, Rsa, Nid::SHA512),
        scheme("rsa_pss_rsae_sha384", Id::RSA_PSS_SHA384, Rsa, Nid::SHA384),
        scheme("rsa_pss_rsae_sha256", Id::RSA_PSS_SHA256, Rsa, Nid::SHA256),
        scheme("rsa_pkcs1_sha512", Id::RSA_PKCS1_SHA512, Rsa, Nid::SHA512),
        scheme("rsa_pkcs1_sha384", Id::RSA_PKCS1_SHA384, Rsa, Nid::SHA384),
        scheme("rsa_pkcs1_sha256", Id::RSA_PKCS1_SHA256, Rsa, Nid::SHA256),
    ]
};

impl Scheme {
    /// TLS 1.2 also has RSA's PKCS #1 padding, and does not tie an ECDSA digest to a curve.
    pub(crate) fn verifies(
        self,
        key: &PKeyRef<Public>,
        message: &[u8],
        signature: &[u8],
        is_tls12: bool,
    ) -> bool {
        let fits = match (KeyType::of(key), self.key) {
            (Ok(KeyType::Rsa), KeyType::Rsa) => is_tls12 || self.is_pss(),
            (Ok(KeyType::Ec(_)), KeyType::Ec(_)) if is_tls12 => true,
            (found, expected) => found == Ok(expected),
        };
        let verify = || {
            let mut verifier = match self.digest()? {
                Some(digest) => Verifier::new(digest, key)?,
                None => Verifier::new_without_digest(key)?,
            };
            if self.is_pss() {
                verifier.set_rsa_padding(Padding::PKCS1_PSS)?;
                verifier.set_rsa_pss_saltlen(RsaPssSaltlen::DIGEST_LENGTH)?;
            }
            verifier.verify_oneshot(signature, message)
        };
        fits && verify().unwrap_or(false)
    }

    fn sign(self, key: &PKeyRef<Private>, message: &[u8]) -> Result<Vec<u8>, ErrorStack> {
        let mut signer = match self.digest()? {
            Some(digest) => Signer::new(digest, key)?,
            None => Signer::new_without_digest(key)?,
        };
        if self.is_pss() {
            signer.set_rsa_padding(Padding::PKCS1_PSS)?;
            signer.set_rsa_pss_saltlen(RsaPssSaltlen::DIGEST_LENGTH)?;
        }
        signer.sign_oneshot_to_vec(message)
    }

    /// Ed25519 has none.
    fn digest(self) -> Result<Option<MessageDigest>, ErrorStack> {
        let find = || MessageDigest::from_nid(self.digest).ok_or_else(ErrorStack::get);
        (self.digest != Nid::UNDEF).then(find).transpose()
    }

    fn is_pss(self) -> bool {
        self.name.starts_with("rsa_pss")
    }
}

/// A private key with the enabled schemes that fit it.
#[derive(Debug)]
pub(crate) struct SigningKey(Vec<KeySigner>, KeyType);

impl SigningKey {
    pub(crate) fn new(key: &PKey<Private>, enabled: &[Scheme]) -> Result<Self, String> {
        let key_type = KeyType::of(key)?;
        let schemes = enabled.iter().filter(|scheme| scheme.key == key_type);
        let signers: Vec<_> = schemes.map(|scheme| KeySigner(key.clone(), *scheme)).collect();
        if signers.is_empty() {
            return Err("the JVM options leave no signature scheme for the key".to_owned());
        }
        Ok(Self(signers, key_type))
    }
}

impl sign::SigningKey for SigningKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn sign::Signer>> {
        Some(Box::new(self.0.iter().find(|signer| offered.contains(&signer.1.id))?.clone()))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        match self.1 {
            KeyType::Rsa => SignatureAlgorithm::RSA,
            KeyType::Ec(_) => SignatureAlgorithm::ECDSA,
            KeyType::Ed25519 => SignatureAlgorithm::ED25519,
        }
    }
}

#[derive(Clone, derive_more::Debug)]
#[debug("{}", self.1.name)]
struct KeySigner(PKey<Private>, Scheme);

impl sign::Signer for KeySigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        self.1.sign(&self.0, message).map_err(|error| Error::General(error.to_string()))
    }

    fn scheme(&self) -> SignatureScheme {
        self.1.id
    }
}
