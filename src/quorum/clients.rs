//! The controller's listeners: who asks it without a broker between.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use api::{Effect, Effects, IoResult, SocketEffect, SocketId};
use base::{Instant, Now, ShardId, Timers, Token};
use bytes::Bytes;
use config::SimpleSettings;
use intercom::{ListenerSetup, Message};
use network::{Bound, Role, Server, ServerSettings};
use protocol::{ApiKey, RequestFrame, SOFTWARE_NAME};

/// Connections to the controller. As in Kafka one request of a connection is answered before the
/// next one starts.
#[derive(Debug)]
pub(crate) struct Clients {
    /// The shard that this is, which keeps what it accepts.
    shard: ShardId,
    listeners: Arc<[ListenerSetup]>,
    backlog: i32,
    server: Server<()>,
    /// Connections of other software.
    strangers: BTreeSet<SocketId>,
    /// When the address of a listener, by its number, is tried again.
    bind_retries: Timers<usize>,
    listens_since: Option<Instant>,
}

impl Clients {
    pub(crate) fn new(
        shard: ShardId,
        listeners: Arc<[ListenerSetup]>,
        config: &SimpleSettings,
        apis: Vec<ApiKey>,
        memory_bytes: usize,
    ) -> Self {
        let server = Server::new(ServerSettings {
            role: Role::Controller,
            apis: apis.into_iter().filter_map(network::apis::controller_api).collect(),
            listeners: listeners.iter().map(|listener| Arc::clone(&listener.name)).collect(),
            memory_bytes,
            request_bytes_max: config.socket_request_max_bytes,
            idle_ms_max: config.connections_max_idle_ms,
            warn: |peer, listener, suppressed, message| {
                tracing::warn!(%peer, listener, suppressed, "{message}");
            },
        });
        Self {
            shard,
            listeners,
            backlog: config.socket_listen_backlog_size,
            server,
            strangers: BTreeSet::new(),
            bind_retries: Timers::default(),
            listens_since: None,
        }
    }

    pub(crate) fn server(&self) -> &Server<()> {
        &self.server
    }

    /// Opens the listeners.
    pub(crate) fn listen(&mut self, now: Now, effects: &mut Effects<Message>) {
        self.listens_since = Some(now.mono);
        (0..self.listeners.len()).for_each(|index| self.listen_at(index, effects));
    }

    fn listen_at(&self, index: usize, effects: &mut Effects<Message>) {
        let (token, address) = (Token::from_bits(index as u64), self.listeners[index].address);
        effects.socket(SocketEffect::Listen { token, address, backlog: self.backlog });
    }

    /// Nobody new is let in.
    fn stop_listening(&mut self, effects: &mut Effects<Message>) {
        if self.listens_since.take().is_some() {
            for index in 0..self.listeners.len() {
                let token = Token::from_bits(index as u64);
                effects.socket(SocketEffect::StopListening { token });
            }
        }
    }

    /// Lets everybody go, once what was answered has left.
    pub(crate) fn close(&mut self, now: Now, effects: &mut Effects<Message>) {
        self.stop_listening(effects);
        self.server.close_all(now.mono, effects);
    }

    pub(crate) fn listening(
        &mut self,
        now: Now,
        token: Token,
        result: IoResult<SocketAddr>,
        effects: &mut Effects<Message>,
    ) {
        let Some(since) = self.listens_since else { return };
        let index = token.to_bits() as usize;
        let listener = &self.listeners[index];
        match network::bound(now.mono, since, listener.address, result) {
            Bound::At(address) => tracing::info!(listener = %listener.name, %address, "listening"),
            Bound::Again(at) => drop(self.bind_retries.set(at, index)),
            Bound::Refused(sentence) => effects.push(Effect::Fail { sentence }),
        }
    }

    /// Takes a connection. It stays on this core, which the data shards leave alone.
    pub(crate) fn accepted(&self, token: Token, socket: SocketId, effects: &mut Effects<Message>) {
        let listener = u16::try_from(token.to_bits()).expect("listeners are few");
        effects.socket(SocketEffect::HandOver { socket, to: self.shard, listener });
    }

    pub(crate) fn opened(&mut self, now: Now, socket: SocketId, listener: u16, peer: SocketAddr) {
        self.server.opened(now.mono, socket, listener, peer);
    }

    pub(crate) fn received(&mut self, now: Now, socket: SocketId, bytes: Bytes) {
        self.server.received(now.mono, socket, bytes);
    }

    pub(crate) fn sent(&mut self, now: Now, socket: SocketId, bytes: u64) {
        self.server.sent(now.mono, socket, bytes);
    }

    /// A connection is gone: nobody needs an answer to these calls any more.
    pub(crate) fn closed(&mut self, socket: SocketId) -> impl Iterator<Item = Token> + use<> {
        self.strangers.remove(&socket);
        self.server.closed(socket).into_iter().map(|(call, ())| call)
    }

    /// The next request that may start, with the name of its call.
    pub(crate) fn next_request(
        &mut self,
        now: Now,
        effects: &mut Effects<Message>,
    ) -> Option<(Token, RequestFrame)> {
        self.server.next_request(now.mono, effects)
    }

    /// Keeps a request's memory charged until it is answered, even if its client disconnects.
    pub(crate) fn hold(&mut self, call: Token) {
        self.server.hold(call);
    }

    /// From where a call came.
    pub(crate) fn address_of(&self, call: Token) -> IpAddr {
        self.server.context(call).expect("the call has come just now").client.address.ip()
    }

    /// Whoever sent the call has said which software it is.
    pub(crate) fn introduce(&mut self, call: Token, software: &str) {
        if let Some(context) = self.server.context(call)
            && !software.is_empty()
            && software != SOFTWARE_NAME
        {
            self.strangers.insert(context.socket);
        }
    }

    /// Whether the call is of another software.
    pub(crate) fn is_of_stranger(&self, call: Token) -> bool {
        self.server.context(call).is_some_and(|context| self.strangers.contains(&context.socket))
    }

    /// Answers a call, if its connection is still there.
    pub(crate) fn answer(&mut self, now: Now, call: Token, frame: Bytes) {
        self.server.respond_throttled(now.mono, call, frame);
        self.drop_hold(call);
    }

    /// Closes the connection of a call instead of answering it, and logs the reason.
    pub(crate) fn refuse(
        &mut self,
        now: Now,
        call: Token,
        reason: &str,
        effects: &mut Effects<Message>,
    ) {
        self.server.reject(now.mono, call, Some(reason), effects);
        self.drop_hold(call);
    }

    /// Undoes [`Clients::hold`], if the request is held.
    pub(crate) fn drop_hold(&mut self, call: Token) {
        if self.server.is_held(call) {
            self.server.drop_hold(call);
        }
    }

    pub(crate) fn on_time(&mut self, now: Now, effects: &mut Effects<Message>) {
        self.server.on_time(now.mono, effects);
        while let Some(index) = self.bind_retries.expired(now.mono) {
            if self.listens_since.is_some() {
                self.listen_at(index, effects);
            }
        }
    }

    /// When [`Clients::on_time`] is to be called.
    pub(crate) fn next_timer(&self, now: Now) -> Option<Instant> {
        self.server.next_timer(now.mono).into_iter().chain(self.bind_retries.next_at()).min()
    }

    pub(crate) fn end_of_turn(&mut self, now: Now, effects: &mut Effects<Message>) {
        self.server.end_of_turn(now.mono, effects);
    }
}
