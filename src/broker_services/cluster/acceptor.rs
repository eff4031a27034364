//! Admits new connections within the limits and hands each to the least loaded data shard.

use std::net::SocketAddr;

use base::{Instant, ShardId, Token};
use broker_replicas::context::Context;
use broker_replicas::setup::Setup;
use io_api::{Effect, IoResult, SocketEffect, SocketId};
use network::ConnectionGate;
use quota::{ConnectionChange, ConnectionConfig};
use shard_messages::{ConnectionNotice, Endpoint, Message, Request};

use super::listeners::{Listeners, number_of};

#[derive(Debug)]
enum State {
    /// The broker is not running yet. Each connection is held with the token of its listener.
    Holding(Vec<(Token, SocketId, SocketAddr)>),
    Open,
    Closed,
}

/// The primary shard's acceptor listens. Those of the other shards only report their load.
#[derive(Debug)]
pub struct Acceptor {
    state: State,
    /// Present from the start until the acceptor stops listening.
    config: Option<ConnectionConfig>,
    listeners: Listeners,
    gate: ConnectionGate,
    /// The connection count of each data shard.
    loads: Vec<u32>,
    next_to_evict: ShardId,
    has_opened_logs: bool,
    /// On the primary shard: how many shards have opened their logs.
    opened_shards: u16,
}

impl Acceptor {
    pub fn new(setup: &Setup) -> Self {
        Self {
            state: State::Holding(Vec::new()),
            config: None,
            listeners: Listeners::new(setup),
            gate: ConnectionGate::default(),
            loads: vec![0; usize::from(setup.data_shards)],
            next_to_evict: Setup::PRIMARY,
            has_opened_logs: false,
            opened_shards: 0,
        }
    }

    /// Reads the listeners and limits from the metadata, if this is the primary shard.
    pub fn start(&mut self, cx: &mut Context<'_>) {
        if cx.setup.is_primary() {
            let config = ConnectionConfig::new(&cx.setup.config, cx.setup.connections_max);
            let config = self.config.insert(config);
            config.update(cx.image.expect("the metadata is loaded"));
            self.reconfigure(cx);
        }
    }

    /// The endpoints to register, once, when all their ports are known.
    pub fn take_endpoints(&mut self, setup: &Setup) -> Option<Vec<Endpoint>> {
        self.config.as_ref().and_then(|_| self.listeners.take_endpoints(setup))
    }

    /// Notifies the primary shard, once, that this shard's logs are open.
    pub fn report_logs_opened(&mut self, cx: &mut Context<'_>) {
        if !std::mem::replace(&mut self.has_opened_logs, true) {
            let notice = Request::Connections(ConnectionNotice::LogsOpened);
            cx.request(Setup::PRIMARY, Token::NONE, notice);
        }
    }

    /// Takes a shard's notice, and binds the listeners after the last.
    pub fn on_logs_opened(&mut self, cx: &mut Context<'_>) {
        self.opened_shards += 1;
        if self.opened_shards == cx.setup.data_shards {
            self.listeners.listen(cx);
        }
    }

    /// Whether all listeners of the file are bound, if this is the primary shard.
    pub fn is_listening(&self, setup: &Setup) -> bool {
        !setup.is_primary() || self.listeners.are_bound(setup)
    }

    /// Applies changes of the listeners and the connection limits.
    pub fn on_metadata(&mut self, cx: &mut Context<'_>) {
        if self.config.as_mut().zip(cx.image).is_some_and(|(config, image)| config.update(image)) {
            self.reconfigure(cx);
        }
    }

    fn reconfigure(&mut self, cx: &mut Context<'_>) {
        let Some(config) = &self.config else { return };
        self.listeners.reconcile(cx, config.current());
        self.gate.configure(cx.now.mono, config.limits(self.listeners.names()), cx.effects);
        self.hand_over(cx);
    }

    /// A shard can serve a new listener.
    pub fn on_listener_known(&mut self, cx: &mut Context<'_>, listener: u16) {
        self.listeners.on_known(cx, listener);
    }

    pub fn on_resolved(
        &mut self,
        cx: &mut Context<'_>,
        token: Token,
        result: IoResult<Vec<SocketAddr>>,
    ) {
        if token != network::HOST_LOOKUP {
            return self.listeners.on_resolved(cx, number_of(token), result);
        }
        self.gate.on_resolved(cx.now.mono, result);
        self.hand_over(cx);
    }

    /// Takes the result of a bind.
    pub fn on_listening(
        &mut self,
        cx: &mut Context<'_>,
        token: Token,
        result: IoResult<SocketAddr>,
    ) {
        self.listeners.on_listening(cx, number_of(token), result);
    }

    /// Starts handing over connections, beginning with the held ones.
    pub fn open(&mut self, cx: &mut Context<'_>) {
        if let State::Holding(held) = std::mem::replace(&mut self.state, State::Open) {
            for (token, socket, peer) in held {
                self.on_accepted(cx, token, socket, peer);
            }
        }
    }

    /// Takes a new connection of the listener `token`.
    pub fn on_accepted(
        &mut self,
        cx: &mut Context<'_>,
        token: Token,
        socket: SocketId,
        peer: SocketAddr,
    ) {
        let descriptors = cx.setup.connections_max.map_or(usize::MAX, |it| it as usize);
        match &mut self.state {
            State::Holding(held) if held.len() < descriptors => {
                held.push((token, socket, peer));
            }
            State::Holding(_) | State::Closed => {
                cx.effects.socket(SocketEffect::Close { socket, flush: false });
            }
            State::Open => {
                self.gate.accepted(cx.now.mono, number_of(token), socket, peer, cx.effects);
                self.hand_over(cx);
            }
        }
    }

