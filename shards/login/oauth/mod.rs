//! OAUTHBEARER with JWTs (KIP-255, KIP-768).

mod claims;
mod endpoint;
mod jwk;
mod keys;
mod refresh;
mod tokens;
mod validator;

pub(crate) use tokens::{HANDLERS, RETRIEVERS, client, uses_token_endpoint};
pub(crate) use validator::{SIGNED, UNSECURED, VALIDATORS, server};
