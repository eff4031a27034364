//! The errors of loading TLS settings and of sessions. No message contains a secret.

use std::sync::Arc;

use rustls::AlertDescription;
use rustls::pki_types::InvalidDnsNameError;

/// Why TLS settings were rejected. Each message names the setting and the cause.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConfigError {
    /// A setting or JVM option is missing, invalid or unsupported.
    #[error("{0}")]
    Setting(String),
    /// The key store cannot be loaded, or has no usable key.
    #[error("{0}")]
    KeyStore(String),
    /// The trust store cannot be loaded.
    #[error("{0}")]
    TrustStore(String),
    /// The settings are valid, but replacing the current ones could lock out peers.
    #[error("{0}")]
    UnsafeUpdate(String),
}

/// The name and the error of each listener whose settings were rejected.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.iter().map(describe).collect::<Vec<_>>().join("; "))]
pub struct RegistryError(pub Vec<(Arc<str>, ConfigError)>);

/// Why a session could not start, or has failed.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    /// The listener's settings are unusable for outbound connections.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The listener was loaded only for outbound connections.
    #[error("the listener has no key store loaded")]
    NotInbound,
    /// The host is neither a DNS name nor an IP address.
    #[error("{0:?}: {1}")]
    InvalidHost(String, InvalidDnsNameError),
    /// The peer does not speak TLS.
    #[error("the peer sent plaintext; check its security.protocol")]
    Plaintext,
    /// A certificate is required.
    #[error("the peer sent no certificate")]
    NoCertificate,
    /// The peer's certificate failed verification, or maps to no principal.
    #[error("{0}")]
    Certificate(String),
    /// The peer sent a fatal alert.
    #[error("the peer rejected the connection: {0:?}")]
    Alert(AlertDescription),
    /// Buffered handshake messages exceed their limit.
    #[error("too much handshake data")]
    HandshakeTooLarge,
    /// The output buffer is too short, or the session can carry no more data.
    #[error("{0}")]
    Encrypt(String),
    /// Any other TLS failure.
    #[error(transparent)]
    Protocol(#[from] rustls::Error),
}

fn describe((listener, cause): &(Arc<str>, ConfigError)) -> String {
    format!("listener {}: {cause}", listener.escape_debug())
}
