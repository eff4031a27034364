//! The stage of a connection between TCP's handshake and the end of TLS's.

use std::sync::Arc;

use api::{CloseReason, Event, SocketId};
use uring::Operation;

use super::{Network, Tools};
use crate::connection::{Sending, Stage};
use crate::handshake::Step;
use crate::purpose::{Purpose, Seat};
use crate::tls_offload::Outcome;
use crate::tls_stream::tls_error;
use crate::transport::Transport;

const ACTION: &str = "complete the TLS handshake with";

impl Network {
    /// Takes the TLS workers' results, and closes connections whose handshake is overdue.
    pub(crate) fn poll_tls<M>(&mut self, tools: &mut Tools<'_, M>) {
        while let Some((seat, outcome)) = self.tls.next_outcome() {
            match outcome {
                Outcome::Step(socket, Ok(step)) => self.on_step(seat, socket, step, tools),
                Outcome::Step(socket, Err(error)) => self.fail(seat, socket, ACTION, &error, tools),
                Outcome::Update(token, result) => {
                    tools.next.push((seat, Event::TlsConfigured { token, result }));
                }
            }
        }
        while let Some((seat, socket)) = self.tls.next_expired(tools.now, |seat, socket| {
            let connection = self.connections[usize::from(seat)].get(socket.0);
            connection.is_some_and(|connection| connection.transport.is_handshaking())
        }) {
            self.fail(seat, socket, ACTION, &tls_error("the handshake timed out"), tools);
        }
    }

    /// Gives the handshake to a worker, unless one has it or it waits for room to send.
    pub(super) fn continue_handshake(&mut self, seat: Seat, socket: SocketId) {
        if let Some(connection) = self.connections[usize::from(seat)].get_mut(socket.0)
            && connection.sending == Sending::Ready
            && let Transport::Handshaking(listener, slot) = &mut connection.transport
            && let Some(handshake) = slot.take()
        {
            connection.readable = false;
            self.tls.submit_step((seat, socket), &connection.socket, listener.clone(), handshake);
        }
    }

    fn on_step<M>(&mut self, seat: Seat, socket: SocketId, step: Step, tools: &mut Tools<'_, M>) {
        let Some(connection) = self.connection(seat, socket) else { return };
        let Transport::Handshaking(listener, slot) = &mut connection.transport else {
            unreachable!("only a step ends a handshake")
        };
        match step {
            Step::Read { handshake, has_more } => {
                *slot = Some(handshake);
                connection.readable |= has_more || connection.ended;
            }
            Step::Write(handshake) => {
                *slot = Some(handshake);
                let operation = Operation::AwaitWritable(Arc::clone(&connection.socket));
                let wait = tools.ring.start(operation, Purpose::Writable(seat, socket));
                connection.sending = Sending::Blocked(wait);
            }
            Step::Done { stream, principal, early } => {
                connection.transport = Transport::Tls(Arc::clone(listener), stream);
                connection.readable = true;
                if let Stage::Securing(token) = connection.stage {
                    connection.stage = Stage::Open;
                    tools.next.push((seat, Event::Connected { token, result: Ok(socket) }));
                } else {
                    tools.next.push((seat, Event::Secured { socket, principal }));
                }
                if !early.is_empty() {
                    tools.next.push((seat, Event::Received { socket, bytes: early }));
                }
                self.list_to_send(seat, socket);
            }
            Step::Abandoned => self.end(seat, socket, CloseReason::PeerClosed, tools),
        }
        self.list_to_receive(seat, socket);
    }
}
