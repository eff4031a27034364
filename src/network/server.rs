//! The server loop of broker and controller listeners.
//!
//! A machine feeds it socket events, takes admitted requests from [`Server::next_request`] and
//! answers each with [`Server::respond`]. `S` is the machine's own state of a pending request.

mod brokers;
mod clients;
mod computing;
mod dismissal;
mod open_ended;
mod opening;
mod quota_changes;
mod reporting;
#[cfg(test)]
mod tests;
mod timing;

use std::any::Any;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

use base::{
    Blocks, CompactSort, Duration, Instant, Map, Now, RecentMap, ShardId, Slab, TimerId, Timers,
    Token,
};
use bytes::Bytes;
use io_api::{Effects, Part, SocketEffect, SocketId, Tuning};
use metadata::Image;
use protocol::{ApiKey, RequestFrame};
use quota::{ClientQuotas, ConnectionChange, NodeUsage, Window};
use sasl::{ListenerSasl, NodeSasl};

use crate::activity::Failure;
use crate::authentication::{Authenticator, Next};
use crate::budget::{Account, MemoryBudget, ORDINARY_REQUEST_BYTES_MAX, RequestMemory};
use crate::class::{Class, Role};
use crate::connection::{Claim, Connection, Poll, Stage};
use crate::context::{Client, RequestContext};
use crate::descriptor::ApiDescriptor;
use crate::disconnect::outlives_connection;
use crate::error_codes::ErrorTally;
use crate::limits::Limits;
use crate::locality::{ConnectionWork, Crowding, Route, Source, Traffic};
use crate::log_limits::LogLimits;
use crate::metrics::RequestMetrics;
use crate::table::ApiTable;
use crate::throttling::{Metering, Mute, Throttle};
use brokers::Registrations;
use clients::Clients;
use reporting::ListenerCounts;

/// Size of the tables. The driver bounds connections, and the budget requests, far below it.
const TABLE_SLOTS: usize = 1 << 30;
/// Closed connections with requests that have yet to run.
const DRAINING_MAX: usize = 1 << 14;
/// Memory of one decoded array element, with its routing state and its result.
const ELEMENT_BYTES: usize = 256;
/// The work of one request and of one decoded element, in bytes of encoding.
const REQUEST_WORK: usize = 128;
const ELEMENT_WORK: usize = 32;
/// How long the peer of a closed connection may take to read the remaining responses.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);
/// How often slow and stalled peers are looked for while connections wait for memory.
const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How often idle connections are looked for within `connections.max.idle.ms`.
const IDLE_CHECKS: u32 = 10;

/// What a server is configured with.
#[derive(Clone, Debug)]
pub struct ServerSettings {
    /// Whose listeners it runs.
    pub role: Role,
    /// The APIs that it serves. Any other request closes its connection.
    pub apis: Vec<&'static ApiDescriptor>,
    /// Listener names, by the number that connections are handed over with.
    pub listeners: Vec<Arc<str>>,
    /// The memory budget that it shares with the node's other servers of its role.
    pub memory: RequestMemory,
    /// The sizes of its slices of work.
    pub tuning: Tuning,
    /// `socket.request.max.bytes`.
    pub request_bytes_max: i32,
    /// `connections.max.idle.ms`; no limit unless positive.
    pub idle_ms_max: i64,
    /// Logs a warning about a client under the logger of the machine: its address, its listener,
    /// the number of suppressed warnings, and the message.
    pub warn: fn(SocketAddr, &str, u64, &str),
}

/// A request that holds memory.
#[derive(Debug)]
struct Entry<S> {
    context: RequestContext,
    connection: Token,
    account: Account,
    charged_bytes: usize,
    metering: Metering,
    trace: Token,
    /// For how long it may wait on purpose, if it is a long poll.
    wait_ms_max: u32,
    /// Parts of it that other shards still have.
    holds: u32,
    /// None once it is answered or its connection is gone.
    state: Option<S>,
}

#[derive(Clone, Copy, Debug)]
enum Timer {
    Idle,
    StallCheck,
    Unmute(Token),
    Flush(SocketId),
    Probation(Token),
    CancelMove(Token),
    Clients,
}

/// A connection between two shards.
#[derive(Debug)]
struct InTransit {
    connection: Connection,
    /// None if it was sent back.
    source: Option<Source>,
    /// The machine's state of the connection.
    attachment: Option<Box<dyn Any + Send>>,
}

