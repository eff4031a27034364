//! The behaviour of the callback handlers of strimzi-kafka-oauth 0.18, without introspection.
//!
//! Where its result depends on an accident of a Java library, the token is rejected.

mod filter;
mod filter_parser;
mod http;
mod key_source;
mod login;
mod options;
mod path;
mod principal;
mod rules;

pub(super) use key_source::{JWKS_URI, KeySource, is_configured};
pub(super) use login::{extensions, token};
pub(super) use options::Options;
pub(super) use rules::TokenRules;
