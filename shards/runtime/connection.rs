//! The driver's state of one connection.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use io_api::{Instant, Token};
use uring::{OperationId, Socket};

use crate::scratch::Scratch;
use crate::sending::{ColdProgress, SendBudget, SendQueue, SendStatus};
use crate::transport::Transport;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Inbound and not yet handed over. It is not read, and closing it produces no event.
    Accepted,
    /// Outbound, awaiting the TCP handshake. The token is that of the `Connect` effect.
    Connecting(Token),
    /// Outbound, awaiting the TLS handshake.
    Handshaking(Token),
    Open,
    /// No longer read. It closes when the send queue is drained.
    Flushing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SendState {
    /// The send queue is empty, or the connection is scheduled to send.
    Ready,
    /// The socket's send buffer is full. The operation polls for space.
    Blocked(OperationId),
    /// The next slice's file is being opened, or is being or about to be read into the page cache.
    AwaitingFile,
}

pub(crate) struct Connection {
    pub(crate) socket: Arc<Socket>,
    pub(crate) peer: SocketAddr,
    /// While connecting: the host's remaining addresses, in the order to try them.
    pub(crate) fallbacks: Vec<SocketAddr>,
    pub(crate) stage: Stage,
    pub(crate) transport: Transport,
    /// When the peer must have sent its next messages of the TLS handshake.
    pub(crate) handshake_due_at: Instant,
    /// The multishot poll for input.
    pub(crate) read_poll: Option<OperationId>,
    /// The socket may have unread input.
    pub(crate) readable: bool,
    /// The peer has shut down its side, so read until the end of the stream.
    pub(crate) is_peer_closed: bool,
    pub(crate) is_receive_scheduled: bool,
    pub(crate) paused: bool,
    pub(crate) queue: SendQueue,
    pub(crate) cold: ColdProgress,
    pub(crate) sending: SendState,
    pub(crate) is_send_scheduled: bool,
    /// The socket was full, or its limit on unsent data is raised. The next send adapts that limit.
    pub(crate) refits_unsent_limit: bool,
}

impl Connection {
    pub(crate) fn new(
        socket: Arc<Socket>,
        peer: SocketAddr,
        stage: Stage,
        transport: Transport,
    ) -> Self {
        Self {
            socket,
            peer,
            fallbacks: Vec::new(),
            stage,
            transport,
            handshake_due_at: Instant::FAR_FUTURE,
            read_poll: None,
            readable: false,
            is_peer_closed: false,
            is_receive_scheduled: false,
            paused: false,
            queue: SendQueue::default(),
            cold: ColdProgress::default(),
            sending: SendState::Ready,
            is_send_scheduled: false,
            refits_unsent_limit: false,
        }
    }

    /// Sends as much of the queue as the socket and the budget allow.
    #[inline]
    pub(crate) fn send(
        &mut self,
        scratch: &mut Scratch,
        budget: &mut SendBudget<'_>,
    ) -> io::Result<SendStatus> {
        if self.refits_unsent_limit {
            self.refits_unsent_limit = self.socket.fit_unsent_limit();
        }
        self.queue.send(&self.socket, &mut self.transport, scratch, budget)
    }

    pub(crate) fn wants_to_receive(&self) -> bool {
        matches!(self.stage, Stage::Open | Stage::Handshaking(_)) && self.readable && !self.paused
    }

    /// Whether the TLS handshake waits for the peer, and not for this core or a worker.
    pub(crate) fn handshake_awaits_peer(&self) -> bool {
        matches!(self.transport, Transport::Handshaking(_, Some(_)))
            && (!self.readable || self.sending != SendState::Ready)
    }

    pub(crate) fn is_drained(&self) -> bool {
        self.queue.is_empty() && self.transport.is_drained()
    }
}