/// The inbound connections of one shard, and their requests.
#[derive(Debug)]
pub struct Server<S> {
    settings: ServerSettings,
    apis: ApiTable,
    authenticator: Authenticator,
    budget: MemoryBudget,
    quotas: ClientQuotas,
    /// Their connections may still be on the way to this shard.
    removed_listeners: Vec<u16>,
    registrations: Registrations,
    clients: Clients,
    changes: Vec<ConnectionChange>,
    connections: Slab<Connection>,
    by_socket: RecentMap<SocketId, Token>,
    requests: Slab<Entry<S>>,
    frame_blocks: Blocks,
    /// Connections to poll in this turn, and in the next.
    ready: VecDeque<Token>,
    next_turn: Vec<Token>,
    /// Connections that have something to do at the end of the turn.
    touched: Vec<Token>,
    departed: Vec<(ShardId, Box<InTransit>)>,
    /// Open-ended requests that have ended, until the machine takes their state.
    superseded: Vec<(Token, S)>,
    /// The shard's recent load, with that of the connections that have arrived since.
    busy: f32,
    /// The work of its connections since [`Server::take_work`].
    work: u64,
    timers: Timers<Timer>,
    /// The unmute or flush timer of a connection.
    connection_timers: Map<Token, TimerId>,
    has_idle_timer: bool,
    has_stall_timer: bool,
    log_limits: LogLimits,
    metrics: RequestMetrics,
    listener_counts: ListenerCounts,
    used_listeners: dismissal::UsedListeners,
}

/// Socket events.
impl<S: Default> Server<S> {
    /// A server without connections.
    pub fn new(settings: ServerSettings) -> Self {
        Self {
            apis: ApiTable::new(settings.role, &settings.apis),
            authenticator: Authenticator::default(),
            budget: MemoryBudget::new(settings.memory.clone(), Limits::new(settings.tuning)),
            quotas: ClientQuotas::new(Window::default(), NodeUsage::default()),
            removed_listeners: Vec::new(),
            registrations: Registrations::default(),
            clients: Clients::default(),
            changes: Vec::new(),
            metrics: RequestMetrics::new(settings.role),
            listener_counts: ListenerCounts::default(),
            used_listeners: dismissal::UsedListeners::default(),
            settings,
            connections: Slab::new(TABLE_SLOTS),
            by_socket: RecentMap::default(),
            requests: Slab::new(TABLE_SLOTS),
            frame_blocks: Blocks::default(),
            ready: VecDeque::new(),
            next_turn: Vec::new(),
            touched: Vec::new(),
            departed: Vec::new(),
            superseded: Vec::new(),
            busy: 0.0,
            work: 0,
            timers: Timers::default(),
            connection_timers: Map::default(),
            has_idle_timer: false,
            has_stall_timer: false,
            log_limits: LogLimits::default(),
        }
    }

    /// Requires SASL of new connections on the listeners that `sasl` names.
    pub fn set_sasl(&mut self, sasl: NodeSasl) {
        self.authenticator.configure(sasl);
    }

    /// Shares the limits on warnings and failed logins with other servers.
    pub fn set_log_limits(&mut self, limits: &LogLimits) {
        self.authenticator.set_audit_log(limits.failed_logins.clone());
        self.log_limits = limits.clone();
    }

    /// How many sockets are open.
    pub fn connection_count(&self) -> usize {
        self.by_socket.len()
    }

    /// Sets the authorizer that decides whose requests may count as cluster traffic.
    pub fn set_authorizer(&mut self, authorizer: &acl::Authorizer) {
        self.apis.set_authorizer(authorizer);
    }

    /// For [`io_api::Machine::held`].
    pub fn held(&self) -> Vec<(&'static str, u64)> {
        let requests = self.requests.iter().filter(|(_, it)| it.account.class != Class::Cluster);
        vec![
            ("requests", requests.count() as u64),
            ("request and response bytes", self.budget.client_bytes() as u64),
            ("borrowed request bytes", self.budget.borrowed_bytes() as u64),
            ("read-ahead bytes", self.budget.read_ahead_bytes() as u64),
            ("connections awaiting memory", self.budget.waiters() as u64),
            ("draining connections", (self.connections.len() - self.by_socket.len()) as u64),
        ]
    }

    /// For [`io_api::Machine::receive_window`]. Sockets that are not the server's have no limit.
    pub fn receive_window(&self, socket: SocketId) -> usize {
        let connection = self.by_socket.get(&socket).and_then(|it| self.connections.get(*it));
        connection.map_or(usize::MAX, |connection| connection.receive_window(&self.budget))
    }

    /// Bytes have arrived.
    pub fn received(&mut self, now: Instant, socket: SocketId, bytes: Bytes) {
        let Some(&token) = self.by_socket.get(&socket) else { return };
        let connection = self.connections.get_mut(token).expect("it is open");
        self.work = self.work.wrapping_add(connection.locality.count_bytes(bytes.len() as u64));
        connection.received(now, bytes);
        self.ready.push_back(token);
    }

    /// The kernel has taken response bytes.
    pub fn sent(&mut self, now: Instant, socket: SocketId, bytes: u64) {
        let Some(&token) = self.by_socket.get(&socket) else { return };
        let connection = self.connections.get_mut(token).expect("it is open");
        self.work = self.work.wrapping_add(connection.locality.count_bytes(bytes));
        self.clients.count_sent(now, connection, bytes);
        if self.clients.needs_timer() {
            // Otherwise the machine may skip the end of the turn.
            self.ready.push_back(token);
        }
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        if connection.sent(now, bytes, &mut self.budget, &mut self.metrics) {
            self.ready.push_back(token);
        }
    }

