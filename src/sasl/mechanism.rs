//! The interface between sessions and mechanisms.

use std::fmt;

use base::{Duration, Now};
use metadata::Image;

use crate::token::TokenCredentials;

/// The time after which a pending step is repeated.
pub const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Fills a buffer from a cryptographically secure generator.
pub type Entropy = fn(&mut [u8]);

/// The accepting side of a mechanism, shared by all shards.
pub trait ServerMechanism: Send + Sync {
    /// Starts one authentication.
    fn start(&self) -> Box<dyn ServerExchange>;

    /// Each configured key that cannot be used.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }
}

/// One authentication on a server.
pub trait ServerExchange: Send {
    /// Takes the client's next token. Must not block.
    fn step(&mut self, env: &mut Environment<'_>, token: &[u8]) -> Result<ServerStep, Failure>;
}

/// What a server checks credentials against.
#[derive(Debug)]
pub struct Environment<'a> {
    /// The time.
    pub now: Now,
    /// Committed metadata; `None` until the node has caught up.
    pub image: Option<&'a Image>,
    /// The shard's cache.
    pub tokens: &'a mut TokenCredentials,
}

/// The result of [`ServerExchange::step`].
#[expect(missing_debug_implementations, reason = "tokens are secret")]
pub enum ServerStep {
    /// The client must respond to this token.
    Challenge(Vec<u8>),
    /// The client is authenticated. GSSAPI has no final token.
    Done(Option<Vec<u8>>, Identity),
    /// Another thread is working. Repeat the step with the same token.
    Pending,
}

/// An authenticated user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The name of its `User` principal.
    pub name: String,
    /// Whether it presented a delegation token.
    pub is_token: bool,
    /// When its credential expires, in milliseconds since 1970.
    pub expires_ms: Option<i64>,
}

impl Identity {
    /// A user whose credential does not expire.
    pub fn user(name: impl Into<String>) -> Self {
        Self { name: name.into(), is_token: false, expires_ms: None }
    }
}

/// A failed authentication, for the audit log. The client is not told the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The claimed user; empty if unknown.
    pub user: String,
    /// Contains no secret, but may contain the client's text.
    pub reason: String,
}

impl Failure {
    /// A failure of `user`.
    pub fn of(user: &str, reason: &str) -> Self {
        Self { user: user.to_owned(), reason: reason.to_owned() }
    }
}

impl From<&str> for Failure {
    fn from(reason: &str) -> Self {
        Self::of("", reason)
    }
}

impl From<String> for Failure {
    fn from(reason: String) -> Self {
        Self { user: String::new(), reason }
    }
}

/// The initiating side of a mechanism, with its credentials.
pub trait ClientMechanism: Send + Sync {
    /// Its name in SaslHandshake.
    fn name(&self) -> &'static str;
    /// Starts one authentication with the server on `host`.
    fn start(&self, host: &str) -> Box<dyn ClientExchange>;
}

/// One authentication on a client.
pub trait ClientExchange: Send {
    /// Takes the server's last token, which is empty at first. Must not block.
    fn step(&mut self, token: &[u8]) -> Result<ClientStep, String>;
}

/// The result of [`ClientExchange::step`].
#[expect(missing_debug_implementations, reason = "tokens are secret")]
pub enum ClientStep {
    /// The next token for the server.
    Send(Vec<u8>),
    /// The exchange has succeeded.
    Done,
    /// Another thread is working. Repeat the step with the same token.
    Pending,
}

/// The client of a mechanism with a single message.
pub(crate) struct SingleMessage(pub(crate) Option<Vec<u8>>);

impl ClientExchange for SingleMessage {
    fn step(&mut self, token: &[u8]) -> Result<ClientStep, String> {
        match self.0.take() {
            Some(message) => Ok(ClientStep::Send(message)),
            None if token.is_empty() => Ok(ClientStep::Done),
            None => Err("the server rejected the credentials".to_owned()),
        }
    }
}

/// Implementations hold secrets, so only the name of the trait is printed.
macro_rules! opaque_debug {
    ($($name:ident),*) => {$(
        impl fmt::Debug for dyn $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str(stringify!($name))
            }
        }
    )*};
}

opaque_debug!(ServerMechanism, ServerExchange, ClientMechanism, ClientExchange);
