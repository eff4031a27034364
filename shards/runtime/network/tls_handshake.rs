//! Advances connections through their TLS handshakes.

use std::sync::Arc;

use io_api::{CloseReason, Event, Instant, SocketId};
use uring::Operation;

use super::{Context, Network};
use crate::connection::{SendState, Stage};
use crate::context::{MachineId, UserData};
use crate::handshake::Step;
use crate::tls_offload::Outcome;
use crate::tls_stream::tls_error;
use crate::transport::Transport;

const ACTION: &str = "complete the TLS handshake with";

impl Network {
    /// Takes the TLS workers' results, and closes connections whose peer is overdue.
    pub(crate) fn poll_tls<M>(&mut self, ctx: &mut Context<'_, M>) {
        while let Some((owner, outcome)) = self.tls.next_outcome() {
            match outcome {
                Outcome::Step(socket, Ok(step)) => self.on_step(owner, socket, step, ctx),
                Outcome::Step(socket, Err(error)) => self.fail(owner, socket, ACTION, &error, ctx),
                Outcome::Update(token, result) => {
                    ctx.events.push((owner, Event::TlsConfigured { token, result }));
                }
            }
        }
        while let Some((owner, socket)) = self.tls.next_expired(ctx.now, |at, owner, socket| {
            let connection = self.connections[usize::from(owner)].get(socket.0);
            connection.is_some_and(|it| it.transport.is_handshaking() && it.handshake_due_at == at)
        }) {
            if self.connection(owner, socket).is_some_and(|it| it.handshake_awaits_peer()) {
                self.fail(owner, socket, ACTION, &tls_error("the handshake timed out"), ctx);
            } else {
                self.restart_handshake_deadline(ctx.now, owner, socket);
            }
        }
    }

    /// Gives the peer the whole timeout from `now` on.
    pub(super) fn restart_handshake_deadline(
        &mut self,
        now: Instant,
        owner: MachineId,
        socket: SocketId,
    ) {
        if let Some(connection) = self.connections[usize::from(owner)].get_mut(socket.0) {
            connection.handshake_due_at = self.tls.add_deadline(now, (owner, socket));
        }
    }

    /// Gives the handshake to a worker, unless one has it or it waits for room to send.
    pub(super) fn continue_handshake(&mut self, owner: MachineId, socket: SocketId) {
        if let Some(connection) = self.connections[usize::from(owner)].get_mut(socket.0)
            && connection.sending == SendState::Ready
            && let Transport::Handshaking(listener, slot) = &mut connection.transport
            && let Some(handshake) = slot.take()
        {
            connection.readable = false;
            self.tls.submit_step((owner, socket), &connection.socket, listener.clone(), handshake);
        }
    }

    fn on_step<M>(
        &mut self,
        owner: MachineId,
        socket: SocketId,
        step: Step,
        ctx: &mut Context<'_, M>,
    ) {
        let Some(connection) = self.connection(owner, socket) else { return };
        let Transport::Handshaking(listener, slot) = &mut connection.transport else {
            unreachable!("only a step ends a handshake")
        };
        match step {
            Step::Read { handshake, has_more, has_sent } => {
                *slot = Some(handshake);
                connection.readable |= has_more || connection.is_peer_closed;
                if has_sent {
                    self.restart_handshake_deadline(ctx.now, owner, socket);
                }
            }
            Step::Write(handshake) => {
                *slot = Some(handshake);
                let operation = Operation::AwaitWritable(Arc::clone(&connection.socket));
                let wait = ctx.ring.start(operation, UserData::Writable(owner, socket));
                connection.sending = SendState::Blocked(wait);
                self.restart_handshake_deadline(ctx.now, owner, socket);
            }
            Step::Done { stream, principal, early } => {
                connection.transport = Transport::Tls(Arc::clone(listener), stream);
                connection.readable = true;
                if let Stage::Handshaking(token) = connection.stage {
                    connection.stage = Stage::Open;
                    ctx.events.push((owner, Event::Connected { token, result: Ok(socket) }));
                } else {
                    ctx.events.push((owner, Event::Secured { socket, principal }));
                }
                if !early.is_empty() {
                    ctx.events.push((owner, Event::Received { socket, bytes: early }));
                }
                self.schedule_send(owner, socket);
            }
            Step::Abandoned => self.close_now(owner, socket, CloseReason::PeerClosed, ctx),
        }
        self.schedule_receive(owner, socket);
    }
}