    /// A socket is gone. Returns its pending requests, which need no response any more.
    pub fn closed(&mut self, now: Instant, socket: SocketId) -> Vec<(Token, S)> {
        let Some(token) = self.by_socket.remove(&socket) else { return Vec::new() };
        self.connection_timers.remove(&token).and_then(|timer| self.timers.cancel(timer));
        self.authenticator.cancel_timeout(token);
        let may_drain = self.connections.len() - self.by_socket.len() <= DRAINING_MAX;
        let connection = self.connections.get_mut(token).expect("it was open");
        self.changes.push(ConnectionChange {
            listener: connection.listener,
            address: connection.client.address.ip(),
            from: connection.identity.standing,
            is_closed: true,
        });
        self.listener_counts.of(connection.listener).open -= 1;
        self.clients.note_mute(now, connection);
        let keep = |index, frame: &Bytes| may_drain && outlives_connection(index, frame);
        let pending = connection.closed(now, &mut self.budget, keep, &mut self.metrics);
        // A request that its client has given up on is among the slowest.
        for request in &pending {
            let ended = self.requests.get_mut(*request).map(|it| it.end(now, &mut self.metrics));
            self.metrics.finish(now, ended.map_or(Token::NONE, |it| it.trace));
        }
        self.ready.push_back(token);
        pending.into_iter().filter_map(|it| Some((it, self.complete(it)?))).collect()
    }
}

/// Moving connections between shards.
impl<S: Default> Server<S> {
    /// Counts a part of a request that shard `from` sends to its owner `to`.
    pub fn count_route(&mut self, now: Instant, request: Token, from: ShardId, to: ShardId) {
        let Some(entry) = self.requests.get(request) else { return };
        let class = entry.account.class;
        let traffic = match (class, entry.context.api.key) {
            (Class::Produce | Class::Cluster, _) => Traffic::Records,
            (Class::Heartbeat, _) | (_, ApiKey::OffsetCommit) => Traffic::Group,
            (_, ApiKey::ShareFetch | ApiKey::ShareAcknowledge) => {
                // A share session ends when its connection leaves the shard.
                return self
                    .connections
                    .get_mut(entry.connection)
                    .map_or((), |it| it.locality.fix());
            }
            // A consumer's Fetch stays: its home shard sends the records, whoever owns them.
            _ => return,
        };
        if let Some(connection) = self.connections.get_mut(entry.connection)
            && let Some(deadline) = connection.locality.count(now, from, to, traffic)
            // A follower sends nothing behind its fetch, so it can wait for a long poll.
            && class != Class::Cluster
        {
            self.timers.set(deadline, Timer::CancelMove(entry.connection));
        }
    }

    /// Takes the shard's recent load, as a share of its core.
    pub fn set_busy(&mut self, busy: f32) {
        self.busy = busy;
    }

    /// The work of each connection that has had any since the last call.
    pub fn take_work(&mut self, now: Instant) -> Vec<ConnectionWork> {
        self.work = 0;
        let all = self.connections.iter_mut().map(|(token, it)| it.locality.take_work(now, token));
        all.filter(|it| it.work > 0).collect()
    }

    /// Moves a connection to a less busy shard once its requests have ended. Returns false if it
    /// has closed or must stay.
    pub fn move_connection(&mut self, now: Instant, connection: Token, to: ShardId) -> bool {
        let found = self.connections.get_mut(connection);
        let Some(deadline) = found.and_then(|it| it.locality.relieve(now, to)) else {
            return false;
        };
        self.timers.set(deadline, Timer::CancelMove(connection));
        self.ready.push_back(connection);
        true
    }

    /// Sends off a connection that [`Server::end_of_turn`] has detached, with the state that
    /// `attach` returns for it. A machine that moves connections takes all in the same turn.
    #[inline]
    pub fn move_next<M>(
        &mut self,
        effects: &mut Effects<M>,
        attach: impl FnOnce(SocketId) -> Option<Box<dyn Any + Send>>,
    ) -> Option<SocketId> {
        let (to, mut state) = self.departed.pop()?;
        let socket = state.connection.socket;
        state.attachment = attach(socket);
        effects.socket(SocketEffect::Move { socket, to, state });
        Some(socket)
    }

