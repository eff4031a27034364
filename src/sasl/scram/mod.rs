//! SCRAM (RFC 5802), with Kafka's `tokenauth` extension for delegation tokens.

mod initiator;
mod verifier;

use base64::prelude::{BASE64_STANDARD, Engine as _};

use crate::mechanism::Entropy;
pub use initiator::client;
pub use verifier::server;

const NONCE_BYTES: usize = 24;
const MALFORMED: &str = "malformed SCRAM message";

fn nonce(entropy: Entropy) -> String {
    let mut bytes = [0; NONCE_BYTES];
    entropy(&mut bytes);
    BASE64_STANDARD.encode(bytes)
}

/// The values of the leading attributes, which must have these prefixes.
fn attributes<'a, const N: usize>(message: &'a str, prefixes: [&str; N]) -> Option<[&'a str; N]> {
    let pairs = message.split(',').zip(prefixes);
    let values =
        pairs.map(|(field, prefix)| field.strip_prefix(prefix).filter(|it| !it.is_empty()));
    values.collect::<Option<Vec<&str>>>()?.try_into().ok()
}

fn xor(one: &[u8], other: &[u8]) -> Vec<u8> {
    one.iter().zip(other).map(|(one, other)| one ^ other).collect()
}
