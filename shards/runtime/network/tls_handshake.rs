//! Advances connections through their TLS handshakes.

use std::sync::Arc;

use io_api::{CloseReason, Event, Instant, SocketId};
use uring::Operation;

use super::{Context, Network};
use crate::connection::{SendState, Stage};
use crate::context::UserData;
use crate::handshake::Step;
use crate::tls_offload::Outcome;
use crate::tls_stream::tls_error;
use crate::transport::Transport;

const ACTION: &str = "complete the TLS handshake with";

impl Network {
    /// Takes the TLS workers' results, and closes connections whose peer is overdue.
    pub(crate) fn poll_tls<M>(&mut self, ctx: &mut Context<'_, M>) {
        while let Some(outcome) = self.tls.next_outcome() {
            match outcome {
                Outcome::Step(socket, Ok(step)) => self.on_step(socket, step, ctx),
                Outcome::Step(socket, Err(error)) => self.fail(socket, ACTION, &error, ctx),
                Outcome::Update(token, result) => {
                    ctx.events.push(Event::TlsConfigured { token, result });
                }
            }
        }
        while let Some(socket) = self.tls.next_expired(ctx.now, |at, socket| {
            let connection = self.connections.get(socket.0);
            connection.is_some_and(|it| it.transport.is_handshaking() && it.handshake_due_at == at)
        }) {
            if self.connection(socket).is_some_and(|it| it.handshake_awaits_peer()) {
                self.fail(socket, ACTION, &tls_error("the handshake timed out"), ctx);
            } else {
                self.restart_handshake_deadline(ctx.now, socket);
            }
        }
    }

    /// Gives the peer the whole timeout from `now` on.
    pub(super) fn restart_handshake_deadline(&mut self, now: Instant, socket: SocketId) {
        if let Some(connection) = self.connections.get_mut(socket.0) {
            connection.handshake_due_at = self.tls.add_deadline(now, socket);
        }
    }

    /// Gives the handshake to a worker, unless one has it or it waits for room to send.
    pub(super) fn continue_handshake(&mut self, socket: SocketId) {
        if let Some(connection) = self.connections.get_mut(socket.0)
            && connection.sending == SendState::Ready
            && let Transport::Handshaking(listener, slot) = &mut connection.transport
            && let Some(handshake) = slot.take()
        {
            connection.readable = false;
            self.tls.submit_step(socket, &connection.socket, listener.clone(), handshake);
        }
    }

    fn on_step<M>(&mut self, socket: SocketId, step: Step, ctx: &mut Context<'_, M>) {
        let Some(connection) = self.connection(socket) else { return };
        let Transport::Handshaking(listener, slot) = &mut connection.transport else {
            unreachable!("only a step ends a handshake")
        };
        match step {
            Step::Read { handshake, has_more, has_sent } => {
                *slot = Some(handshake);
                connection.readable |= has_more || connection.is_peer_closed;
                if has_sent {
                    self.restart_handshake_deadline(ctx.now, socket);
                }
            }
            Step::Write(handshake) => {
                *slot = Some(handshake);
                let operation = Operation::AwaitWritable(Arc::clone(&connection.socket));
                let wait = ctx.ring.start(operation, UserData::Writable(socket));
                connection.sending = SendState::Blocked(wait);
                self.restart_handshake_deadline(ctx.now, socket);
            }
            Step::Done { stream, principal, early } => {
                connection.transport = Transport::Tls(Arc::clone(listener), stream);
                connection.readable = true;
                if let Stage::Handshaking(token) = connection.stage {
                    connection.stage = Stage::Open;
                    ctx.events.push(Event::Connected { token, result: Ok(socket) });
                } else {
                    ctx.events.push(Event::Secured { socket, principal });
                }
                if !early.is_empty() {
                    ctx.events.push(Event::Received { socket, bytes: early });
                }
                self.schedule_send(socket);
            }
            Step::Abandoned => self.close_now(socket, CloseReason::PeerClosed, ctx),
        }
        self.schedule_receive(socket);
    }
}