    /// Takes a connection from another shard's server, and returns what was attached to it.
    pub fn moved(
        &mut self,
        now: Instant,
        socket: Option<SocketId>,
        state: Box<dyn Any + Send>,
    ) -> Option<Box<dyn Any + Send>> {
        let InTransit { mut connection, source, attachment } =
            *state.downcast().expect("a server sent it");
        if let Some(source) = source {
            connection.locality.return_if_crowded(now, source, self.crowding());
            self.busy += if connection.locality.is_moving() { 0.0 } else { source.own_busy };
        }
        connection.locality.take_work(now, Token::NONE);
        let id = socket.unwrap_or(SocketId(Token::NONE));
        connection.socket = id;
        self.listener_counts.of(connection.listener).open += 1;
        let token = self.connections.must_insert(connection, "the driver bounds connections");
        self.by_socket.insert(id, token);
        self.time_probation(now, token);
        self.ready.push_back(token);
        if socket.is_none() {
            self.closed(now, id);
        }
        attachment
    }

    fn crowding(&self) -> Crowding {
        Crowding { connections: self.connection_count(), busy: self.busy }
    }

    #[cold]
    fn depart(&mut self, token: Token, route: Route) {
        let connection = self.connections.remove(token).expect("it was just detached");
        let socket = connection.socket;
        self.by_socket.remove(&socket);
        self.listener_counts.of(connection.listener).open -= 1;
        self.connection_timers.remove(&token).and_then(|timer| self.timers.cancel(timer));
        tracing::debug!(peer = %connection.client.address, to = %route.to, "moving a connection");
        // The shard's partitions are taken to need about as much time as its connections.
        let own_busy =
            self.busy / 2.0 * connection.locality.work() as f32 / self.work.max(1) as f32;
        let crowding = self.crowding();
        let source =
            route.from.map(|(shard, traffic)| Source { shard, traffic, crowding, own_busy });
        self.departed
            .push((route.to, Box::new(InTransit { connection, source, attachment: None })));
    }
}

/// Requests.
impl<S: Default> Server<S> {
    /// Whether [`Server::next_request`] has anything to look at.
    #[inline]
    pub fn has_input(&self) -> bool {
        !self.ready.is_empty() || self.budget.waiters() > 0
    }

    /// Whether a connection can proceed without a further event.
    #[inline]
    pub fn has_work(&self) -> bool {
        !self.ready.is_empty() || self.budget.grantable().is_some()
    }

    /// The next admitted request. Handle it before calling again, so that admission sees its cost.
    pub fn next_request<M>(
        &mut self,
        now: Instant,
        effects: &mut Effects<M>,
    ) -> Option<(Token, RequestFrame)> {
        loop {
            let (token, is_granted) = match self.budget.next_grant(now) {
                Some(token) => (token, true),
                None => (self.ready.pop_front()?, false),
            };
            self.touch(token);
            let Some(mut connection) = self.connections.get_mut(token) else { continue };
            if is_granted {
                connection.granted(now);
            } else if let Some(request) = connection.take_superseded() {
                self.supersede(now, request);
                connection = self.connections.get_mut(token).expect("it outlives its requests");
            }
            let limits = (&self.apis, self.settings.request_bytes_max);
            match connection.poll(now, token, limits, &mut self.budget) {
                Ok(Poll::Pending) => {}
                Ok(Poll::Login(frame, claim)) => {
                    self.budget.add_work(claim.account, frame.len());
                    self.authenticator.push(now, token, &frame, claim);
                }
                Ok(Poll::NextTurn) => self.next_turn.push(token),
                Ok(Poll::Request(frame, claim)) => match self.start(now, token, frame, claim) {
                    Ok(started) => return Some(started),
                    Err(reason) => {
                        self.budget.release(claim.account, claim.cost);
                        self.close_for(now, token, &reason, effects);
                    }
                },
                Err(error) => self.close_for(now, token, &error.to_string(), effects),
            }
        }
    }

    fn start(
        &mut self,
        now: Instant,
        token: Token,
        mut frame: Bytes,
        claim: Claim,
    ) -> Result<(Token, RequestFrame), String> {
        let Claim { account, cost: charged_bytes, .. } = claim;
        let bytes = frame.len();
        let metering = Metering::new(account.class, bytes);
        self.budget.add_work(account, REQUEST_WORK);
        if account.class != Class::Produce {
            self.budget.add_work(account, frame.len());
            // A slice would pin the core's receive chunk while the request is parked. Records are
            // written from there, and a larger frame has its own buffer.
            if frame.len() <= ORDINARY_REQUEST_BYTES_MAX && !self.apis.decodes_in_place(&frame) {
                frame = self.frame_blocks.copy(&frame);
            }
        }
        let mut connection = self.connections.get_mut(token).expect("it was just polled");
        let mut frame = RequestFrame::decode_from(frame, connection.client.id.as_ref())
            .map_err(|error| error.to_string())?;
        if account.class == Class::Cluster {
            frame.trust_as_node();
        }
        let api = self.apis.accept(&frame)?;
        if connection.identity.is_pending {
            self.identify(token, &frame)?;
            connection = self.connections.get_mut(token).expect("it was just polled");
        }
        let Connection { socket, received_at, .. } = *connection;
        let client = Client::with_id(&mut connection.client, frame.client_id.as_deref());
        let RequestFrame { version, correlation_id, .. } = frame;
        let context =
            RequestContext { api, version, correlation_id, socket, client, received_at, bytes };
        if !self.removed_listeners.is_empty()
            && self.removed_listeners.contains(&connection.listener)
        {
            return Err("its listener was removed".to_owned());
        }
        self.used_listeners.add(connection.listener, context.client.id.as_deref());
        self.clients.count_request(now, connection, &context, (&frame, bytes));
        let has_quotas = !self.quotas.is_empty();
        let throttle = has_quotas.then(|| metering.start(now, &mut self.quotas, &context));
        let state = Some(S::default());
        let trace = self.metrics.start(now, &context, account.class, connection.resumed_at);
        let entry = Entry {
            context,
            connection: token,
            account,
            charged_bytes,
            metering,
            trace,
            wait_ms_max: u32::MAX,
            holds: 0,
            state,
        };
        let request = self.requests.must_insert(entry, "the memory budget bounds requests");
        connection.started(request, claim);
        if connection.needs_poll() {
            self.ready.push_back(token);
        }
        if let Some(throttle) = throttle {
            self.mute(now, token, throttle);
        }
        Ok((request, frame))
    }