    /// A connection has closed or proved its identity, on any shard.
    pub fn on_change(&mut self, cx: &mut Context<'_>, change: ConnectionChange) {
        self.gate.on_change(cx.now.mono, change);
        self.hand_over(cx);
    }

    fn hand_over(&mut self, cx: &mut Context<'_>) {
        while let Some((listener, socket)) = self.gate.next_admitted(cx.now.mono, cx.effects) {
            let least = (0..).map(ShardId).zip(&mut self.loads).min_by_key(|(_, load)| **load);
            let (to, load) = least.expect("a broker has a data shard");
            *load += 1;
            cx.effects.socket(SocketEffect::HandOver { socket, to, listener });
        }
        if let Some((count, protected)) = self.gate.take_evictions(cx.now.mono) {
            // The most loaded shard would always be the one that has just taken a connection.
            let to = self.next_to_evict;
            self.next_to_evict = ShardId((to.0 + 1) % cx.setup.data_shards);
            let shards_left = 2 * cx.setup.data_shards - 1;
            let notice = ConnectionNotice::Evict { count, protected, shards_left };
            cx.request(to, Token::NONE, Request::Connections(notice));
        }
    }

    /// Reports this shard's connection count to the primary shard.
    pub fn report_load(&mut self, cx: &mut Context<'_>, connections: usize) {
        let connections = u32::try_from(connections).unwrap_or(u32::MAX);
        if cx.setup.is_primary() {
            self.on_load(Setup::PRIMARY, connections);
        } else {
            let message = Message::Load { connections };
            cx.effects.push(Effect::Post { to: Setup::PRIMARY, message });
        }
    }

    /// Records a shard's connection count.
    pub fn on_load(&mut self, shard: ShardId, connections: u32) {
        self.loads[usize::from(shard.0)] = connections;
    }

    /// Closes the listeners. Connections that were already accepted are still handed over.
    pub fn stop_listening(&mut self, cx: &mut Context<'_>) {
        if self.config.take().is_some() {
            self.listeners.stop(cx);
        }
    }

    /// Rejects connections from now on, including those that wait for a limit.
    pub fn close(&mut self, cx: &mut Context<'_>) {
        self.state = State::Closed;
        self.gate.configure(cx.now.mono, Default::default(), cx.effects);
    }

    #[inline]
    pub fn next_timer(&self) -> Option<Instant> {
        Instant::earliest([self.listeners.next_timer(), self.gate.next_timer()])
    }

    pub fn on_time(&mut self, cx: &mut Context<'_>) {
        self.listeners.on_time(cx);
        if self.gate.next_timer().is_some_and(|at| at <= cx.now.mono) {
            self.hand_over(cx);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_replicas::fixture::Fixture;

    const LISTENER: Token = Token::from_bits(0);

    #[test]
    fn early_connections_are_held_up_to_the_file_limit_and_then_balanced() {
        let mut fixture = Fixture::new("");
        fixture.setup.connections_max = Some(2_024);
        let mut acceptor = Acceptor::new(&fixture.setup);
        acceptor.start(&mut fixture.cx());
        fixture.effects.drain();
        let peer = ([127, 0, 0, 1], 1).into();
        for bits in 0..=2_024 {
            acceptor.on_accepted(
                &mut fixture.cx(),
                LISTENER,
                SocketId(Token::from_bits(bits)),
                peer,
            );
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
        assert_eq!(counts, [1_024, 1_000]);
    }

    #[test]
    fn a_configured_port_is_registered_first_and_bound_once_all_logs_are_open() {
        let mut fixture = Fixture::new("");
        let mut listeners = fixture.setup.listeners.to_vec();
        listeners[0].advertised_port = Some(4711);
        fixture.setup.listeners = listeners.into();
        let binds = |it: &Fixture| {
            let is_bind =
                |it: &&Effect<_>| matches!(it, Effect::Socket(SocketEffect::Listen { .. }));
            it.effects.as_slice().iter().filter(is_bind).count()
        };
        let mut acceptor = Acceptor::new(&fixture.setup);
        acceptor.start(&mut fixture.cx());
        assert_eq!(acceptor.take_endpoints(&fixture.setup).expect("it is known")[0].port, 4711);
        for _ in 0..fixture.setup.data_shards {
            assert_eq!(binds(&fixture), 0);
            acceptor.on_logs_opened(&mut fixture.cx());
        }
        assert!(!acceptor.is_listening(&fixture.setup));
        acceptor.on_listening(&mut fixture.cx(), LISTENER, Ok(([127, 0, 0, 1], 4711).into()));
        assert!(acceptor.is_listening(&fixture.setup));
        assert_eq!(binds(&fixture), 1);
    }

    #[test]
    fn the_bound_port_is_advertised() {
        let mut fixture = Fixture::new("");
        let mut acceptor = Acceptor::new(&fixture.setup);
        acceptor.start(&mut fixture.cx());
        let bound = Ok(([127, 0, 0, 1], 4711).into());
        acceptor.on_listening(&mut fixture.cx(), LISTENER, bound);
        let endpoints = acceptor.take_endpoints(&fixture.setup);
        assert_eq!(endpoints.expect("the only listener is bound")[0].port, 4711);
    }
}
