//! Takes new connections, and starts the deadlines of their logins.

use std::net::SocketAddr;

use base::{Instant, Principal, Token};
use io_api::SocketId;

use super::Server;
use crate::connection::Connection;
use crate::context::Client;
use crate::gate::untagged;

impl<S: Default> Server<S> {
    /// A connection was handed to this shard, with the number that the gate has returned.
    /// If it `is_handshaking`, its deadlines begin with [`Server::secured`], because a TLS
    /// handshake may wait in the node's own queue.
    pub fn opened(
        &mut self,
        now: Instant,
        socket: SocketId,
        number: u16,
        peer: SocketAddr,
        is_handshaking: bool,
    ) {
        let (listener, standing) = untagged(number);
        let name = self.settings.listeners.get(usize::from(listener)).cloned().unwrap_or_default();
        let client = Client::new(Principal::anonymous(), name, peer);
        let mut connection = Connection::new(socket, listener, client, now);
        connection.identity = self.new_identity(&connection.client.listener, standing);
        let token = self.connections.must_insert(connection, "the driver bounds connections");
        assert!(self.by_socket.insert(socket, token).is_none(), "{socket:?} was opened twice");
        let count = self.listener_counts.of(listener);
        count.open += 1;
        count.opened += 1;
        self.authenticator.opened(self.connections.get_mut(token).expect("it is new"));
        if !is_handshaking {
            self.start_deadlines(now, token);
        }
    }

    /// A connection has completed its TLS handshake, with a certificate for `user` if any.
    pub fn secured(&mut self, now: Instant, socket: SocketId, user: Option<&str>) {
        let Some(&token) = self.by_socket.get(&socket) else { return };
        self.start_deadlines(now, token);
        if let Some(user) = user {
            let connection = self.connections.get_mut(token).expect("it is open");
            let principal = Principal::user(user);
            connection.client = Client { principal, ..Client::clone(&connection.client) }.into();
        }
    }

    fn start_deadlines(&mut self, now: Instant, token: Token) {
        if self.connections.get(token).is_some_and(|it| it.session.is_some()) {
            self.authenticator.set_timeout(now, token);
        }
        self.time_probation(now, token);
    }
}