    /// The Produce request after this new one waits while its connection has `depth` in flight.
    #[inline]
    pub fn limit_pipelining(&mut self, request: Token, depth: u16) {
        let token = self.requests.get(request).expect("the request is pending").connection;
        self.connections.get_mut(token).expect("it outlives its requests").limit_pipelining(depth);
    }

    /// The context of a pending request.
    pub fn context(&self, request: Token) -> Option<&RequestContext> {
        self.requests.get(request).filter(|it| it.state.is_some()).map(|entry| &entry.context)
    }

    /// The response is encoded in another version than the request.
    pub fn set_response_version(&mut self, request: Token, version: i16) {
        if let Some(entry) = self.requests.get_mut(request) {
            entry.context.version = version;
        }
    }

    /// The machine's state of a pending request.
    pub fn state_mut(&mut self, request: Token) -> Option<&mut S> {
        self.requests.get_mut(request)?.state.as_mut()
    }

    /// The states of all pending requests.
    pub fn states(&self) -> impl Iterator<Item = &S> {
        self.requests.iter().filter_map(|(_, entry)| entry.state.as_ref())
    }

    /// All pending requests.
    pub fn pending(&self) -> impl Iterator<Item = Token> {
        self.requests.iter().filter(|(_, entry)| entry.state.is_some()).map(|(token, _)| token)
    }

    /// Whether other connections wait for the memory that this request holds.
    pub fn blocks_others(&self, request: Token) -> bool {
        self.requests.get(request).is_some_and(|entry| self.budget.is_exhausted(entry.account))
    }

    /// Charges the decoded form of a request, by its number of array elements.
    pub fn charge_elements(&mut self, request: Token, elements: usize) {
        if let Some(entry) = self.requests.get_mut(request) {
            entry.charged_bytes += elements * ELEMENT_BYTES;
            self.budget.charge(entry.account, elements * ELEMENT_BYTES);
            self.budget.add_work(entry.account, elements * ELEMENT_WORK);
        }
    }

    /// The bytes of the budget that a pending request holds.
    #[inline]
    pub fn charged_bytes(&self, request: Token) -> usize {
        self.requests.get(request).map_or(0, |entry| entry.charged_bytes)
    }

    /// Returns up to this many bytes of a parked request to the budget.
    pub fn release_bytes(&mut self, request: Token, bytes: usize) {
        if let Some(entry) = self.requests.get_mut(request) {
            let bytes = bytes.min(entry.charged_bytes);
            entry.charged_bytes -= bytes;
            self.budget.release(entry.account, bytes);
        }
    }

    /// A part of the request goes to another shard. Its memory stays charged until the matching
    /// [`Server::drop_hold`], even after a timeout or a disconnect.
    pub fn hold(&mut self, request: Token) {
        self.requests.get_mut(request).expect("only a pending request is sent on").holds += 1;
    }

    /// Whether other shards still have parts of the request.
    pub fn is_held(&self, request: Token) -> bool {
        self.requests.get(request).is_some_and(|entry| entry.holds > 0)
    }

    /// The other shard has replied.
    pub fn drop_hold(&mut self, request: Token) {
        let entry = self.requests.get_mut(request).expect("a shard replies once");
        entry.holds -= 1;
        if entry.holds == 0 && entry.state.is_none() {
            self.free(request);
        }
    }

