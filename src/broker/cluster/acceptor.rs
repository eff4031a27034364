//! Binds the broker's listeners and hands each new connection to the least loaded data shard.

use std::net::SocketAddr;
use std::sync::Arc;

use api::{Effect, IoResult, SocketEffect, SocketId};
use base::{Instant, ShardId, Timers, Token};
use intercom::{Endpoint, Message};
use network::Bound;

use crate::context::Context;
use crate::setup::Setup;

/// Connections that are held until the broker is running. Further ones are closed.
const HELD_CONNECTIONS_MAX: usize = 1 << 10;

#[derive(Debug)]
enum State {
    /// The broker is not running yet. Each connection is held with the token of its listener.
    Holding(Vec<(Token, SocketId)>),
    Open,
    Closed,
}

/// The primary shard's acceptor listens. Those of the other shards only report their load.
#[derive(Debug)]
pub(crate) struct Acceptor {
    state: State,
    /// When binding was first attempted; none while the acceptor is not listening.
    listening_since: Option<Instant>,
    /// The advertised endpoint of each listener, once it is bound.
    endpoints: Vec<Option<Endpoint>>,
    /// Indexes of listeners whose address was in use.
    retries: Timers<usize>,
    /// The connection count of each data shard.
    loads: Vec<u32>,
}

impl Acceptor {
    pub(crate) fn new(setup: &Setup) -> Self {
        Self {
            state: State::Holding(Vec::new()),
            listening_since: None,
            endpoints: vec![None; setup.listeners.len()],
            retries: Timers::default(),
            loads: vec![0; usize::from(setup.data_shards)],
        }
    }

    /// Binds every listener, if this is the primary shard.
    pub(crate) fn listen(&mut self, cx: &mut Context<'_>) {
        if cx.setup.is_primary() {
            self.listening_since = Some(cx.now.mono);
            (0..self.endpoints.len()).for_each(|index| bind(cx, index));
        }
    }

    /// Takes the result of a bind. Returns the endpoints when the last listener is bound.
    pub(crate) fn on_listening(
        &mut self,
        cx: &mut Context<'_>,
        token: Token,
        result: IoResult<SocketAddr>,
    ) -> Option<Vec<Endpoint>> {
        let index = token.to_bits() as usize;
        let listener = &cx.setup.listeners[index];
        match network::bound(cx.now.mono, self.listening_since?, listener.address, result) {
            Bound::At(address) => {
                tracing::info!(listener = %listener.name, %address, "listening");
                self.endpoints[index] = Some(Endpoint {
                    name: Arc::clone(&listener.name),
                    host: Arc::clone(&listener.advertised_host),
                    port: listener.advertised_port.unwrap_or(address.port()),
                    security_protocol: listener.security_protocol,
                });
            }
            Bound::Again(at) => {
                tracing::debug!(listener = %listener.name, "address in use; retrying");
                self.retries.set(at, index);
            }
            Bound::Refused(message) => cx.fail(message),
        }
        self.endpoints.iter().cloned().collect()
    }

    /// Starts handing over connections, beginning with the held ones.
    pub(crate) fn open(&mut self, cx: &mut Context<'_>) {
        if let State::Holding(held) = std::mem::replace(&mut self.state, State::Open) {
            held.into_iter().for_each(|(token, socket)| self.on_accepted(cx, token, socket));
        }
    }

    /// Takes a new connection of the listener `token`.
    pub(crate) fn on_accepted(&mut self, cx: &mut Context<'_>, token: Token, socket: SocketId) {
        match &mut self.state {
            State::Holding(held) if held.len() < HELD_CONNECTIONS_MAX => held.push((token, socket)),
            State::Holding(_) | State::Closed => {
                cx.effects.socket(SocketEffect::Close { socket, flush: false });
            }
            State::Open => {
                let least = (0..).map(ShardId).zip(&mut self.loads).min_by_key(|(_, load)| **load);
                let (to, load) = least.expect("a broker has a data shard");
                *load += 1;
                let listener = u16::try_from(token.to_bits()).expect("a listener index fits u16");
                cx.effects.socket(SocketEffect::HandOver { socket, to, listener });
            }
        }
    }

    /// Reports this shard's connection count to the primary shard.
    pub(crate) fn report_load(&mut self, cx: &mut Context<'_>, connections: usize) {
        let connections = u32::try_from(connections).unwrap_or(u32::MAX);
        if cx.setup.is_primary() {
            self.on_load(Setup::PRIMARY, connections);
        } else {
            let message = Message::Load { connections };
            cx.effects.push(Effect::Post { to: Setup::PRIMARY, message });
        }
    }

    /// Records a shard's connection count.
    pub(crate) fn on_load(&mut self, shard: ShardId, connections: u32) {
        self.loads[usize::from(shard.0)] = connections;
    }

    /// Closes the listeners. Connections that were already accepted are still handed over.
    pub(crate) fn stop_listening(&mut self, cx: &mut Context<'_>) {
        self.retries = Timers::default();
        if self.listening_since.take().is_some() {
            for token in (0..self.endpoints.len() as u64).map(Token::from_bits) {
                cx.effects.socket(SocketEffect::StopListening { token });
            }
        }
    }

    /// Rejects connections from now on.
    pub(crate) fn close(&mut self) {
        self.state = State::Closed;
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        self.retries.next_at()
    }

    pub(crate) fn on_time(&mut self, cx: &mut Context<'_>) {
        while let Some(index) = self.retries.expired(cx.now.mono) {
            bind(cx, index);
        }
    }
}

fn bind(cx: &mut Context<'_>, index: usize) {
    cx.effects.socket(SocketEffect::Listen {
        token: Token::from_bits(index as u64),
        address: cx.setup.listeners[index].address,
        backlog: cx.setup.config.simple.socket_listen_backlog_size,
        tls: cx.setup.listeners[index].tls(),
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;

    const LISTENER: Token = Token::from_bits(0);

    #[test]
    fn early_connections_are_held_up_to_a_limit_and_then_balanced() {
        let mut fixture = Fixture::new("");
        let mut acceptor = Acceptor::new(&fixture.setup);
        for bits in 0..=HELD_CONNECTIONS_MAX as u64 {
            acceptor.on_accepted(&mut fixture.cx(), LISTENER, SocketId(Token::from_bits(bits)));
        }
        assert!(matches!(fixture.effects.as_slice(), [Effect::Socket(SocketEffect::Close { .. })]));
        acceptor.on_load(ShardId(1), 24);
        acceptor.open(&mut fixture.cx());
        let mut counts = [0, 0];
        for effect in fixture.effects.drain() {
            if let Effect::Socket(SocketEffect::HandOver { to, .. }) = effect {
                counts[usize::from(to.0)] += 1;
            }
        }
        assert_eq!(counts, [524, 500]);
    }

    #[test]
    fn the_bound_port_is_advertised() {
        let mut fixture = Fixture::new("");
        let mut acceptor = Acceptor::new(&fixture.setup);
        acceptor.listen(&mut fixture.cx());
        let bound = Ok(([127, 0, 0, 1], 4711).into());
        let endpoints = acceptor.on_listening(&mut fixture.cx(), LISTENER, bound);
        assert_eq!(endpoints.expect("the only listener is bound")[0].port, 4711);
    }
}
