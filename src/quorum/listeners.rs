//! The controller listeners.

use std::net::SocketAddr;
use std::sync::Arc;

use base::{Instant, Now, ShardId, Timers, Token};
use io_api::{Effect, Effects, IoResult, SocketEffect, SocketId};
use metadata::Image;
use network::{ApiDescriptor, Bound, ConnectionGate, Role, Server, ServerSettings};
use protocol::RequestFrame;
use quota::ConnectionConfig;
use shard_messages::{ListenerSetup, Message, QuorumRequest};

use crate::params::QuorumParams;
use crate::request::{PendingRequest, Requester, ResponseFrame};

/// Inbound connections. As in Kafka, each handles one request at a time.
#[derive(Debug)]
pub(crate) struct Listeners {
    /// The quorum shard.
    shard: ShardId,
    listeners: Arc<[ListenerSetup]>,
    backlog: i32,
    server: Server<()>,
    /// As in Kafka, these listeners count apart from those of a broker in the same process.
    gate: ConnectionGate,
    limits: ConnectionConfig,
    /// Bind retries, by listener index.
    bind_retries: Timers<usize>,
    listening_since: Option<Instant>,
    /// The listeners that open once the ACLs are loaded, by index.
    awaiting_acls: Vec<usize>,
}

impl Listeners {
    pub(crate) fn new(params: &QuorumParams, apis: Vec<&'static ApiDescriptor>) -> Self {
        let (config, listeners) = (&params.config.simple, Arc::clone(&params.listeners));
        let mut server = Server::new(ServerSettings {
            role: Role::Controller,
            apis,
            listeners: listeners.iter().map(|listener| Arc::clone(&listener.name)).collect(),
            memory: network::RequestMemory::new(params.memory_bytes, 1),
            tuning: params.tuning,
            request_bytes_max: config.socket_request_max_bytes,
            idle_ms_max: config.connections_max_idle_ms,
            warn: |peer, listener, suppressed, message| {
                tracing::warn!(%peer, listener, suppressed, "{message}");
            },
        });
        server.set_authorizer(&params.authorizer());
        server.set_sasl(params.sasl.clone());
        if params.report_interval.is_some() {
            server.enable_metrics();
        }
        Self {
            shard: ShardId(params.data_shards),
            listeners,
            backlog: params.config.listen_backlog(),
            server,
            gate: ConnectionGate::default(),
            limits: ConnectionConfig::new(&params.config, params.connections_max),
            bind_retries: Timers::default(),
            listening_since: None,
            awaiting_acls: late_listeners(params),
        }
    }

    pub(crate) fn server(&self) -> &Server<()> {
        &self.server
    }

    /// For socket events and admission. Requests end through [`Self::respond`].
    pub(crate) fn server_mut(&mut self) -> &mut Server<()> {
        &mut self.server
    }

    /// Opens the listeners that do not wait for the ACLs.
    pub(crate) fn listen(&mut self, now: Now, effects: &mut Effects<Message>) {
        self.listening_since = Some(now.mono);
        self.configure_gate(now, effects);
        self.started().for_each(|index| self.listen_at(index, effects));
    }

    /// The ACLs are loaded or may have changed.
    pub(crate) fn on_acls(
        &mut self,
        now: Now,
        authorizer: &acl::Authorizer,
        effects: &mut Effects<Message>,
    ) {
        self.server.set_authorizer(authorizer);
        while self.listening_since.is_some()
            && let Some(index) = self.awaiting_acls.pop()
        {
            self.listening_since = Some(now.mono);
            self.listen_at(index, effects);
        }
    }

    fn started(&self) -> impl Iterator<Item = usize> {
        (0..self.listeners.len()).filter(|index| !self.awaiting_acls.contains(index))
    }

    fn listen_at(&self, index: usize, effects: &mut Effects<Message>) {
        let (token, address) = (Token::from_bits(index as u64), self.listeners[index].address);
        effects.socket(SocketEffect::Listen {
            token,
            address,
            backlog: self.backlog,
            tls: self.listeners[index].tls(),
        });
    }

    fn stop_listening(&mut self, effects: &mut Effects<Message>) {
        if self.listening_since.take().is_some() {
            for index in self.started() {
                let token = Token::from_bits(index as u64);
                effects.socket(SocketEffect::StopListening { token });
            }
        }
    }

    /// Stops listening, and closes each connection once its responses are sent.
    pub(crate) fn close(&mut self, now: Now, effects: &mut Effects<Message>) {
        self.stop_listening(effects);
        self.gate.configure(now.mono, Default::default(), effects);
        self.server.close_all(now.mono, effects);
    }