    /// Responds; without parts, nothing is sent. Returns its state if it was pending.
    #[inline(always)]
    pub fn respond(&mut self, now: Instant, request: Token, parts: Vec<Part>) -> Option<S> {
        let entry = self.requests.get_mut(request)?;
        let (token, delivery) = (entry.connection, entry.end(now, &mut self.metrics));
        let state = self.complete(request)?;
        let connection = self.connections.get_mut(token).expect("it outlives its requests");
        self.metrics.responded(now, delivery.trace);
        if parts.is_empty() || connection.stage() != Stage::Open {
            self.metrics.finish(now, delivery.trace);
        }
        self.clients.count_response(now, connection, &parts);
        connection.respond(request, delivery, parts, &mut self.budget);
        if connection.needs_poll() {
            self.ready.push_back(token);
        }
        self.touch(token);
        Some(state)
    }

    /// Sends a response of the controller, and mutes the connection for its throttle time.
    pub fn respond_throttled(&mut self, now: Instant, request: Token, frame: Bytes) -> Option<S> {
        let context = self.context(request)?;
        self.count_tally(request, &ErrorTally::of_frame(context.api.key, context.version, &frame));
        self.respond_counted(now, request, frame)
    }

    /// Sends an encoded response whose errors the caller has counted.
    pub fn respond_counted(&mut self, now: Instant, request: Token, frame: Bytes) -> Option<S> {
        let context = self.context(request)?;
        let throttle = context.api.throttle_time(context.version, &frame);
        let mut parts = vec![Part::Bytes(frame)];
        if self.apply_quotas(now, request, &mut parts) < throttle {
            let throttle = Throttle { quota: None, time: throttle };
            self.mute(now, self.requests.get(request)?.connection, throttle);
        }
        self.respond(now, request, parts)
    }

    #[inline(always)]
    fn complete(&mut self, request: Token) -> Option<S> {
        let entry = self.requests.get_mut(request)?;
        let state = entry.state.take();
        if entry.holds == 0 {
            self.free(request);
        }
        state
    }

    #[inline]
    fn free(&mut self, request: Token) {
        let entry = self.requests.get(request).expect("a request is freed once");
        self.budget.release(entry.account, entry.charged_bytes);
        self.requests.discard(request);
    }

    #[inline]
    fn touch(&mut self, token: Token) {
        if self.touched.last() != Some(&token) {
            self.touched.push(token);
        }
    }
}

/// Quotas, connection limits and listeners.
impl<S: Default> Server<S> {
    /// The client quotas that it enforces.
    pub fn quotas(&self) -> &ClientQuotas {
        &self.quotas
    }

    /// For configuring the quotas and for measuring core time.
    pub fn quotas_mut(&mut self) -> &mut ClientQuotas {
        &mut self.quotas
    }

    /// Call before [`Server::respond`]. Counts the response against the client's quotas, and mutes
    /// the connection for the throttle time, which it writes into the response and returns.
    #[inline]
    pub fn apply_quotas(
        &mut self,
        now: Instant,
        request: Token,
        response: &mut [Part],
    ) -> Duration {
        if self.quotas.is_empty() { Duration::ZERO } else { self.meter(now, request, response) }
    }

    #[inline(never)]
    fn meter(&mut self, now: Instant, request: Token, response: &mut [Part]) -> Duration {
        let Some(entry) = self.requests.get(request) else { return Duration::ZERO };
        let throttle = entry.metering.finish(now, &mut self.quotas, &entry.context, response);
        self.mute(now, entry.connection, throttle);
        throttle.time
    }

    /// Makes a Fetch subject to quotas, and its time beyond `max_wait_ms` a delay. Returns the
    /// limit on its records, if it has one.
    pub fn start_consumer_fetch(&mut self, request: Token, max_wait_ms: i32) -> Option<u32> {
        let entry = self.requests.get_mut(request)?;
        entry.wait_ms_max = u32::try_from(max_wait_ms).unwrap_or(0);
        entry.metering.start_fetch(&self.quotas, &entry.context)
    }

    /// Whether the responses that consumers have not read take much of the memory budget.
    pub fn are_responses_piling_up(&self) -> bool {
        self.budget.holds_much(Class::Fetch)
    }

    /// Whether a consumer may have records now. If not, it is to get an empty response.
    pub fn admit_fetch(&mut self, now: Instant, request: Token) -> bool {
        let entry = self.requests.get_mut(request);
        entry.is_none_or(|it| it.metering.admit_fetch(now, &mut self.quotas, &it.context))
    }

    fn mute(&mut self, now: Instant, token: Token, throttle: Throttle) {
        if !throttle.time.is_zero()
            && let Some(connection) = self.connections.get_mut(token)
            && connection.stage() == Stage::Open
        {
            self.clients.count_throttle(now, connection, throttle);
            let since = connection.muted.map_or(now, |it| it.since);
            let mute = Mute { quota: throttle.quota, since, until: now + throttle.time };
            connection.muted = Some(mute);
            self.set_connection_timer(token, mute.next_timer(now), Timer::Unmute(token));
        }
    }

