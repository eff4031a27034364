//! Who a client is, and which client ids count as one.

use std::hash::{BuildHasher, Hash};
use std::net::IpAddr;
use std::sync::Arc;

use base::{Principal, Set};

const PRINCIPAL_BYTES_MAX: usize = 144;
const CLIENT_ID_BYTES_MAX: usize = 112;
const SOFTWARE_BYTES_MAX: usize = 48;
/// A shorter run of hexadecimal digits may be a word, such as `db2` or `e2e`.
const HEX_DIGITS_MIN: usize = 8;
const UUID_SHAPE: &[u8] = b"00000000-0000-0000-0000-000000000000";

/// The sender of a request. The client may have chosen each text, which is truncated if it is long.
#[derive(Debug, PartialEq, Eq)]
pub struct ClientName {
    /// As in `User:alice`.
    pub principal: Box<str>,
    /// The client id, or empty.
    pub client_id: Box<str>,
    /// The client id with `*` in place of each number.
    pub pattern: Box<str>,
    /// The address of its connection.
    pub host: IpAddr,
    /// A hash of the principal, the pattern and the host.
    pub(crate) hash: u64,
}

impl ClientName {
    /// Copies the texts.
    pub fn new(principal: &Principal, client_id: &str, host: IpAddr) -> Self {
        let principal = shortened(&principal.to_string(), PRINCIPAL_BYTES_MAX);
        let start = &client_id[..client_id.floor_char_boundary(2 * CLIENT_ID_BYTES_MAX)];
        let (pattern, host) =
            (shortened(&pattern(start), CLIENT_ID_BYTES_MAX), host.to_canonical());
        let hash = hash((&principal, &pattern, host));
        let client_id = shortened(client_id, CLIENT_ID_BYTES_MAX);
        Self { principal, client_id, pattern, host, hash }
    }

    /// Stands for several ids of its principal and host. The pattern keeps the hosts apart.
    pub(crate) fn with_any_id(&self) -> Self {
        let (principal, host) = (self.principal.clone(), self.host);
        let pattern = format!("*@{host}").into();
        let hash = hash((&principal, &pattern, host));
        Self { principal, client_id: "*".into(), pattern, host, hash }
    }
}

/// The software that an ApiVersions request names (KIP-511), if any.
pub fn software(name: &str, version: &str) -> Option<Arc<str>> {
    (!name.is_empty()).then(|| shortened(&format!("{name}/{version}"), SOFTWARE_BYTES_MAX).into())
}

pub(crate) fn hash(value: impl Hash) -> u64 {
    Set::<()>::default().hasher().hash_one(value)
}

fn shortened(text: &str, bytes_max: usize) -> Box<str> {
    if text.len() <= bytes_max {
        return text.into();
    }
    format!("{}…", &text[..text.floor_char_boundary(bytes_max - '…'.len_utf8())]).into()
}

/// A client id with `*` in place of each decimal number, UUID and long hexadecimal word.
pub fn pattern(mut rest: &str) -> String {
    let (mut pattern, mut starts_word) = (String::with_capacity(rest.len()), true);
    while let Some(next) = rest.chars().next() {
        let number = number_length(rest.as_bytes(), starts_word);
        pattern.push(if number > 0 { '*' } else { next });
        rest = &rest[number.max(next.len_utf8())..];
        starts_word = !next.is_ascii_alphanumeric();
    }
    pattern
}

/// The length of the UUID, hexadecimal word or decimal number with which the text starts, or zero.
fn number_length(text: &[u8], starts_word: bool) -> usize {
    let fits = |(shape, it): (&u8, &u8)| it == shape || (*shape == b'0' && it.is_ascii_hexdigit());
    if text.len() >= UUID_SHAPE.len() && UUID_SHAPE.iter().zip(text).all(fits) {
        return UUID_SHAPE.len();
    }
    let hex = text.iter().take_while(|it| starts_word && it.is_ascii_hexdigit()).count();
    if hex >= HEX_DIGITS_MIN && text.get(hex).is_none_or(|it| !it.is_ascii_alphanumeric()) {
        return hex;
    }
    text.iter().take_while(|it| it.is_ascii_digit()).count()
}

pub(crate) fn is_same_host(one: &ClientName, other: &ClientName) -> bool {
    one.host == other.host && one.principal == other.principal
}