    pub(crate) fn listening(
        &mut self,
        now: Now,
        token: Token,
        result: IoResult<SocketAddr>,
        effects: &mut Effects<Message>,
    ) {
        let Some(since) = self.listening_since else { return };
        let index = token.to_bits() as usize;
        let listener = &self.listeners[index];
        match network::bound(now.mono, since, listener.address, result) {
            Bound::At(address) => tracing::info!(listener = %listener.name, %address, "listening"),
            Bound::Again(at) => drop(self.bind_retries.set(at, index)),
            Bound::Refused(message) => effects.push(Effect::Fail { message }),
        }
    }

    /// Applies changes of the connection limits.
    pub(crate) fn update_limits(
        &mut self,
        now: Now,
        image: &Image,
        effects: &mut Effects<Message>,
    ) {
        if self.listening_since.is_some() && self.limits.update(image) {
            self.configure_gate(now, effects);
        }
    }

    fn configure_gate(&mut self, now: Now, effects: &mut Effects<Message>) {
        if !self.listeners.is_empty() {
            let names = self.listeners.iter().map(|listener| Arc::clone(&listener.name));
            self.gate.configure(now.mono, self.limits.limits((0..).zip(names)), effects);
        }
    }

    pub(crate) fn resolved(&mut self, now: Now, result: IoResult<Vec<SocketAddr>>) {
        self.gate.on_resolved(now.mono, result);
    }

    pub(crate) fn accepted(
        &mut self,
        now: Now,
        token: Token,
        socket: SocketId,
        peer: SocketAddr,
        effects: &mut Effects<Message>,
    ) {
        let listener = u16::try_from(token.to_bits()).expect("listeners are few");
        self.admit(now, effects);
        self.gate.accepted(now.mono, listener, socket, peer, effects);
    }

    /// Keeps connections on this shard, away from the data shards' load.
    fn admit(&mut self, now: Now, effects: &mut Effects<Message>) {
        while let Some(change) = self.server.next_change() {
            self.gate.on_change(now.mono, change);
        }
        while let Some((listener, socket)) = self.gate.next_admitted(now.mono, effects) {
            effects.socket(SocketEffect::HandOver { socket, to: self.shard, listener });
        }
        if let Some((count, protected)) = self.gate.take_evictions(now.mono) {
            self.server.evict(now.mono, count, protected, base::Duration::ZERO, effects);
        }
    }

    /// The context of a request that has no response yet.
    pub(crate) fn context(&self, id: Token) -> &network::RequestContext {
        self.server.context(id).expect("the request is pending")
    }

    /// Keeps a request's memory charged until its response, even if its client disconnects.
    pub(crate) fn hold(&mut self, now: Now, id: Token, frame: RequestFrame) -> PendingRequest {
        self.server.hold(id);
        let client = &self.server.context(id).expect("the request was just admitted").client;
        PendingRequest {
            received_at: now.mono,
            from: Requester::Client(id),
            body: Box::new(QuorumRequest::Api(frame, client.caller())),
        }
    }

    /// Sends the response, or logs the error and closes the connection.
    pub(crate) fn respond(
        &mut self,
        now: Now,
        id: Token,
        response: ResponseFrame,
        effects: &mut Effects<Message>,
    ) {
        match response {
            Ok(frame) => {
                self.server.respond_throttled(now.mono, id, frame);
            }
            Err(reason) => {
                self.server.reject(now.mono, id, Some(&reason), effects);
            }
        }
        self.drop_hold(id);
    }

    /// Undoes [`Listeners::hold`], if the request is held.
    pub(crate) fn drop_hold(&mut self, id: Token) {
        if self.server.is_held(id) {
            self.server.drop_hold(id);
        }
    }

    pub(crate) fn on_time(&mut self, now: Now, effects: &mut Effects<Message>) {
        self.server.on_time(now.mono, effects);
        while let Some(index) = self.bind_retries.expired(now.mono) {
            if self.listening_since.is_some() {
                self.listen_at(index, effects);
            }
        }
    }

    pub(crate) fn next_timer(&self, now: Now) -> Option<Instant> {
        Instant::earliest([
            self.server.next_timer(now.mono),
            self.bind_retries.next_at(),
            self.gate.next_timer(),
        ])
    }

    pub(crate) fn end_of_turn(&mut self, now: Now, effects: &mut Effects<Message>) {
        self.admit(now, effects);
        self.server.end_of_turn(now.mono, effects);
    }
}

/// The listeners that `early.start.listeners` omits. By default it names all controller listeners.
fn late_listeners(params: &QuorumParams) -> Vec<usize> {
    let early = match params.config.settings().get("early.start.listeners") {
        Some(config::Value::List(names)) if params.authorizer().is_enforced() => names,
        _ => return Vec::new(),
    };
    let is_early = |name: &str| early.iter().any(|early| early.eq_ignore_ascii_case(name));
    (0..params.listeners.len()).filter(|index| !is_early(&params.listeners[*index].name)).collect()
}
