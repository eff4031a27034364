//! The identity of a client.

use crate::wire::{Str, static_str};

/// The logger of authorization decisions and failed logins.
pub const AUDIT_LOGGER: &str = "audit";

/// An authenticated identity (`KafkaPrincipal`), displayed as `User:alice`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
#[display("{kind}:{name}")]
pub struct Principal {
    /// Its type: [`Principal::USER`] for every connection.
    pub kind: Str,
    /// Its name. The client may have chosen it, so logs must escape it.
    pub name: Str,
    /// Whether it logged in with a delegation token.
    pub is_token_authenticated: bool,
}

impl Principal {
    /// The type of users.
    pub const USER: &'static str = "User";

    /// A user who did not log in with a delegation token.
    pub fn user(name: &str) -> Self {
        Self { name: Str::from(name), ..Self::anonymous() }
    }

    /// The principal of a connection without authentication.
    pub const fn anonymous() -> Self {
        Self {
            kind: static_str(Self::USER),
            name: static_str("ANONYMOUS"),
            is_token_authenticated: false,
        }
    }

    /// Parses `type:name`. The name may contain colons.
    pub fn parse(text: &str) -> Option<Self> {
        let (kind, name) = text.split_once(':')?;
        Some(Self { kind: Str::from(kind), ..Self::user(name) })
    }
}
