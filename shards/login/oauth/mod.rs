//! OAUTHBEARER with JWTs (KIP-255, KIP-768).

mod claims;
mod endpoint;
mod jwk;
mod keys;
mod refresh;
mod strimzi;
mod tokens;
mod validator;

pub(crate) use tokens::{HANDLERS, RETRIEVERS, client, login_handler};
pub(crate) use validator::{SIGNED, UNSECURED, VALIDATORS, server};
