//! Events: the input that a driver delivers to a state machine.

use std::any::Any;
use std::net::SocketAddr;
use std::sync::Arc;

use base::{ShardId, Token};
use bytes::Bytes;

use crate::{CloseReason, FileOutcome, IoResult, RemoteEvent, SocketId};

/// An input of a machine. Events of one socket, one lane or one file arrive in order.
#[derive(Debug)]
pub enum Event<M> {
    /// The first event of a machine.
    Started,

    /// The result of opening a listening socket.
    Listening {
        /// The token of the [`crate::SocketEffect::Listen`].
        token: Token,
        /// The bound address, which has the assigned port if port 0 was requested.
        result: IoResult<SocketAddr>,
    },
    /// A client connected. The socket is not read yet: the machine hands it over to a shard
    /// (which may be itself) with [`crate::SocketEffect::HandOver`], or closes it.
    Accepted {
        /// The token of the [`crate::SocketEffect::Listen`].
        token: Token,
        /// The new socket, known to this shard only.
        socket: SocketId,
        /// The client's address.
        peer: SocketAddr,
    },
    /// A socket was handed to this shard. It is read from now on.
    Opened {
        /// The socket, under the id that this shard uses for it.
        socket: SocketId,
        /// The listener index from [`crate::SocketEffect::HandOver`].
        listener: u16,
        /// The client's address.
        peer: SocketAddr,
        /// The connection uses TLS, so [`Event::Secured`] follows unless it closes first.
        is_handshaking: bool,
    },
    /// Another shard has moved a connection here. It is read from now on.
    Moved {
        /// Its id on this shard, or none if it was closed meanwhile.
        socket: Option<SocketId>,
        /// The state from [`crate::SocketEffect::Move`].
        state: Box<dyn Any + Send>,
    },
    /// An opened socket completed its TLS handshake. Nothing is received from it before this.
    Secured {
        /// The connection.
        socket: SocketId,
        /// The user name that the client's certificate maps to, if it identifies the client.
        principal: Option<Arc<str>>,
    },
    /// TLS settings were loaded or rejected.
    TlsConfigured {
        /// The token of the [`crate::SocketEffect::ConfigureTls`].
        token: Token,
        /// The error message names the listener and the cause. That listener is unchanged.
        result: Result<(), String>,
    },
    /// A host name was looked up.
    Resolved {
        /// The token of the [`crate::SocketEffect::Resolve`].
        token: Token,
        /// At least one address on success.
        result: IoResult<Vec<SocketAddr>>,
    },
    /// An outbound connection was established or failed. On success, reading starts.
    Connected {
        /// The token of the [`crate::SocketEffect::Connect`].
        token: Token,
        /// The new connection.
        result: IoResult<SocketId>,
    },
    /// Data arrived, as a slice of the core's shared receive chunk. The slice pins the whole chunk,
    /// so long-lived data must be copied.
    Received {
        /// The connection.
        socket: SocketId,
        /// The bytes, never empty.
        bytes: Bytes,
    },
    /// The kernel accepted more of the connection's queued output.
    Sent {
        /// The connection.
        socket: SocketId,
        /// The bytes sent since the previous such event.
        bytes: u64,
    },
    /// A connection's last event, delivered exactly once after `Opened` or `Connected`.
    Closed {
        /// The connection.
        socket: SocketId,
        /// The cause.
        reason: CloseReason,
    },

    /// A file effect completed.
    File {
        /// The token of the effect.
        token: Token,
        /// The effect's result.
        outcome: FileOutcome,
    },
    /// An operation on the object store completed.
    Remote(Box<RemoteEvent>),
    /// An [`crate::Effect::Compute`] completed.
    Computed {
        /// The token of the computation.
        token: Token,
        /// What its function returned.
        result: Box<dyn Any + Send>,
    },

    /// A message from a shard of this node.
    Mesh {
        /// The sending shard.
        from: ShardId,
        /// The payload.
        message: M,
    },

    /// The timer set by [`crate::Effect::WakeAt`] expired.
    WakeUp,
    /// Graceful shutdown was requested (SIGTERM, SIGINT). The machine completes acknowledged work,
    /// closes its files cleanly and then emits [`crate::Effect::Stopped`].
    Stop,
}
