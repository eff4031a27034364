//! The secrets of delegation tokens (KIP-48), which are derived and never stored.

use std::sync::Arc;

use base::SortedMap;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use metadata::{ScramCredential, ScramUser};
use ring::hmac;

use crate::hash::ScramMechanism;

/// Cached credentials per shard.
const CACHED_MAX: usize = 4096;

/// `delegation.token.secret.key`. Its debug output shows only the algorithm.
#[derive(Clone, Debug)]
pub struct TokenKey(hmac::Key);

impl TokenKey {
    /// `None` for an empty secret, which disables tokens.
    pub fn new(secret: &str) -> Option<Self> {
        (!secret.is_empty()).then(|| Self(hmac::Key::new(hmac::HMAC_SHA512, secret.as_bytes())))
    }

    /// The HMAC of a token. Its Base64 form is the SCRAM password.
    pub fn hmac(&self, token_id: &str) -> Bytes {
        Bytes::copy_from_slice(hmac::sign(&self.0, token_id.as_bytes()).as_ref())
    }

    /// Whether `candidate` is the token's HMAC, in constant time.
    pub fn matches(&self, token_id: &str, candidate: &[u8]) -> bool {
        hmac::verify(&self.0, token_id.as_bytes(), candidate).is_ok()
    }
}

/// The SCRAM credentials of tokens, cached because deriving one takes milliseconds. An entry does
/// not imply that its token is still valid.
#[derive(Default, derive_more::Debug)]
#[debug("TokenCredentials({:?})", self.0.len())]
pub struct TokenCredentials(SortedMap<ScramUser, Arc<ScramCredential>>);

impl TokenCredentials {
    pub(crate) fn get(
        &mut self,
        key: &TokenKey,
        mechanism: ScramMechanism,
        token_id: &str,
    ) -> Arc<ScramCredential> {
        if self.0.len() >= CACHED_MAX {
            self.0.clear();
        }
        let user = ScramUser { mechanism: mechanism.code(), name: Arc::from(token_id) };
        Arc::clone(self.0.entry(user).or_insert_with(|| {
            let password = BASE64_STANDARD.encode(key.hmac(token_id));
            // A salt need only be unique, as the id is.
            Arc::new(mechanism.credential(password.as_bytes(), token_id.as_bytes()))
        }))
    }
}
