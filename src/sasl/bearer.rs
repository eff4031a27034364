//! The client message of OAUTHBEARER (RFC 7628, section 3.1).

use crate::gs2;
use crate::mechanism::{ClientExchange, SingleMessage};

/// The authorization id and the bearer token of a message. Extensions are ignored.
pub fn parse(message: &[u8]) -> Option<(Option<String>, &str)> {
    let (authorization_id, rest) = gs2::split_header(str::from_utf8(message).ok()?)?;
    let pairs = rest.strip_prefix('\x01')?.strip_suffix("\x01\x01")?;
    let mut values = pairs.split('\x01').filter_map(|pair| pair.strip_prefix("auth="));
    let (scheme, token) = values.next()?.split_once(' ')?;
    (scheme.eq_ignore_ascii_case("bearer") && values.next().is_none())
        .then(|| (authorization_id, token.trim_start_matches(' ')))
}

/// An exchange that presents a token, with SASL extensions (KIP-342).
pub fn present(token: &str, extensions: &[(String, String)]) -> Box<dyn ClientExchange> {
    let more: String = extensions.iter().map(|(key, value)| format!("{key}={value}\x01")).collect();
    Box::new(SingleMessage(Some(format!("n,,\x01auth=Bearer {token}\x01{more}\x01").into_bytes())))
}
