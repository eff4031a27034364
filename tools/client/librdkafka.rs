//! Translates client properties from librdkafka's spelling into that of the Java client.
//!
//! A key that would restrict a connection is honoured or refused. Where a file has both spellings,
//! Java's applies. No message quotes a secret.

mod sasl;
#[cfg(test)]
mod tests;
mod tls;
mod translation;

use config::Pairs;

pub(crate) use self::tls::SYSTEM_AUTHORITIES;
pub(crate) use self::translation::Translation;

/// Another name for `bootstrap.servers`.
pub(crate) const BROKER_LIST: &str = "metadata.broker.list";
/// The prefixes of the security keys outside `ssl.*` and `sasl.*`.
pub(crate) const PREFIXES: [&str; 3] = ["enable.ssl.", "enable.sasl.", "https.ca."];
/// After `KEY=`, these have no escapes, as in kcat's files.
pub(crate) const LITERAL_KEYS: [&str; 4] =
    [sasl::USERNAME, sasl::PASSWORD, sasl::CLIENT_ID, sasl::CLIENT_SECRET];

/// Takes properties whose placeholders are resolved, and reads the PEM files that they name.
pub(crate) fn translate(pairs: Pairs) -> Result<Translation, String> {
    let mut it = Translation::new(pairs);
    let protocol = it.get("security.protocol").unwrap_or_default().to_ascii_uppercase();
    match protocol.ends_with("SSL") {
        true => tls::translate(&mut it)?,
        false => it.ignore(&tls::STORE_KEYS, "security.protocol does not use TLS"),
    }
    match protocol.starts_with("SASL") {
        true => sasl::translate(&mut it)?,
        false => it.ignore(&sasl::LOGIN_KEYS, "security.protocol does not use SASL"),
    }
    Ok(it)
}