    fn unmute_if_due(&mut self, now: Instant, token: Token) {
        let connection = self.connections.get_mut(token).expect("it is open");
        self.clients.note_mute(now, connection);
        match connection.muted.filter(|it| now < it.until) {
            Some(it) => self.set_connection_timer(token, it.next_timer(now), Timer::Unmute(token)),
            None => connection.unmute(now),
        }
        self.ready.push_back(token);
    }

    /// Closes up to `count` connections that have been idle for `idle_min`, the least recently used
    /// first, except those of other nodes and of the listener `protected`. Returns the count.
    pub fn evict<M>(
        &mut self,
        now: Instant,
        count: u32,
        protected: Option<u16>,
        idle_min: Duration,
        effects: &mut Effects<M>,
    ) -> u32 {
        let all = self.connections.iter();
        let all = all.filter(|(_, it)| it.stage() == Stage::Open && Some(it.listener) != protected);
        let all = all.filter(|(_, it)| now.since(it.last_active()) >= idle_min);
        let all = all.filter(|(_, it)| !self.belongs_to_node(it));
        let mut victims: Vec<_> =
            all.map(|(token, it)| (it.last_active(), token, it.socket)).collect();
        victims.compact_sort();
        victims.truncate(count as usize);
        for &(_, token, socket) in &victims {
            self.close_connection(now, token, effects);
            effects.socket(SocketEffect::Close { socket, flush: false });
        }
        victims.len() as u32
    }

    /// Sets up the listener with the next number.
    pub fn add_listener(&mut self, number: u16, name: Arc<str>, sasl: Option<Arc<ListenerSasl>>) {
        assert_eq!(usize::from(number), self.settings.listeners.len(), "numbers are consecutive");
        self.authenticator.configure_listener(&name, sasl);
        self.settings.listeners.push(name);
    }

    /// Closes the connections of a listener once their responses have left.
    pub fn remove_listener<M>(&mut self, now: Instant, number: u16, effects: &mut Effects<M>) {
        self.removed_listeners.push(number);
        let own = self.connections.iter().filter(|(_, it)| it.listener == number);
        for token in own.map(|(token, _)| token).collect::<Vec<Token>>() {
            self.close_connection(now, token, effects);
        }
    }
}

/// Closing, and time.
impl<S: Default> Server<S> {
    /// Closes the connection of a request instead of answering it, once earlier responses have
    /// left, and logs the reason if there is one. Returns the request's state if it was pending.
    pub fn reject<M>(
        &mut self,
        now: Instant,
        request: Token,
        reason: Option<&str>,
        effects: &mut Effects<M>,
    ) -> Option<S> {
        match (self.by_socket.get(&self.context(request)?.socket), reason) {
            (Some(&token), Some(reason)) => self.close_for(now, token, reason, effects),
            (Some(&token), None) => self.close_connection(now, token, effects),
            (None, _) => {}
        }
        self.respond(now, request, Vec::new())
    }

    /// Closes every connection once its responses have left.
    pub fn close_all<M>(&mut self, now: Instant, effects: &mut Effects<M>) {
        let all: Vec<Token> = self.connections.iter().map(|(token, _)| token).collect();
        all.into_iter().for_each(|token| self.close_connection(now, token, effects));
    }

    /// Logs a warning about a client, at most one a second for each listener.
    fn warn(&mut self, now: Instant, socket: SocketId, message: &str) {
        let connection = self.by_socket.get(&socket).and_then(|it| self.connections.get(*it));
        let Some(Connection { client, listener, .. }) = connection else { return };
        if let Some(suppressed) = self.log_limits.clients.with(|it| it.allow(now, *listener)) {
            (self.settings.warn)(client.address, &client.listener, suppressed, message);
        }
    }

    /// When [`Server::on_time`] and [`Server::next_request`] are to be called.
    #[inline]
    pub fn next_timer(&self, now: Instant) -> Option<Instant> {
        let timers =
            [self.timers.next_at(), self.authenticator.next_timer(now), self.budget.retry_at()];
        if self.has_work() { Some(now) } else { Instant::earliest(timers) }
    }

    /// Runs the timers that are due.
    pub fn on_time<M>(&mut self, now: Instant, effects: &mut Effects<M>) {
        while let Some(timer) = self.timers.expired(now) {
            match timer {
                Timer::Idle => self.close_idle(now, effects),
                Timer::Clients => self.flush_clients(now),
                Timer::StallCheck => {
                    self.close_stalled(now, effects);
                    self.demote_slow(now);
                }
                Timer::Flush(socket) => {
                    effects.socket(SocketEffect::Close { socket, flush: false });
                }
                Timer::CancelMove(token) => {
                    match self.connections.get_mut(token).and_then(|it| it.on_move_deadline(now)) {
                        Some(deadline) => _ = self.timers.set(deadline, Timer::CancelMove(token)),
                        None => self.ready.push_back(token),
                    }
                }
                Timer::Probation(token) => self.end_probation(now, token, effects),
                Timer::Unmute(token) => self.unmute_if_due(now, token),
            }
        }
    }

