//! The key derivation of SCRAM (RFC 5802, section 3).

use std::num::NonZeroU32;

use bytes::Bytes;
use metadata::ScramCredential;
use ring::{digest, hmac, pbkdf2};

/// The fewest iterations that Kafka accepts.
pub const SCRAM_ITERATIONS_MIN: i32 = 4_096;
/// The most iterations that Kafka accepts.
pub const SCRAM_ITERATIONS_MAX: i32 = 16_384;

/// A variant of SCRAM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScramMechanism {
    /// SCRAM-SHA-256.
    Sha256 = 1,
    /// SCRAM-SHA-512.
    Sha512 = 2,
}

impl ScramMechanism {
    const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// The mechanism with this number in the protocol.
    pub fn of_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.code() == code)
    }

    /// The mechanism called `name`.
    pub fn of_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }

    /// Its number in the protocol.
    pub fn code(self) -> i8 {
        self as i8
    }

    /// Its SASL name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// `SaltedPassword`. Takes milliseconds.
    pub fn salted_password(self, password: &[u8], salt: &[u8], iterations: i32) -> Vec<u8> {
        let rounds = u32::try_from(iterations).ok().and_then(NonZeroU32::new);
        let algorithm = match self {
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let mut salted = vec![0; self.algorithm().digest_algorithm().output_len()];
        pbkdf2::derive(algorithm, rounds.unwrap_or(NonZeroU32::MIN), salt, password, &mut salted);
        salted
    }

    /// `StoredKey` and `ServerKey`.
    pub fn keys(self, salted_password: &[u8]) -> (Bytes, Bytes) {
        let stored = self.hash(&self.client_key(salted_password));
        (stored.into(), self.hmac(salted_password, b"Server Key").into())
    }

    /// What a server stores of a password, with the fewest iterations.
    pub fn credential(self, password: &[u8], salt: &[u8]) -> ScramCredential {
        let iterations = SCRAM_ITERATIONS_MIN;
        let (stored_key, server_key) = self.keys(&self.salted_password(password, salt, iterations));
        ScramCredential { salt: Bytes::copy_from_slice(salt), stored_key, server_key, iterations }
    }

    pub(crate) fn client_key(self, salted_password: &[u8]) -> Vec<u8> {
        self.hmac(salted_password, b"Client Key")
    }

    pub(crate) fn hmac(self, key: &[u8], text: &[u8]) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.algorithm(), key), text).as_ref().to_vec()
    }

    pub(crate) fn hash(self, text: &[u8]) -> Vec<u8> {
        digest::digest(self.algorithm().digest_algorithm(), text).as_ref().to_vec()
    }

    fn algorithm(self) -> hmac::Algorithm {
        match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }
}
