//! Socket ids and socket effects.

use std::any::Any;
use std::net::SocketAddr;
use std::sync::Arc;

use base::{HostPort, ShardId, Token};
use bytes::Bytes;

use crate::{FileSlice, IoError, TlsUpdate};

/// Identifies a socket within one shard. [`SocketId::index`] can index a table of connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SocketId(pub Token);

impl SocketId {
    /// The socket's slot index, which is dense and is reused after the socket closes.
    pub const fn index(self) -> usize {
        self.0.index()
    }
}

/// One part of a vectored send.
#[derive(Clone, Debug)]
pub enum Part {
    /// Bytes in memory.
    Bytes(Bytes),
    /// A range of a file, which goes from the page cache to the socket without entering user
    /// space where the transport allows it.
    File(FileSlice),
}

impl Part {
    /// The length in bytes.
    #[inline]
    pub fn len(&self) -> usize {
        match self {
            Part::Bytes(bytes) => bytes.len(),
            Part::File(slice) => slice.length as usize,
        }
    }

    /// Whether the length is zero.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Keeps at most the first `len` bytes.
    pub fn truncate(&mut self, len: usize) {
        match self {
            Part::Bytes(bytes) => bytes.truncate(len),
            Part::File(slice) => {
                slice.length = u32::try_from(len).map_or(slice.length, |len| slice.length.min(len));
            }
        }
    }
}

/// A socket operation. It has no effect on a socket that is already closed.
#[derive(Debug)]
pub enum SocketEffect {
    /// Opens a listening socket, without `SO_REUSEPORT`. → [`crate::Event::Listening`]
    Listen {
        /// Returned with `Listening` and every `Accepted`.
        token: Token,
        /// The address to bind. With port 0, the kernel assigns a port.
        address: SocketAddr,
        /// The length of the accept queue.
        backlog: i32,
        /// The listener whose TLS settings secure the connections; none for plaintext.
        tls: Option<Arc<str>>,
    },
    /// Closes a listening socket. No event follows.
    StopListening {
        /// The token of the `Listen`.
        token: Token,
    },
    /// Passes an accepted socket to the shard that will serve it, which gets `Opened`. The old id
    /// becomes invalid.
    HandOver {
        /// A socket of [`crate::Event::Accepted`].
        socket: SocketId,
        /// The serving shard, possibly this one.
        to: ShardId,
        /// The index of the accepting listener, returned with `Opened`.
        listener: u16,
    },
    /// Looks up a host name. → [`crate::Event::Resolved`]
    Resolve {
        /// Returned with `Resolved`.
        token: Token,
        /// The host, and the port that the resulting addresses get.
        name: HostPort,
    },
    /// Opens an outbound connection. → [`crate::Event::Connected`]
    Connect {
        /// Returned with `Connected`.
        token: Token,
        /// The destination. The host's addresses are tried in order.
        to: HostPort,
        /// The listener whose TLS settings secure the connection; none for plaintext. `Connected`
        /// follows the handshake.
        tls: Option<Arc<str>>,
    },
    /// Moves an opened socket, all of whose output is sent, to another shard. That shard always
    /// gets [`crate::Event::Moved`]. Nothing more is received here, but a `Closed` may be pending.
    Move {
        /// The connection.
        socket: SocketId,
        /// Its new shard.
        to: ShardId,
        /// The machine's state of the connection.
        state: Box<dyn Any + Send>,
    },
    /// Loads TLS settings for the whole node. → [`crate::Event::TlsConfigured`]
    ConfigureTls {
        /// Returned with `TlsConfigured`.
        token: Token,
        /// The settings to load.
        update: Box<TlsUpdate>,
    },
    /// Appends `parts` to the connection's send queue.
    Send {
        /// The connection.
        socket: SocketId,
        /// The data, in order.
        parts: Vec<Part>,
    },
    /// Closes a connection.
    Close {
        /// The connection.
        socket: SocketId,
        /// Whether to drain the send queue first.
        flush: bool,
    },
    /// Ends the inbound connections of another shard without its help, including those that wait
    /// to be accepted by it. That shard later sees them as closed by their peers.
    DisconnectShard {
        /// A shard whose thread is blocked.
        shard: ShardId,
    },
    /// Stops reading, for backpressure. Bytes already read in this turn may still arrive.
    PauseRead {
        /// The connection.
        socket: SocketId,
    },
    /// Resumes reading after `PauseRead`.
    ResumeRead {
        /// The connection.
        socket: SocketId,
    },
}

/// Why a socket closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// This machine closed it.
    Requested,
    /// The peer closed it gracefully.
    PeerClosed,
    /// The transport failed.
    Failed(IoError),
}
