//! A connection's transport: plaintext or TLS.

use std::sync::Arc;

use crate::handshake::Handshake;
use crate::tls_stream::TlsStream;

#[derive(Debug, Default)]
pub(crate) enum Transport {
    #[default]
    Plain,
    /// The handshake is absent while a worker has it.
    Handshaking(Arc<str>, Option<Box<Handshake>>),
    Tls(Arc<str>, Box<TlsStream>),
}

impl Transport {
    /// The transport for a listener's TLS settings, if any. `host` makes it the client side.
    pub(crate) fn new(tls: Option<Arc<str>>, host: Option<Arc<str>>) -> Self {
        tls.map_or(Self::Plain, |it| Self::Handshaking(it, Some(Box::new(Handshake::new(host)))))
    }

    pub(crate) fn tls_listener(&self) -> Option<&Arc<str>> {
        match self {
            Self::Plain => None,
            Self::Handshaking(listener, _) | Self::Tls(listener, _) => Some(listener),
        }
    }

    pub(crate) fn is_handshaking(&self) -> bool {
        matches!(self, Self::Handshaking(..))
    }

    /// Whether no ciphertext waits to be sent.
    pub(crate) fn is_drained(&self) -> bool {
        match self {
            Self::Plain | Self::Handshaking(..) => true,
            Self::Tls(_, stream) => stream.is_drained(),
        }
    }
}