    /// Advances logins with the credentials in `image`. Call it before [`Server::end_of_turn`].
    pub fn authenticate<M>(&mut self, now: Now, image: Option<&Image>, effects: &mut Effects<M>) {
        if self.authenticator.next_timer(now.mono).is_some() {
            self.run_logins(now, image, effects);
        }
    }

    #[inline(never)]
    fn run_logins<M>(&mut self, now: Now, image: Option<&Image>, effects: &mut Effects<M>) {
        for _ in 0..self.budget.limits.login_steps_per_turn {
            match self.authenticator.run_next(now, image, &mut self.connections, &mut self.budget) {
                None => break,
                Some((token, Next::Close)) => self.close_connection(now.mono, token, effects),
                Some((token, Next::Poll)) => {
                    self.ready.push_back(token);
                    self.touch(token);
                }
            }
        }
    }

    /// Sends once per connection, and pauses or resumes reading.
    pub fn end_of_turn<M>(&mut self, now: Instant, effects: &mut Effects<M>) {
        for index in 0..self.touched.len() {
            let token = self.touched[index];
            let Some(connection) = self.connections.get_mut(token) else { continue };
            connection.end_of_turn(&mut self.budget, effects);
            if connection.is_drained() {
                self.remove_drained(now, token);
            } else if let Some(route) = connection.detach(&mut self.budget) {
                self.depart(token, route);
            }
        }
        self.touched.clear();
        if self.clients.needs_timer() {
            self.flush_clients(now);
        }
        if !self.next_turn.is_empty() {
            self.ready.extend(self.next_turn.drain(..));
        }
        self.budget.end_of_turn(now);
        if self.budget.may_delay_others() && !std::mem::replace(&mut self.has_stall_timer, true) {
            self.timers.set(now + STALL_CHECK_INTERVAL, Timer::StallCheck);
        }
        if !self.connections.is_empty()
            && !std::mem::replace(&mut self.has_idle_timer, true)
            && let Some(idle_max) = self.idle_max()
        {
            self.timers.set(now + idle_max / IDLE_CHECKS, Timer::Idle);
        }
    }

    fn idle_max(&self) -> Option<Duration> {
        let idle_ms = u64::try_from(self.settings.idle_ms_max).ok();
        idle_ms.filter(|ms| *ms > 0).map(Duration::from_millis)
    }

    fn close_idle<M>(&mut self, now: Instant, effects: &mut Effects<M>) {
        self.has_idle_timer = false;
        let Some(idle_max) = self.idle_max() else { return };
        let idle = self.connections.iter().filter(|(_, connection)| {
            connection.idle_since().is_some_and(|since| now.since(since) > idle_max)
        });
        for token in idle.map(|(token, _)| token).collect::<Vec<Token>>() {
            self.close_connection(now, token, effects);
        }
    }

    fn demote_slow(&mut self, now: Instant) {
        let slow = self.connections.iter().filter(|(_, it)| it.delays_others(now, &self.budget));
        for token in slow.map(|(token, _)| token).collect::<Vec<Token>>() {
            let connection = self.connections.get_mut(token).expect("it was listed");
            connection.demote(now, token, &mut self.budget);
            self.ready.push_back(token);
        }
    }

    fn close_stalled<M>(&mut self, now: Instant, effects: &mut Effects<M>) {
        self.has_stall_timer = false;
        let stalled = self.connections.iter_mut().filter_map(|(token, connection)| {
            Some((token, connection.socket, connection.check_stall(&self.budget)?))
        });
        for (token, socket, reason) in stalled.collect::<Vec<_>>() {
            let reason = format!("the memory budget is exhausted and {reason}");
            self.close_for(now, token, &reason, effects);
            effects.socket(SocketEffect::Close { socket, flush: false });
        }
    }

    #[cold]
    fn close_for<M>(&mut self, now: Instant, token: Token, reason: &str, effects: &mut Effects<M>) {
        let Some(connection) = self.connections.get_mut(token) else { return };
        connection.activity.failure.get_or_insert(Failure::Other);
        let socket = connection.socket;
        self.warn(now, socket, &format!("closing a connection: {reason}"));
        self.close_connection(now, token, effects);
    }

    fn close_connection<M>(&mut self, now: Instant, token: Token, effects: &mut Effects<M>) {
        let Some(connection) = self.connections.get_mut(token) else { return };
        let (was_open, socket) = (connection.stage() == Stage::Open, connection.socket);
        connection.close(&mut self.budget, effects);
        if was_open {
            self.set_connection_timer(token, now + FLUSH_TIMEOUT, Timer::Flush(socket));
        }
        self.touch(token);
    }

    fn set_connection_timer(&mut self, token: Token, at: Instant, timer: Timer) {
        let replaced = self.connection_timers.insert(token, self.timers.set(at, timer));
        replaced.and_then(|timer| self.timers.cancel(timer));
    }
}
