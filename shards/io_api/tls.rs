//! The TLS settings that machines pass to the driver.

use std::sync::Arc;

use base::SortedMap;

/// The TLS settings of one listener name.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("TlsListener {{ name: {name:?}, .. }}")]
pub struct TlsListener {
    /// The listener's name.
    pub name: Arc<str>,
    /// Whether this node accepts connections on it.
    pub inbound: bool,
    /// Whether this node connects to other nodes through it.
    pub outbound: bool,
    /// Whether a client's certificate determines its principal. With SASL it does not.
    pub identifies_clients: bool,
    /// The `ssl.*` settings that are set, without a listener prefix. They include secrets.
    pub properties: SortedMap<String, String>,
}

/// New TLS settings. Established connections are not affected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsUpdate {
    /// The listeners whose stores are read.
    pub listeners: Vec<TlsListener>,
    /// Whether valid settings are applied.
    pub mode: TlsUpdateMode,
}

/// What a [`TlsUpdate`] does with valid settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsUpdateMode {
    /// Only checks that they may replace the current ones.
    Validate,
    /// Checks the same, and uses them for new connections.
    Apply,
    /// Uses them without a comparison to the current ones: they were in effect before a restart.
    Restore,
}
